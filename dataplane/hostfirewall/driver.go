//go:build linux

// Package hostfirewall manages Shoal's firewall and NAT rules in a network namespace. It has five jobs:
//
//   - Port mapping: published ports, redirects and masquerading (nat.go, snat.go).
//   - Data path protection: which links lead to networks, and which hosts may send VXLAN (guard.go, forwarded.go).
//     The host's own services are not reachable at floating addresses (floating.go).
//   - Anti-spoofing: a task can send only from its own addresses (antispoof.go), and can send only replies on the
//     ingress network (meshfilter.go). The HTTP proxy can connect only to its upstreams (useregress.go).
//   - Return path: replies are routed back through the node that the client connected to (return.go).
//   - Outbound gateways: the packets of some tasks leave the cluster only from one address (outbound.go).
//
// Most tasks need only a redirect and the return path, which both work without connection tracking (untracked.go).
//
// A Firewall is the complete desired state. The driver computes the contents of each of Shoal's nftables tables and
// compares the sets and rules with those in the kernel. It skips the comparison if nftables reports no change since the
// last comparison. It applies only the differences, in one transaction per table, and tracked connections stay open.
//
// The package does not load balance (see dataplane/lb) or enable IP forwarding (see overlay/vxlan).
//
// The host's table "inet shoal_nat" contains these filter chains. The chains members and guard count the packets that
// they drop.
//
//   - user holds the administrator's own rules.
//   - members drops VXLAN packets from tasks and from addresses that belong to no node. Until the node first receives
//     the list of nodes, it drops only packets from tasks.
//   - untracked exempts outgoing VXLAN packets from connection tracking, as members does for incoming packets.
//     Otherwise traffic between tasks would fill the host's conntrack table.
//   - guard drops external packets that are addressed directly to the gateway bridge or the ingress link. A neighboring
//     machine can reach only published ports.
//   - input and floating reject packets for the host's own sockets at a floating address. They exist only while the
//     cluster has a floating address.
//
// A task that uses connection tracking does as much as possible only for the first packet of a flow, in NAT chains.
// That includes rejecting the task's own addresses as a source, so its ingress interface has accept_local, which saves
// a route lookup. Each UDP reply still needs NAT and a second route lookup.
//
// These rules apply to a packet for a floating address:
//
//   - A node that does not hold the address routes the packet to the holder. DNAT requires a local destination, and the
//     eBPF program opens no connection to a floating address that the node would route.
//   - If a container on the holder sends the packet to a published port, the chain floating_sources replaces the source
//     with the node's own address, as on other nodes.
//   - For a port that shoald relays on all addresses, the set relayed4 or relayed6 lets the packet reach the relay.
//   - The holder accepts ICMP packets and the replies that its own processes receive.
//   - The chain floating rejects any other packet that is not for a published port or the HTTP proxy, with a TCP reset
//     or an ICMP error.
//
// The map forward4 contains the ports that are published at all host addresses. A port that is published at one host
// address goes into the map redirect4 instead. The maps for IPv6 are forward6 and redirect6.
//
// A port can be mapped to a container on a bridge. The chain postrouting masquerades connections that come from a
// loopback address or from a container on the same bridge. Without masquerading, the container's replies would not pass
// through the host, which must reverse the DNAT.
//
// A client can reach one task through two nodes from the same source port. The task's namespace therefore tracks
// incoming packets in one conntrack zone per entry node. Replies share a zone, so the kernel detects the conflict and
// changes the later connection's source port. Before Linux 6.7, Shoal disables early_demux in the namespace, which
// would deliver both connections to one socket.
//
// The host applies SNAT to its own loopback clients of the HTTP proxy, with the source address 169.254.128.5 or
// fd53:686f:616c:3::5. The proxy treats these clients as 127.0.0.1 or ::1. The node's containers are masqueraded to the
// host's address on the veth link to the ingress namespace instead, so a rule that trusts loopback clients does not
// include them.
//
// Only the host tracks a connection to a standalone container's published port. On both datapaths, the container's
// namespace uses no connection tracking, unless a container in it has NET_ADMIN or the namespace balances virtual IPs
// with nftables or IPVS.
//
// IPv6 has no route_localnet, so Shoal adds a route to ::1 on the link to the ingress namespace. That fails on a bridge
// with br_netfilter, so ports in host mode are not reachable at ::1.
package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/returnpath"
)

// Driver programs firewalls with nftables. Its methods may be called concurrently. Calls for the same namespace are
// serialised.
type Driver struct {
	locks  netfilter.Locks
	memory netfilter.Memory[Firewall]
}

// New returns a driver. Call Probe to learn whether the kernel supports it.
func New() *Driver { return &Driver{} }

// natTables is the number of tables that must be written before loopback addresses are routed.
const natTables = 2

// tables returns what each table of the namespace should contain. The first two tables are for outbound gateways and
// for the other NAT rules. In this order, a repair never masquerades a task that has a gateway.
func (f Firewall) tables() []netfilter.Table {
	var redirects []Redirect
	if f.Untracked {
		redirects, f = f.Redirects, Firewall{}
	}
	return append([]netfilter.Table{outboundTable(f.Outbound), natTable(f), redirectTable(redirects), snatTable(f),
		meshFilterTable(f.MeshFilter), userEgressTable(f.UserEgress), antiSpoofTable(f.BridgePorts, f.EntryPrefix)},
		returnTables(f.ReturnPath, f.ReplyOnlyLink)...)
}

// Differences describes the changes that would make the namespace's firewall equal to f.
func (d *Driver) Differences(ctx context.Context, f Firewall) (out []string, err error) {
	f, err = f.normalize()
	if err != nil {
		return nil, err
	}
	defer d.locks.Lock(f.Namespace)()
	c, err := netfilter.Open(f.Namespace)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for i, t := range f.tables() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if i == natTables {
			out = append(out, loopbackDifferences(f)...)
		}
		differs, err := c.Compare(ctx, t)
		if err != nil {
			return nil, err
		}
		out = append(out, describe(t, differs)...)
	}
	programs, err := programDifferences(f)
	return append(out, programs...), err
}

// Apply makes the namespace's firewall equal to f and returns how many objects changed. Each table changes in one
// transaction. Flows to a port that now leads elsewhere are cut. After an error, a part of f may have been applied.
func (d *Driver) Apply(ctx context.Context, f Firewall) (changed int, err error) {
	f, err = f.normalize()
	if err != nil {
		return 0, err
	}
	defer d.locks.Lock(f.Namespace)()
	programs, err := programDifferences(f)
	if err == nil && len(programs) > 0 && !f.Untracked {
		err = prepareTracking(ctx, f)
	}
	if err == nil {
		changed, err = d.applyChangedTables(ctx, f)
	}
	if err != nil || len(programs) == 0 {
		return changed, err
	}
	lb.ReportDrift(ctx, programs...)
	return changed + len(programs), returnpath.Apply(f.Namespace, f.ReplyOnlyLink, f.Untracked)
}

// ApplyOutbound applies only the host's OutboundTable.
func (d *Driver) ApplyOutbound(ctx context.Context, o *Outbound) error {
	defer d.locks.Lock("")()
	c, err := netfilter.Open("")
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = write(ctx, c, outboundTable(o))
	return err
}

func (d *Driver) applyChangedTables(ctx context.Context, f Firewall) (changed int, err error) {
	if last, _, ok := d.memory.Get(f.Namespace); ok && reflect.DeepEqual(last, f) {
		return routeLoopback(ctx, f)
	}
	before, err := netfilter.Generation(f.Namespace)
	if err != nil {
		return 0, err
	}
	if changed, err = applyTables(ctx, f); err == nil && changed == 0 {
		d.memory.Set(f.Namespace, f, before, 0)
	}
	return changed, err
}

func applyTables(ctx context.Context, f Firewall) (changed int, err error) {
	c, err := netfilter.Open(f.Namespace)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	tables := f.tables()
	var differs netfilter.Difference
	for _, t := range tables[:natTables] {
		if differs, err = write(ctx, c, t); err != nil {
			return changed, fmt.Errorf("apply NAT rules in namespace %q: %w", f.Namespace, err)
		}
		changed += differs.Len()
	}
	// Links may carry loopback addresses only after the table keeps other hosts from them.
	errs := []error{forgetForwards(f, tables[1], differs)}
	settings, err := routeLoopback(ctx, f)
	changed, errs = changed+settings, append(errs, err)
	for _, t := range tables[natTables:] {
		differs, err := write(ctx, c, t)
		if err != nil {
			errs = append(errs, fmt.Errorf("apply filter rules in namespace %q: %w", f.Namespace, err))
			continue
		}
		changed += differs.Len()
	}
	return changed, errors.Join(errs...)
}

// write makes the kernel's table equal to t and returns what was different.
func write(ctx context.Context, c *netfilter.Conn, t netfilter.Table) (netfilter.Difference, error) {
	if err := ctx.Err(); err != nil {
		return netfilter.Difference{}, err
	}
	differs, err := c.Compare(ctx, t)
	if err != nil || differs.Len() == 0 {
		return differs, err
	}
	lb.ReportDrift(ctx, describe(t, differs)...)
	return differs, c.Write(t, differs)
}

// Forget implements lb.Forgetter.
func (d *Driver) Forget(namespace string) { d.memory.Forget(namespace) }
