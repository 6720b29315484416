package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"

	"shoal/control/alloc"
	"shoal/control/api/problem"
	"shoal/internal/durable"
	"shoal/node/agent"
	"shoal/node/plan"
	"shoal/overlay/vxlan"
)

// gatewayFile stores the subnet that the node has selected for its gateway bridge.
const gatewayFile = "gateway-subnet.json"

// smallestGateway is the length of the longest prefix that has enough addresses for the tasks of a node.
const smallestGateway = 24

// ParseGatewaySubnet parses the value of --gateway-subnet.
func ParseGatewaySubnet(text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if err == nil && p != p.Masked() && isGatewaySubnet(p.Masked()) {
		return netip.Prefix{}, fmt.Errorf("the value is a host address: specify the subnet, %s", p.Masked())
	}
	if err != nil || !isGatewaySubnet(p) {
		return netip.Prefix{}, fmt.Errorf("specify a private IPv4 subnet, /%d or larger, such as 172.30.0.0/16",
			smallestGateway)
	}
	return p, nil
}

// privateRanges are those of RFC 1918, RFC 6598 and RFC 2544.
var privateRanges = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"), netip.MustParsePrefix("100.64.0.0/10"),
	netip.MustParsePrefix("198.18.0.0/15"),
}

func isGatewaySubnet(p netip.Prefix) bool {
	return p == p.Masked() && p.Bits() <= smallestGateway && slices.ContainsFunc(privateRanges,
		func(r netip.Prefix) bool { return r.Contains(p.Addr()) && r.Bits() <= p.Bits() })
}

// gatewayChoice is the input for the selection of the gateway subnet. Prefixes that do not apply are invalid.
type gatewayChoice struct {
	// configured is the value of --gateway-subnet, and remembered the selection of an earlier start.
	configured, remembered netip.Prefix
	links                  vxlan.HostLinks
	// reserved lists what else must be avoided: the node's own networks and the host's DNS servers.
	reserved []netip.Prefix
}

// subnet selects the gateway subnet. It prefers the configured subnet, then the one that running tasks use, then the
// remembered one. The daemon must start on every host, so a bad choice results in another subnet and a warning.
func (c gatewayChoice) subnet() (subnet netip.Prefix, warnings []string) {
	external := c.links.External(plan.GatewayBridge)
	if c.configured.IsValid() {
		addr := external.AddressIn(c.configured)
		if addr == "" {
			return c.configured, nil
		}
		warnings = []string{fmt.Sprintf("--gateway-subnet %s is ignored, because it contains the address %s: specify "+
			"another subnet, or remove the flag", c.configured, addr)}
	}
	used, addrs := slices.Clone(c.reserved), slices.Clone(c.reserved)
	for _, l := range c.links {
		if l.Name != plan.GatewayBridge {
			used, addrs = append(used, l.Prefixes()...), append(addrs, vxlan.HostLink{Addrs: l.Addrs}.Prefixes()...)
			continue
		}
		// Another subnet would break the connections of the running tasks. That is the lesser harm only if the bridge
		// cuts the host off.
		if i := slices.IndexFunc(l.Routes, isGatewaySubnet); i >= 0 && external.AddressIn(l.Routes[i]) == "" {
			return l.Routes[i], warnings
		}
	}
	if c.remembered.IsValid() && !slices.ContainsFunc(used, c.remembered.Overlaps) {
		return c.remembered, warnings
	}
	if subnet, found := alloc.FreeGatewaySubnet(used); found {
		return subnet, warnings
	}
	subnet, _ = alloc.FreeGatewaySubnet(addrs)
	return plan.Self{GatewaySubnet: subnet}.Gateway().Masked(), append(warnings,
		"the host has routes to all subnets that the gateway bridge can use: specify an unused subnet with "+
			"--gateway-subnet")
}

// selectGateway sets, stores and returns the subnet of the gateway bridge. It runs at the start, and whenever the
// bridge gets its first task: DHCP, a VPN or dockerd may have taken the subnet while the bridge did not exist.
func (d *Daemon) selectGateway() (netip.Prefix, error) {
	links, err := d.hostLinks()
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("select the gateway subnet: %w", err)
	}
	choice := gatewayChoice{configured: d.cfg.GatewaySubnet, remembered: d.rememberedGateway(), links: links}
	if d.cfg.BridgeAddr.IsValid() {
		choice.reserved = append(choice.reserved, d.cfg.BridgeAddr.Masked())
	}
	for _, n := range d.bridges.List() {
		for _, c := range n.IPAMOptions.Configs {
			choice.reserved = append(choice.reserved, c.Subnet)
		}
	}
	resolver, _ := d.files.read()
	for _, server := range slices.Concat(resolver.Servers, d.cfg.DNS.Servers) {
		choice.reserved = append(choice.reserved, netip.PrefixFrom(server, server.BitLen()))
	}
	subnet, warnings := choice.subnet()
	for _, warning := range warnings {
		d.cfg.Logger.Warn("failed to select a suitable gateway subnet", "reason", warning, "subnet", subnet)
	}
	d.capabilities.setConditions("gateway", problem.Conditions(problem.HostSubnetConflict, warnings...))
	d.gatewaySubnet.Store(&subnet)
	if subnet == choice.remembered || subnet == choice.configured { // removing the flag must undo it
		return subnet, nil
	}
	d.cfg.Logger.Info("selected the gateway subnet", "subnet", subnet)
	if err := durable.WriteJSON(d.path(gatewayFile), subnet); err != nil {
		// A full disk must not keep the node from starting. The next start selects again.
		d.cfg.Logger.Warn("failed to save the gateway subnet", "error", err)
	}
	return subnet, nil
}

// rememberedGateway returns the subnet that an earlier start selected. It is invalid if there is none.
func (d *Daemon) rememberedGateway() (subnet netip.Prefix) {
	err := durable.ReadJSON(d.path(gatewayFile), &subnet, func() error {
		if !isGatewaySubnet(subnet) {
			return fmt.Errorf("%s is not a valid gateway subnet", subnet)
		}
		return nil
	})
	if err == nil {
		return subnet
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.cfg.Logger.Warn("failed to read the gateway subnet, selecting it again", "error", err)
	}
	return netip.Prefix{}
}

// hostLinks returns the interfaces of the host's network namespace.
func (d *Daemon) hostLinks() (vxlan.HostLinks, error) {
	self := d.self()
	kernel, err := d.openKernel(&self)
	if err != nil {
		return nil, err
	}
	links, err := kernel.HostLinks()
	return links, errors.Join(err, kernel.Close())
}

// subnetWarnings names the node's overlay networks that overlap the host's addresses or routes. The syncer reports the
// same overlaps, but only some time after a join.
func (d *Daemon) subnetWarnings() (warnings []string) {
	member := d.cluster.Parts().MemberAgent
	if member == nil {
		return nil
	}
	links, err := d.hostLinks()
	if err != nil {
		return []string{"WARNING: failed to check for overlapping subnets: " + err.Error()}
	}
	for _, message := range plan.NetworkOverlaps(agent.List(member.Agent().Assigned().Networks), links) {
		warnings = append(warnings, "WARNING: "+message)
	}
	return warnings
}
