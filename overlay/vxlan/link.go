package vxlan

import (
	"maps"
	"net/netip"
	"slices"

	"shoal/overlay/wireguard"
)

// links creates and adjusts the wanted links for which chosen returns true.
func (p *planner) links(chosen func(*wantedLink) bool) {
	for _, w := range p.desired.links {
		if !chosen(w) || p.unreachable(w) {
			continue
		}
		have, ok := p.have[w.LinkID]
		if !ok && w.inner != (LinkID{}) && p.unreachable(p.desired.byName[w.inner]) {
			continue
		}
		if !ok {
			have = p.create(w)
		} else if w.inSandbox && hasIPv6(w.Addrs) && !hasIPv6(have.Addrs) {
			// The interface may have been created with IPv6 disabled, and the kernel would reject the address.
			p.do(SetSysctl{w.Namespace, DisableIPv6Sysctl(w.Name), "0"})
		}
		p.adjust(w, have)
	}
}

func hasIPv6(addrs []netip.Prefix) bool {
	return slices.ContainsFunc(addrs, func(a netip.Prefix) bool { return a.Addr().Is6() })
}

// create adds the operation that creates a link and returns the link's initial state. For a veth pair the outer end
// creates both; a loopback exists with its namespace.
func (p *planner) create(w *wantedLink) Link {
	start := Link{Kind: w.Kind}
	switch {
	case w.Kind == KindBridge:
		p.do(AddBridge{w.LinkID})
	case w.Kind == KindVXLAN:
		p.do(AddVXLAN{w.LinkID, w.MTU, w.Tunnel})
		start.MTU = w.MTU
	case w.Kind == KindWireGuard:
		p.do(AddWireGuard{w.LinkID, w.MTU, w.Tunnel.Port, w.private})
		start.MTU = w.MTU
	case IsSubinterface(w.Kind):
		p.do(AddSubinterface{w.LinkID, w.sub})
	case w.inner != (LinkID{}):
		inner := p.desired.byName[w.inner]
		p.do(AddVeth{w.LinkID, w.MTU, w.inner, inner.MAC})
		start.MTU = w.MTU
	case w.Kind == KindVeth:
		start.MTU, start.MAC = w.MTU, w.MAC
	}
	for _, key := range slices.Sorted(maps.Keys(w.sysctls)) {
		p.do(SetSysctl{w.Namespace, key, w.sysctls[key]})
	}
	return start
}

// adjust changes a link from have to the wanted state. The order matters. A port gets its settings before it comes
// up, so that it never floods. It gets its static addresses before it stops learning them. Routes and neighbours come
// last, because the kernel refuses or drops them while a link is down.
func (p *planner) adjust(w *wantedLink, have Link) {
	set := SetLink{LinkID: w.LinkID}
	if w.MTU != 0 && w.MTU != have.MTU {
		set.MTU = w.MTU
	}
	if w.MAC != "" && w.MAC != have.MAC {
		set.MAC = w.MAC
	}
	moved := w.Master != "" && w.Master != have.Master
	if moved {
		set.Master = w.Master
		have.Static = nil
	}
	p.setLink(set)
	if w.Kind == KindVeth {
		p.statics(w, have)
	}
	if w.SoftwareChecksums && !have.SoftwareChecksums {
		p.do(SetSoftwareChecksums{w.LinkID})
	}
	if w.Master != "" && (moved || w.Port != have.Port) {
		p.do(SetPort{w.LinkID, w.Port})
	}
	p.addrs(w, have)
	if !have.Up && w.guarded {
		return
	}
	if !have.Up {
		p.setLink(SetLink{LinkID: w.LinkID, Up: true})
	}
	switch w.Kind {
	case KindVXLAN:
		p.entries(w, have)
		return
	case KindWireGuard:
		p.wireGuardPeers(w, have)
		return
	}
	for _, n := range w.Neighbors {
		if !slices.Contains(have.Neighbors, n) {
			p.do(Set{w.LinkID, n})
		}
	}
	if IsHostDevice(w.Kind, w.Name) {
		difference(w.Neighbors, have.Neighbors, func(n Neighbor) netip.Addr { return n.Addr },
			func(Neighbor) {}, func(n Neighbor) { p.last = append(p.last, Del{w.LinkID, n}) })
	}
}

func (p *planner) setLink(set SetLink) {
	if set != (SetLink{LinkID: set.LinkID}) {
		p.do(set)
	}
}

// addrs changes a link's addresses. It leaves those of a loopback to the kernel, or to the task, if none is wanted.
func (p *planner) addrs(w *wantedLink, have Link) {
	if w.Kind == KindLoopback && len(w.Addrs) == 0 {
		return
	}
	again := map[netip.Prefix]bool{} // IPv4 subnets that lose all their addresses first
	// The kernel deletes a link's IPv4 routes with its last IPv4 address.
	bare := !slices.ContainsFunc(w.Addrs, func(a netip.Prefix) bool { return a.Addr().Is4() })
	rerouted := false
	for _, addr := range slices.Backward(have.Addrs) {
		if slices.Contains(w.Addrs, addr) || addr.Addr().IsLoopback() {
			continue
		}
		del := Del{w.LinkID, Address{addr}}
		switch subnet := addr.Masked(); {
		case addr.Addr().Is4() && hasSubnet(w.Addrs, subnet):
			again[subnet], rerouted = true, true
			p.do(del)
		case addr.Addr().Is4() && bare && len(w.Routes) > 0:
			rerouted = true
			p.do(del)
		default:
			p.last = append(p.last, del)
		}
	}
	for _, addr := range w.Addrs {
		switch {
		case again[addr.Masked()] || !slices.Contains(have.Addrs, addr):
			p.do(Set{w.LinkID, Address{addr}})
		case slices.Contains(have.Unrouted, addr):
			p.do(Set{w.LinkID, SubnetRoute{addr}})
		}
	}
	if rerouted {
		if p.rerouted == nil {
			p.rerouted = map[LinkID]bool{}
		}
		p.rerouted[w.LinkID] = true
	}
}

func hasSubnet(addrs []netip.Prefix, subnet netip.Prefix) bool {
	return slices.ContainsFunc(addrs, func(a netip.Prefix) bool { return a.Masked() == subnet })
}

// entries changes a vxlan link's tables. It takes O(entries).
func (p *planner) entries(w *wantedLink, have Link) {
	change(p, w.LinkID, w.Forward, have.Forward, func(f FDBEntry) string { return f.MAC })
	p.statics(w, have)
	change(p, w.LinkID, w.Neighbors, have.Neighbors, func(n Neighbor) netip.Addr { return n.Addr })
}

// wireGuardPeers changes the peers of a device. A live peer keeps the endpoint that WireGuard learned from its packets,
// because it may be behind address translation. Others get the one that the managers gave.
func (p *planner) wireGuardPeers(w *wantedLink, have Link) {
	live := map[wireguard.Key]netip.AddrPort{}
	for _, peer := range have.Peers {
		if peer.Live {
			live[peer.Key] = peer.Endpoint
		}
	}
	want := slices.Clone(w.Peers)
	for i, peer := range want {
		if endpoint, ok := live[peer.Key]; ok {
			want[i].Endpoint, want[i].Live = endpoint, true
		}
	}
	change(p, w.LinkID, want, have.Peers, func(peer wireguard.Peer) wireguard.Key { return peer.Key })
}

// statics changes the hardware addresses that the bridge forwards to a port.
func (p *planner) statics(w *wantedLink, have Link) {
	change(p, w.LinkID, w.Static, have.Static, func(mac BridgeFDB) BridgeFDB { return mac })
}

type comparableEntry interface {
	Entry
	comparable
}

// change sets the wanted entries of a link that are missing or different, and deletes those whose key is not wanted.
func change[E comparableEntry, K comparable](p *planner, at LinkID, want, have []E, key func(E) K) {
	difference(want, have, key,
		func(e E) { p.do(Set{at, e}) }, func(e E) { p.last = append(p.last, Del{at, e}) })
}

// difference calls set for each wanted item that is missing or different, and del for each present item whose key is
// not wanted.
func difference[T comparable, K comparable](want, have []T, key func(T) K, set, del func(T)) {
	there := make(map[T]bool, len(have))
	for _, item := range have {
		there[item] = true
	}
	wanted := make(map[K]bool, len(want))
	for _, item := range want {
		wanted[key(item)] = true
		if !there[item] {
			set(item)
		}
	}
	for _, item := range have {
		if !wanted[key(item)] {
			del(item)
		}
	}
}

// routeKey identifies a route: a namespace has at most one for each destination and table.
type routeKey struct {
	namespace string
	dst       netip.Prefix
	table     uint32
}

// rules changes the policy routing rules.
func (p *planner) rules() {
	for _, s := range p.desired.spaces {
		have, named := p.actual.Namespaces[s.path]
		if !named && !p.fresh[s.path] {
			continue
		}
		for _, r := range s.rules {
			if !slices.Contains(have.Rules, r) {
				p.do(Set{LinkID{Namespace: s.path}, r})
			}
		}
		for _, r := range have.Rules {
			r.Overtaken = false
			if !slices.Contains(s.rules, r) {
				p.last = append(p.last, Del{LinkID{Namespace: s.path}, r})
			}
		}
	}
}

// routes changes the routes of each namespace. Setting a route replaces the one with the same destination in the same
// table, even if that uses another link.
func (p *planner) routes() {
	wanted := map[routeKey]bool{}
	for _, w := range p.desired.links {
		have := p.have[w.LinkID].Routes
		if p.rerouted[w.LinkID] || !p.have[w.LinkID].Up {
			have = nil
		}
		for _, route := range w.Routes {
			wanted[routeKey{w.Namespace, route.Dst, route.Table}] = true
			if !p.unreachable(w) && (!w.guarded || p.have[w.LinkID].Up) && !slices.Contains(have, route) {
				p.do(Set{w.LinkID, route})
			}
		}
	}
	for _, at := range p.sorted() {
		if p.desired.byName[at] == nil {
			continue
		}
		for _, route := range p.have[at].Routes {
			if !wanted[routeKey{at.Namespace, route.Dst, route.Table}] {
				p.last = append(p.last, Del{at, route})
			}
		}
	}
}
