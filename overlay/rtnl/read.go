package rtnl

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
)

// read returns the objects that Shoal owns in one namespace, and whether the namespace exists.
func (k *Kernel) read(path string, of place) (vxlan.Namespace, bool, error) {
	s, err := k.open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return vxlan.Namespace{}, false, nil
	}
	if err != nil {
		return vxlan.Namespace{}, false, err
	}
	r := reader{nsConn: s, names: map[int]string{}, links: map[int]*vxlan.Link{}, underlay: k.namer(path, s)}
	steps := []func() error{func() error { return r.readLinks(of) }, r.readAddrs, r.readRoutes}
	if of.kind != sandbox {
		steps = append(steps, r.readPorts, r.readForward)
	}
	steps = append(steps, func() error { return r.readNeighbors(of) })
	for _, step := range steps {
		if err := step(); err != nil {
			return vxlan.Namespace{}, false, err
		}
	}
	ns := vxlan.Namespace{
		Overlay: of.kind == overlay || of.kind == encrypting, Links: make(map[string]vxlan.Link, len(r.links))}
	for index, link := range r.links {
		ns.Links[r.names[index]] = *link
	}
	if of.kind == sandbox || of.kind == overlay {
		if ns.Rules, err = s.rules(); err != nil {
			return vxlan.Namespace{}, false, err
		}
	}
	ns.Sysctls, err = s.sysctls(of.kind)
	return ns, true, err
}

// reader collects the objects of one namespace.
type reader struct {
	*nsConn
	names map[int]string // of all links
	links map[int]*vxlan.Link
	// underlay returns the path of the namespace with the kernel's id.
	underlay func(id int) (string, error)
}

// namer returns a function that maps the kernel's namespace ids in s to paths. It asks the kernel for each underlay
// once. An id below 0 means that the tunnel's socket is in the namespace itself.
func (k *Kernel) namer(own string, s *nsConn) func(id int) (string, error) {
	var paths map[int]string
	return func(id int) (string, error) {
		if id < 0 {
			return own, nil
		}
		if paths == nil {
			paths = map[int]string{}
			for path := range k.underlays {
				at, err := k.open(path)
				if errors.Is(err, fs.ErrNotExist) {
					continue
				}
				if err != nil {
					return "", err
				}
				other, err := s.netlink.GetNetNsIdByFd(at.ns.Fd())
				if err != nil {
					return "", fmt.Errorf("find the ID of namespace %q: %w", path, err)
				}
				paths[other] = path
			}
		}
		if path, ok := paths[id]; ok {
			return path, nil
		}
		return vxlan.UnderlayLost, nil
	}
}

// ownGroup is the group of those links that Shoal has made whose names do not tell so.
const ownGroup = 0x53686f6d

func (r *reader) readLinks(of place) error {
	links, err := Dump(r.netlink.LinkList)
	if err != nil {
		return err
	}
	owns := map[kind]func(kind, name string) bool{
		host: vxlan.OwnsHostLink, overlay: vxlan.OwnsOverlayLink,
		sandbox:    func(kind, name string) bool { return vxlan.OwnsSandboxLink(kind, name, of.wanted) },
		encrypting: func(string, string) bool { return true }, // no other link may lead out
	}[of.kind]
	for _, link := range links {
		a := link.Attrs()
		r.names[a.Index] = a.Name
		name := link.Type()
		if a.Flags&net.FlagLoopback != 0 {
			name = vxlan.KindLoopback
		}
		own := owns(name, a.Name)
		if of.kind == sandbox && vxlan.IsSubinterface(name) || of.kind == host && name == vxlan.KindBridge && !own {
			own = a.Group == ownGroup
		}
		if !own {
			continue
		}
		converted := convert(link, name)
		if name == vxlan.KindVXLAN {
			if converted.Tunnel.Underlay, err = r.underlay(a.NetNsID); err != nil {
				return err
			}
		}
		r.links[a.Index] = converted
	}
	for index, l := range r.links {
		switch l.Kind {
		case vxlan.KindVXLAN:
			l.SoftwareChecksums = r.softwareChecksums(r.names[index])
		case vxlan.KindWireGuard:
			if l.Tunnel, l.Peers, err = r.wireGuard(r.names[index]); err != nil {
				return fmt.Errorf("read WireGuard device %s: %w", r.names[index], err)
			}
		}
	}
	for _, link := range links {
		if l, a := r.links[link.Attrs().Index], link.Attrs(); l != nil && a.MasterIndex != 0 {
			l.Master = r.names[a.MasterIndex]
		}
	}
	return nil
}

func convert(link netlink.Link, kind string) *vxlan.Link {
	a := link.Attrs()
	out := &vxlan.Link{
		Kind: kind, Index: a.Index, MTU: a.MTU, MAC: a.HardwareAddr.String(), Up: a.Flags&net.FlagUp != 0,
	}
	switch link := link.(type) {
	case *netlink.Veth:
		out.PeerIndex = a.ParentIndex
	case *netlink.Vxlan:
		out.Tunnel = vxlan.Tunnel{
			VNI: uint32(link.VxlanId), Port: uint16(link.Port), Learning: link.Learning, Proxy: link.Proxy,
		}
		// A link with a multicast group is not Shoal's, so its address stays empty, which makes it differ from every
		// wanted tunnel.
		if link.Group == nil && !link.FlowBased {
			out.Tunnel.Local = addr(link.SrcAddr)
		}
	}
	return out
}

// addr converts an address of the netlink library. A missing one becomes the invalid Addr.
func addr(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// Prefix converts a subnet of the netlink library. A missing subnet becomes the invalid Prefix.
func Prefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr(n.IP), bits)
}

func (r *reader) readAddrs() error {
	addrs, err := Dump(func() ([]netlink.Addr, error) { return r.netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return err
	}
	for _, a := range addrs {
		p := Prefix(a.IPNet)
		if l := r.links[a.LinkIndex]; l != nil && (p.Addr().Is4() || !p.Addr().IsLinkLocalUnicast()) {
			l.Addrs = append(l.Addrs, p)
		}
	}
	return nil
}

// readRoutes requires the addresses.
func (r *reader) readRoutes() error {
	routes, err := r.routesOfLinks()
	if err != nil {
		return err
	}
	type subnetAt struct {
		link   int
		subnet netip.Prefix
	}
	routed := map[subnetAt]bool{}
	for _, route := range routes {
		to := plannedRoute(route)
		if to.Table == 0 {
			routed[subnetAt{route.LinkIndex, to.Dst}] = true
		}
		if l := r.links[route.LinkIndex]; route.Protocol == protocol {
			l.Routes = append(l.Routes, to)
		}
	}
	for index, l := range r.links {
		if !l.Up || l.Kind == vxlan.KindLoopback {
			continue
		}
		for _, a := range l.Addrs {
			if at := (subnetAt{index, a.Masked()}); !a.IsSingleIP() && !routed[at] {
				l.Unrouted = append(l.Unrouted, a)
				routed[at] = true // a secondary address shares the route
			}
		}
	}
	return nil
}

// routesOfLinks returns the routes of all tables and protocols that use one of Shoal's links.
func (r *reader) routesOfLinks() (out []netlink.Route, err error) {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, err := Dump(func() (found []netlink.Route, err error) {
			err = r.netlink.RouteListFilteredIter(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC},
				netlink.RT_FILTER_TABLE, func(route netlink.Route) bool {
					if r.links[route.LinkIndex] != nil {
						found = append(found, route)
					}
					return true
				})
			return found, err
		})
		if err != nil {
			return nil, err
		}
		out = append(out, routes...)
	}
	return out, nil
}

func plannedRoute(route netlink.Route) vxlan.Route {
	to := vxlan.Route{Via: addr(route.Gw), MTU: route.MTU}
	if route.Table != unix.RT_TABLE_MAIN {
		to.Table = uint32(route.Table)
	}
	switch {
	case route.Dst != nil:
		to.Dst = Prefix(route.Dst)
	case route.Family == netlink.FAMILY_V4:
		to.Dst = netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	default:
		to.Dst = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	return to
}

// readPorts reads the bridge ports' settings with a link dump of the bridge family (IFLA_PROTINFO in rtnetlink(7)).
func (r *reader) readPorts() error {
	msgs, err := Dump(func() ([][]byte, error) {
		req := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
		req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: r.socket}
		req.AddData(nl.NewIfInfomsg(unix.AF_BRIDGE))
		return req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
	})
	if err != nil {
		return err
	}
	for _, msg := range msgs {
		info := nl.DeserializeIfInfomsg(msg)
		l := r.links[int(info.Index)]
		if l == nil {
			continue
		}
		attrs, err := nl.ParseRouteAttr(msg[info.Len():])
		if err != nil {
			return err
		}
		for _, attr := range attrs {
			if attr.Attr.Type == unix.IFLA_PROTINFO|unix.NLA_F_NESTED {
				l.Port, err = port(attr.Value)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func port(value []byte) (p vxlan.Port, err error) {
	infos, err := nl.ParseRouteAttr(value)
	for _, info := range infos {
		on := len(info.Value) > 0 && info.Value[0] != 0
		switch info.Attr.Type {
		case nl.IFLA_BRPORT_LEARNING:
			p.Learning = on
		case nl.IFLA_BRPORT_UNICAST_FLOOD:
			p.Flood = on
		case nl.IFLA_BRPORT_ISOLATED:
			p.Isolated = on
		case nl.IFLA_BRPORT_MODE: // hairpin
			p.Hairpin = on
		}
	}
	return p, err
}

func (r *reader) readForward() error {
	entries, err := r.neighbors(unix.AF_BRIDGE)
	if err != nil {
		return err
	}
	for _, e := range entries {
		l, mac := r.links[e.LinkIndex], e.HardwareAddr.String()
		switch {
		case l == nil || l.Kind != vxlan.KindVXLAN && l.Kind != vxlan.KindVeth:
		case e.Flags&netlink.NTF_SELF != 0 && l.Kind == vxlan.KindVeth: // the link's own addresses
		case e.Flags&netlink.NTF_SELF != 0:
			l.Forward = append(l.Forward, vxlan.FDBEntry{MAC: mac, VTEP: addr(e.IP)})
		case e.State&netlink.NUD_NOARP != 0 && e.Vlan == 0:
			l.Static = append(l.Static, vxlan.BridgeFDB(mac))
		}
	}
	return nil
}

func (r *reader) readNeighbors(of place) error {
	hasEntries := func(l *vxlan.Link) bool {
		return l != nil && (l.Kind == vxlan.KindVXLAN || vxlan.IsSubinterface(l.Kind) ||
			l.Kind == vxlan.KindVeth && of.kind != host)
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(r.links)), hasEntries) {
		return nil
	}
	entries, err := r.neighbors(unix.AF_UNSPEC)
	if err != nil {
		return err
	}
	for _, e := range entries {
		l := r.links[e.LinkIndex]
		if hasEntries(l) && e.State&netlink.NUD_PERMANENT != 0 {
			l.Neighbors = append(l.Neighbors, vxlan.Neighbor{Addr: addr(e.IP), MAC: e.HardwareAddr.String()})
		}
	}
	return nil
}

func (r *reader) neighbors(family uint8) ([]netlink.Neigh, error) {
	return Dump(func() ([]netlink.Neigh, error) {
		return r.netlink.NeighListExecute(netlink.Ndmsg{Family: family})
	})
}

// rules returns the policy routing rules with Shoal's protocol number.
func (s *nsConn) rules() (out []vxlan.Rule, err error) {
	rules, err := listRules(s.netlink)
	for _, r := range rules {
		if r.Protocol != protocol || r.Mask == nil && r.IifName == "" {
			continue
		}
		rule := vxlan.Rule{Mark: r.Mark, From: r.IifName, Table: uint32(r.Table), Six: r.Family == netlink.FAMILY_V6,
			Overtaken: r.Priority > rulePriority(rules, r.Family)}
		if r.Mask != nil {
			rule.Mask = *r.Mask
		}
		out = append(out, rule)
	}
	return out, err
}

// sysctls reads the settings that Plan compares. It leaves out those that the kernel does not have.
func (s *nsConn) sysctls(of kind) (map[string]string, error) {
	keys := map[kind][]string{
		host: vxlan.HostSysctls(), overlay: vxlan.OverlaySysctls(), encrypting: vxlan.OverlaySysctls()}[of]
	if len(keys) == 0 {
		return nil, nil
	}
	paths := make([]string, len(keys))
	for i, key := range keys {
		paths[i] = strings.ReplaceAll(key, ".", "/")
	}
	list, err := s.sysctlFiles.Read(paths, s.ns.Do)
	values := make(map[string]string, len(keys))
	for i, value := range list {
		if value != "" {
			values[keys[i]] = value
		}
	}
	return values, err
}

// sysctlFile returns the path of a setting for the calling thread's namespace.
func sysctlFile(key string) string {
	// In net.FAMILY.conf.INTERFACE.SETTING, the name of the interface can contain dots.
	if parts := strings.Split(key, "."); len(parts) > 5 {
		last := len(parts) - 1
		return "/proc/sys/" + strings.Join(parts[:3], "/") + "/" + strings.Join(parts[3:last], ".") + "/" + parts[last]
	}
	return "/proc/sys/" + strings.ReplaceAll(key, ".", "/")
}
