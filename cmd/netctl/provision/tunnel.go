package provision

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal/cmd/netctl/client"
	"shoal/cmd/netctl/sshconfig"
	"shoal/control/api"
	"shoal/control/api/labels"
)

var tunnelPort = fmt.Sprint(api.NodeTunnelPort, "/udp")

// readTunnels accepts a release without tunnel nodes.
func (d Daemon) readTunnels(ctx context.Context) (api.TunnelSetup, error) {
	setup, err := client.SwarmTunnel.Call(ctx, d.Shoal, nil)
	if errors.Is(err, client.ErrNoRoute) {
		return api.TunnelSetup{JoinError: "the cluster's release has no tunnel nodes: run netctl upgrade first"}, nil
	}
	return setup, err
}

func (c cluster) isTunnelNode(id string) bool { return slices.Contains(c.tunnels.Nodes, id) }

// endpointOf returns the host in a node's endpoint label, or "".
func endpointOf(n swarm.Node) string {
	host, _, err := labels.ParseEndpoint(n.Spec.Labels[labels.TunnelEndpoint])
	if err != nil {
		return ""
	}
	return host
}

// checkTunnels checks the requirements of a cluster with tunnel nodes, and selects the connection for each join.
func (in *installer) checkTunnels(ctx context.Context, c cluster) error {
	if len(in.added) == 0 || !in.Tunnel && len(c.tunnels.Nodes) == 0 {
		return nil
	}
	err := each(in.added, func(srv *server) error {
		_, err := srv.run(ctx, "wireguard")
		return err
	})
	if in.Tunnel && c.tunnels.JoinError != "" {
		err = errors.Join(err, errors.New(c.tunnels.JoinError))
	}
	if err != nil {
		return err
	}
	in.joins = map[*server]probe{}
	for _, p := range in.plan {
		if p.tunnel && !p.isMember() {
			in.printf("%s: testing the ports of the tunnel", p)
			err = errors.Join(err, in.selectJoin(ctx, p, c))
		}
	}
	return err
}

// joinCandidates lists the connections over which a tunnel node could join: first to the managers, and then from them.
// Behind 1:1 NAT, only the SSH destination reveals a server's public address.
func (in *installer) joinCandidates(ctx context.Context, p placement, c cluster) (candidates []probe) {
	add := func(from, to placement, port string, hosts ...string) {
		for _, host := range append([]string{to.addr.String()}, hosts...) {
			addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip4", host) // only a jump host may know the name
			for _, addr := range addrs {
				to.addr = addr.Unmap()
				if next := (probe{from, to, port}); addr.IsGlobalUnicast() && !slices.Contains(candidates, next) {
					candidates = append(candidates, next)
				}
			}
		}
	}
	const port = controlPort + "/tcp"
	listed := slices.DeleteFunc(slices.Clone(in.plan), func(m placement) bool { return !m.manager })
	for _, m := range listed {
		add(p, m, port, sshHost(ctx, m.destination), endpointOf(c.node(m.membership.NodeID)))
	}
	for _, n := range c.nodes {
		addr, err := netip.ParseAddr(n.Status.Addr)
		isListed := slices.ContainsFunc(listed, func(m placement) bool { return m.membership.NodeID == n.ID })
		if err == nil && isManager(n) && checkReady(n) == nil && !isListed {
			add(p, placement{addr: addr}, port, sshHost(ctx, in.Saved(n.ID)), endpointOf(n))
		}
	}
	host := sshHost(ctx, p.destination)
	for _, m := range listed {
		add(m, p, port, host)
	}
	if len(listed) > 0 {
		return candidates
	}
	// This computer sends the probes in place of a manager, but a public manager would not reach a private address.
	public := slices.ContainsFunc(candidates, func(t probe) bool { return !isPrivate(t.to.addr) })
	add(placement{}, p, port, host)
	return slices.DeleteFunc(candidates, func(t probe) bool { return t.to.tunnel && public && isPrivate(t.to.addr) })
}

// sshHost returns the host name that ssh uses for a destination, which may be an alias. It returns "" if ssh fails.
func sshHost(ctx context.Context, destination string) string {
	srv, err := parseDestination(destination)
	if err != nil {
		return ""
	}
	return sshconfig.Read(ctx, srv.spec).Get("HostName")
}

// selectJoin records the first candidate whose destination accepts both the join and the tunnel.
func (in *installer) selectJoin(ctx context.Context, p placement, c cluster) error {
	candidates := in.joinCandidates(ctx, p, c)
	probes := slices.Clone(candidates)
	for _, t := range candidates {
		if t.to.server != nil && !slices.Contains(t.to.ports, tunnelPort) { // WireGuard does not respond to probes
			probes = append(probes, probe{t.from, t.to, tunnelPort})
		}
	}
	blocked, err := in.findBlocked(ctx, probes)
	if err != nil {
		return err
	}
	var lines []string
	for _, t := range candidates {
		ports := slices.DeleteFunc([]string{t.port, tunnelPort},
			func(port string) bool { return !slices.Contains(blocked, probe{t.from, t.to, port}) })
		if len(ports) == 0 {
			in.joins[p.server] = t
			return nil
		}
		lines = append(lines, fmt.Sprintf("\n%s does not receive %s. If this is the public server, run there: %s",
			t.to.addr, strings.Join(ports, ", "), t.to.tunnelRules()))
	}
	slices.Sort(lines)
	return fmt.Errorf("%s: either this server or a manager must accept %s/tcp and %s, also in the provider's "+
		"firewall:%s", p, controlPort, tunnelPort, indent(strings.Join(slices.Compact(lines), "")))
}

// tunnelRules returns a command that opens the ports to all sources, because the address of a home can change.
func (p placement) tunnelRules() string {
	rule := "iptables -I INPUT -p tcp --dport %s -j ACCEPT && iptables -I INPUT -p udp --dport %d -j ACCEPT"
	if p.server == nil || p.firewall == "ufw" {
		rule = "ufw allow %s/tcp && ufw allow %d/udp"
	} else if p.firewall == "firewalld" {
		rule = "firewall-cmd --permanent --add-port=%s/tcp --add-port=%d/udp && firewall-cmd --reload"
	}
	return fmt.Sprintf(rule, controlPort, api.NodeTunnelPort)
}

// sendLocally is step_probe on this computer. It returns the ID if a TCP port accepts the connection.
func (p probe) sendLocally(ctx context.Context, id string) string {
	number, protocol, _ := strings.Cut(p.port, "/")
	dialer := net.Dialer{Timeout: 5 * time.Second}
	conn, err := dialer.DialContext(ctx, protocol, net.JoinHostPort(p.to.addr.String(), number))
	if err != nil {
		return ""
	}
	defer conn.Close()
	if protocol == "tcp" {
		return id
	}
	for range 3 {
		fmt.Fprintf(conn, "\n%s\n", id) // the listener reports what has arrived
		time.Sleep(200 * time.Millisecond)
	}
	return ""
}

// joinTunnel makes a server a tunnel node, over the connection that selectJoin has found.
func (in *installer) joinTunnel(ctx context.Context, p placement, request swarm.JoinRequest) error {
	via, node, manager := in.joins[p.server], p.Shoal, in.Cluster.Shoal
	if via.from.manager {
		manager = via.from.Shoal
	}
	node.Timeout, manager.Timeout = 0, 0 // both requests wait for a handshake, and ctx has a deadline
	join := func(ctx context.Context, managers ...string) error {
		request.RemoteAddrs = managers
		_, err := client.TunnelJoin.Send(ctx, node, nil, request)
		return err
	}
	addr := via.to.addr.String()
	if !via.to.tunnel {
		in.printf("%s: joining as a tunnel node through the manager at %s", p, addr)
		return join(ctx, net.JoinHostPort(addr, controlPort))
	}
	in.printf("%s: joining as a tunnel node, which a manager connects to at %s", p, addr)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return join(ctx) })
	group.Go(func() error {
		if _, err := p.run(ctx, "await", controlPort); err != nil {
			return err
		}
		_, err := client.NodeConnect.Call(ctx, manager, url.Values{"address": {addr}})
		return err
	})
	return group.Wait()
}
