package rtnl

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/nodetunnel"
)

const (
	tunnelTable = 7949
	// tunnelPriority precedes the rules of Tailscale, which can claim every destination.
	tunnelPriority = 5000
	// blackholeMetric makes the blackhole route apply only while the interface is missing or down.
	blackholeMetric = 1000
)

var everywhere = netip.MustParsePrefix("0.0.0.0/0")

// EnsureNodeTunnel creates or repairs the interface and its routing in the process's namespace. The blackhole route
// and the rules come first, so that no failure lets the subnet's packets take the default route.
func EnsureNodeTunnel(l nodetunnel.Link) error {
	have, err := tunnelRoutes()
	if err != nil {
		return err
	}
	want := []netlink.Route{{Dst: ipnet(everywhere), Type: unix.RTN_BLACKHOLE, Priority: blackholeMetric}}
	for _, p := range l.Local {
		want = append(want, netlink.Route{Dst: ipnet(p), Type: unix.RTN_THROW})
	}
	if err := errors.Join(addTunnelRoutes(have, want...), setTunnelRules(l.Subnet)); err != nil {
		return err
	}
	link, err := ensureTunnelLink(l)
	if err != nil {
		return fmt.Errorf("configure interface %s: %w", l.Name, err)
	}
	through := netlink.Route{
		Dst: ipnet(everywhere), Type: unix.RTN_UNICAST, LinkIndex: link.Attrs().Index, Src: l.Addr.AsSlice(),
		Scope: netlink.SCOPE_LINK,
	}
	return errors.Join(addTunnelRoutes(have, through), removeTunnelRoutes(have, append(want, through)))
}

// RemoveNodeTunnel removes whatever exists of the interface and its routing. wireguard-go exits with its interface.
func RemoveNodeTunnel(name string) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		err = netlink.LinkDel(link)
	}
	if err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) {
		return fmt.Errorf("remove interface %s: %w", name, err)
	}
	have, err := tunnelRoutes()
	return errors.Join(err, setTunnelRules(netip.Prefix{}), removeTunnelRoutes(have, nil))
}

func ensureTunnelLink(l nodetunnel.Link) (netlink.Link, error) {
	link, err := netlink.LinkByName(l.Name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		link, err = addTunnelLink(l)
	}
	if err != nil {
		return nil, err
	}
	if link.Attrs().MTU != l.MTU {
		if err := netlink.LinkSetMTU(link, l.MTU); err != nil {
			return nil, fmt.Errorf("set the MTU: %w", err)
		}
	}
	have, err := Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(link, netlink.FAMILY_V4) })
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	// Masquerading does not select an address with link scope.
	missing := map[netip.Addr]int{l.Addr: unix.RT_SCOPE_UNIVERSE, l.Probe: unix.RT_SCOPE_LINK}
	for _, a := range have {
		if _, wanted := missing[addr(a.IP)]; !wanted {
			err = errors.Join(err, netlink.AddrDel(link, &a))
		}
		delete(missing, addr(a.IP))
	}
	for a, scope := range missing {
		wanted := &netlink.Addr{IPNet: ipnet(netip.PrefixFrom(a, 32)), Scope: scope}
		err = errors.Join(err, netlink.AddrAdd(link, wanted))
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		err = errors.Join(err, netlink.LinkSetUp(link))
	}
	return link, err
}

func tunnelRoutes() ([]netlink.Route, error) {
	routes, err := Dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: tunnelTable}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list routing table %d: %w", tunnelTable, err)
	}
	return routes, nil
}

func hasRoute(list []netlink.Route, r netlink.Route) bool {
	return slices.ContainsFunc(list, func(o netlink.Route) bool {
		return o.Dst.String() == r.Dst.String() && o.Type == r.Type && o.LinkIndex == r.LinkIndex &&
			o.Priority == r.Priority && o.Src.Equal(r.Src)
	})
}

// addTunnelRoutes uses the protocol "kernel", as setTunnelRules does. By default, systemd-networkd removes all other
// routes and rules that it has not created.
func addTunnelRoutes(have []netlink.Route, want ...netlink.Route) error {
	for _, r := range want {
		if hasRoute(have, r) {
			continue
		}
		r.Table, r.Protocol = tunnelTable, unix.RTPROT_KERNEL
		if err := netlink.RouteReplace(&r); err != nil {
			return fmt.Errorf("add the route to %s in table %d: %w", r.Dst, tunnelTable, err)
		}
	}
	return nil
}

func removeTunnelRoutes(have, keep []netlink.Route) error {
	for _, r := range have {
		if hasRoute(keep, r) {
			continue
		}
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove the route to %s from table %d: %w", r.Dst, tunnelTable, err)
		}
	}
	return nil
}

// setTunnelRules selects the table for packets from and to a subnet. An invalid subnet removes the rules.
func setTunnelRules(subnet netip.Prefix) error {
	rules, err := Dump(func() ([]netlink.Rule, error) { return netlink.RuleList(netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("list routing rules: %w", err)
	}
	// wg-quick inserts its rules before all others, so the tunnel's rules must move ahead of them again.
	priority := tunnelPriority
	for _, r := range rules {
		if r.Table != tunnelTable && r.Table != unix.RT_TABLE_LOCAL && r.Priority > 1 {
			priority = min(priority, r.Priority-1)
		}
	}
	rules = slices.DeleteFunc(rules, func(r netlink.Rule) bool { return r.Table != tunnelTable })
	var selectors [][2]*net.IPNet
	if subnet.IsValid() {
		selectors = [][2]*net.IPNet{{ipnet(subnet), nil}, {nil, ipnet(subnet)}}
	}
	for _, selector := range selectors {
		r, count := netlink.NewRule(), len(rules)
		r.Src, r.Dst, r.Table, r.Priority = selector[0], selector[1], tunnelTable, priority
		r.Protocol = unix.RTPROT_KERNEL
		rules = slices.DeleteFunc(rules, func(o netlink.Rule) bool {
			return o.Priority == priority && o.Src.String() == r.Src.String() && o.Dst.String() == r.Dst.String()
		})
		if len(rules) == count {
			err = errors.Join(err, netlink.RuleAdd(r))
		}
	}
	for _, r := range rules {
		err = errors.Join(err, netlink.RuleDel(&r))
	}
	if err != nil {
		return fmt.Errorf("update the routing rules for table %d: %w", tunnelTable, err)
	}
	return nil
}
