package vxlan

import (
	"net/netip"
	"slices"
	"strings"

	"shoal/overlay/wireguard"
)

// wantedLink is a wanted link. In the embedded Link, an MTU of 0 and an empty MAC mean any value.
type wantedLink struct {
	LinkID
	Link
	// inner is the other end of a veth pair, set on the outer end only.
	inner LinkID
	// private is the key of a WireGuard device.
	private wireguard.Private
	sub     Subinterface
	sysctls map[string]string // as in Interface
	// inSandbox is set for a task's interface.
	inSandbox bool
	// guarded is set if another process enables the link.
	guarded bool
}

// wantedNamespace is a wanted namespace.
type wantedNamespace struct {
	path    string
	overlay bool
	sysctls []SetSysctl
	rules   []Rule
	// published is set for a task with an interface on the network that has the balancer of published ports.
	published bool
	untracked bool // as in Sandbox
}

// desired holds Desired in the form of Actual: namespaces and links in the order of their creation. It does not
// change after newDesired.
type desired struct {
	// bridges has those of the node's own namespace, by Interface.Bridge.
	bridges    map[string]Gateway
	earlyDemux bool
	spaces     []wantedNamespace
	links      []*wantedLink
	byName     map[LinkID]*wantedLink
	// forwardedMACs holds the hardware addresses that each bridge already forwards to some port, because a bridge
	// forwards an address to only one port. The Name of the LinkID is the hardware address.
	forwardedMACs map[LinkID]bool
	// encrypted has the paths of encrypted networks' namespaces, and wireGuards that of the WireGuard namespace.
	encrypted, wireGuards map[string]bool
}

func newDesired(d Desired) *desired {
	w := &desired{byName: make(map[LinkID]*wantedLink), forwardedMACs: make(map[LinkID]bool),
		earlyDemux: d.EarlyDemux, encrypted: map[string]bool{}, wireGuards: map[string]bool{}}
	w.host(d)
	if d.WireGuard.Namespace != "" { // before the tunnels whose sockets it holds
		w.wireGuard(d.WireGuard)
	}
	masters := map[string]LinkID{}
	for _, n := range d.Networks {
		masters[n.ID] = LinkID{n.Namespace, BridgeName}
		w.network(n)
	}
	for _, s := range d.Sandboxes {
		w.sandbox(s, masters)
	}
	return w
}

func (w *desired) add(l *wantedLink) {
	l.Up = true
	l.MAC = strings.ToLower(l.MAC)
	w.links = append(w.links, l)
	w.byName[l.LinkID] = l
}

func (w *desired) host(d Desired) {
	host := wantedNamespace{}
	if needsForwarding(d) {
		host.sysctls = forwarding(d)
	}
	w.spaces = append(w.spaces, host)
	w.bridges = map[string]Gateway{}
	for _, b := range d.hostBridges() {
		w.bridges[b.Name] = b
		w.add(&wantedLink{LinkID: LinkID{"", b.Name},
			Link: Link{Kind: KindBridge, MTU: b.MTU, MAC: b.MAC, Addrs: b.Addrs}})
	}
	for _, h := range d.HostDevices {
		w.add(&wantedLink{LinkID: LinkID{"", h.Name}, Link: h.Link, sub: h.Sub, sysctls: h.Sysctls})
	}
	if d.Gateway != nil {
		w.bridges[""] = *d.Gateway
	}
}

func (w *desired) wireGuard(d wireguard.Desired) {
	w.wireGuards[d.Namespace] = true
	w.spaces = append(w.spaces,
		wantedNamespace{path: d.Namespace, overlay: true, sysctls: wireGuardSysctls(d.Namespace)})
	w.add(&wantedLink{LinkID: LinkID{d.Namespace, "lo"},
		Link: Link{Kind: KindLoopback, Addrs: []netip.Prefix{netip.PrefixFrom(d.Addr, d.Addr.BitLen())}}})
	for _, device := range d.Devices {
		link := &wantedLink{LinkID: LinkID{d.Namespace, device.Name}, private: device.Private, Link: Link{
			Kind: KindWireGuard, MTU: d.MTU, Tunnel: Tunnel{Port: device.Port, Key: device.Public}, Peers: device.Peers,
		}}
		for _, r := range d.Routes {
			if r.Device == device.Name {
				link.Routes = append(link.Routes, Route{Dst: netip.PrefixFrom(r.Addr, r.Addr.BitLen())})
			}
		}
		w.add(link)
	}
}

func (w *desired) network(n Network) {
	ns := n.Namespace
	w.encrypted[ns] = n.Underlay != ""
	w.spaces = append(w.spaces,
		wantedNamespace{path: ns, overlay: true, sysctls: overlaySysctls(n), rules: replyRules(n.Balancer)})
	w.add(&wantedLink{LinkID: LinkID{ns, "lo"}, Link: Link{Kind: KindLoopback}})
	bridge := &wantedLink{LinkID: LinkID{ns, BridgeName}, Link: Link{Kind: KindBridge, MTU: n.MTU}}
	w.add(bridge)
	bridge.MAC, bridge.Addrs = strings.ToLower(n.MAC), n.Addrs
	tunnel := &wantedLink{LinkID: LinkID{ns, TunnelName(n.VNI)}, Link: Link{
		Kind: KindVXLAN, MTU: max(n.MTU, n.MaxMTU), Master: BridgeName, SoftwareChecksums: n.SoftwareChecksums,
		Tunnel: Tunnel{VNI: n.VNI, Underlay: n.Underlay, Local: n.Local.Unmap(), Port: n.Port, Proxy: true},
	}}
	peers(n, &tunnel.Link)
	for _, mac := range tunnel.Static {
		w.forwardedMACs[LinkID{ns, string(mac)}] = true
	}
	w.add(tunnel)
	if b := n.Balancer; b != nil {
		bridge.MAC, bridge.Addrs = strings.ToLower(b.MAC), b.Addrs
		bridge.Routes = onLinkRoutes(n.Subnets, b.Addrs)
		w.balancer(n, *b)
	}
	if n.FastPath {
		inner := LinkID{ns, TransitLink}
		w.add(&wantedLink{LinkID: LinkID{"", TransitPort(n.ID)}, inner: inner,
			Link: Link{Kind: KindVeth, MTU: max(n.MTU, n.MaxMTU)}})
		w.add(&wantedLink{LinkID: inner, Link: Link{Kind: KindVeth, MTU: max(n.MTU, n.MaxMTU)}})
	}
}

// peers fills a vxlan link's tables. While a task moves, two peers may have the same hardware address or the same IP
// address; the first one wins. peers leaves out endpoints at the node's own VTEP, and VTEPs of the other IP family,
// which the tunnel's socket cannot reach.
func peers(n Network, tunnel *Link) {
	seen := map[string]bool{}
	known := map[netip.Addr]bool{}
	for _, p := range n.Peers {
		mac := strings.ToLower(p.MAC)
		if p.VTEP.Unmap() == tunnel.Tunnel.Local || p.VTEP.Unmap().Is4() != tunnel.Tunnel.Local.Is4() {
			continue
		}
		if !seen[mac] {
			seen[mac] = true
			tunnel.Forward = append(tunnel.Forward, FDBEntry{mac, p.VTEP.Unmap()})
			tunnel.Static = append(tunnel.Static, BridgeFDB(mac))
		}
		for _, addr := range p.Addrs {
			if !known[addr] {
				known[addr] = true
				tunnel.Neighbors = append(tunnel.Neighbors, Neighbor{addr, mac})
			}
		}
	}
}

// balancer adds the veth pair between the host and the namespace, and the namespace's default routes to the host. The
// pair has the network's MTU, so that the host itself sends "packet too big" errors to clients, from an address that
// they can reach.
func (w *desired) balancer(n Network, b Balancer) {
	inner := LinkID{n.Namespace, BalancerLink}
	w.add(&wantedLink{LinkID: LinkID{"", BalancerPort(n.ID)}, inner: inner, Link: Link{
		Kind: KindVeth, MTU: n.MTU, Addrs: b.HostAddrs, Routes: b.HostRoutes(),
	}})
	end := &wantedLink{LinkID: inner, Link: Link{
		Kind: KindVeth, MTU: n.MTU, Addrs: slices.Concat(b.PeerAddrs, b.RoutedAddrs),
	}}
	for _, host := range b.HostAddrs {
		end.Routes = append(end.Routes, Route{Dst: defaultDst(host.Addr()), Via: host.Addr()},
			Route{Dst: defaultDst(host.Addr()), Via: host.Addr(), Table: replyTable})
	}
	w.add(end)
}

// HostRoutes returns the host's routes to RoutedAddrs.
func (b Balancer) HostRoutes() (out []Route) {
	for _, peer := range b.PeerAddrs {
		for _, dst := range b.RoutedAddrs {
			if dst.Addr().Is4() == peer.Addr().Is4() {
				out = append(out, Route{Dst: dst, Via: peer.Addr()})
			}
		}
	}
	return out
}

// replyTable is the routing table of the ingress namespace that has only the default routes to the host.
const replyTable = 8301

// replyRules returns the rules that forward all packets from tasks to the host. The main table would send a reply back
// into the overlay if the client has an address in the ingress subnet. b may be nil.
func replyRules(b *Balancer) (rules []Rule) {
	if b == nil {
		return nil
	}
	for _, host := range b.HostAddrs {
		rules = append(rules, Rule{From: BridgeName, Table: replyTable, Six: host.Addr().Is6()})
		if b.ReplyMark != 0 {
			rules = append(rules, Rule{Mark: b.ReplyMark, Mask: ^uint32(0), Table: replyTable, Six: host.Addr().Is6()})
		}
	}
	return rules
}

// sandbox adds a task's interfaces. It leaves out interfaces whose network or gateway is not in Desired, because
// there is no bridge for them.
func (w *desired) sandbox(s Sandbox, masters map[string]LinkID) {
	published := slices.ContainsFunc(s.Interfaces, func(iface Interface) bool {
		return w.byName[LinkID{masters[iface.NetworkID].Namespace, BalancerLink}] != nil
	})
	w.spaces = append(w.spaces,
		wantedNamespace{path: s.Namespace, rules: s.Rules, published: published, untracked: s.Untracked})
	w.add(&wantedLink{LinkID: LinkID{s.Namespace, "lo"}, Link: Link{Kind: KindLoopback}})
	for _, iface := range s.Interfaces {
		inner := &wantedLink{LinkID: LinkID{s.Namespace, iface.Name}, sub: iface.Sub, sysctls: iface.Sysctls,
			inSandbox: true, guarded: iface.LAN != ""}
		inner.Link = Link{
			Kind: KindVeth, MTU: iface.MTU, MAC: iface.MAC, Addrs: iface.Addrs, Routes: routes(s.Routes, iface.Name),
			Neighbors: neighbors(iface.Neighbors),
		}
		if iface.Sub.Parent != "" {
			inner.Kind = iface.Sub.Kind
			w.add(inner)
			continue
		}
		master, ok := masters[iface.NetworkID]
		outer := Link{Kind: KindVeth, MTU: iface.MTU}
		if b, there := w.bridges[iface.Bridge]; there && iface.NetworkID == "" {
			master, ok = LinkID{"", b.Name}, true
			outer.Port = Port{Learning: b.Open, Flood: b.Open, Isolated: !b.Filtered && !b.Open, Hairpin: b.Filtered}
		}
		if !ok {
			continue
		}
		if outer.Master = master.Name; !outer.Port.Learning {
			outer.Static = w.static(master, iface)
		}
		w.add(&wantedLink{LinkID: LinkID{master.Namespace, TaskPort(s.ID, iface)}, inner: inner.LinkID, Link: outer})
		w.add(inner)
	}
}

// static returns the hardware addresses that the bridge forwards to a task's port. The bridge learns none on that
// port, so that a task cannot take over another task's frames by sending with its address.
func (w *desired) static(bridge LinkID, iface Interface) []BridgeFDB {
	at := LinkID{bridge.Namespace, strings.ToLower(iface.MAC)}
	if iface.MAC == "" || w.forwardedMACs[at] {
		return nil
	}
	w.forwardedMACs[at] = true
	return []BridgeFDB{BridgeFDB(at.Name)}
}

func routes(of []SandboxRoute, link string) (out []Route) {
	for _, r := range of {
		if r.Interface == link {
			out = append(out, Route{Dst: r.Dst.Masked(), Via: r.Via, Table: r.Table, MTU: r.MTU})
		}
	}
	return out
}

func neighbors(of []Neighbor) (out []Neighbor) {
	for _, n := range of {
		out = append(out, Neighbor{n.Addr, strings.ToLower(n.MAC)})
	}
	return out
}

// onLinkRoutes returns on-link routes for the subnets in which the link has no address.
func onLinkRoutes(subnets, addrs []netip.Prefix) (out []Route) {
	for _, s := range subnets {
		covered := false
		for _, a := range addrs {
			covered = covered || a.Masked() == s.Masked()
		}
		if !covered {
			out = append(out, Route{Dst: s.Masked()})
		}
	}
	return out
}

// defaultDst returns the default route's destination in the family of addr.
func defaultDst(addr netip.Addr) netip.Prefix {
	if addr.Is4() {
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	return netip.PrefixFrom(netip.IPv6Unspecified(), 0)
}
