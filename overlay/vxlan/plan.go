package vxlan

import (
	"maps"
	"slices"
)

// Plan returns the operations that lead from actual to desired, in an executable order. First it deletes obstacles: a
// link of another kind with the same name, half of a veth pair, another vxlan link with the same VNI and port. Then
// it adds namespaces, bridges and tunnels with all their entries, and only then the tasks' interfaces, so that a new
// task reaches all endpoints at once. Removals come last, but before anything else where frames of encrypted networks
// could leave by what is removed. If nothing differs, Plan returns nothing.
//
// Plan does not change a sandbox whose path was removed while its interfaces still exist: processes run in it, and a
// new namespace would not help them. Nor does it change namespaces that could not be read. It undoes nothing that
// a container did in a self-managed sandbox.
func Plan(desired Desired, actual Actual) []Op { return PlanAfter(nil, desired, actual) }

// plan returns the operations for every difference, including those inside self-managed sandboxes.
func plan(desired Desired, actual Actual) []Op {
	p := &planner{desired: newDesired(desired), have: map[LinkID]Link{}, actual: actual, fresh: map[string]bool{},
		selfManaged: selfManaged(desired, actual)}
	for path, ns := range actual.Namespaces {
		for name, link := range ns.Links {
			p.have[LinkID{path, name}] = link
		}
	}
	p.findTunnels()
	p.findLost()
	p.deleteObstacles()
	p.findConnected()
	p.namespaces()
	p.links(func(w *wantedLink) bool { return w.Kind != KindVeth })
	p.links(func(w *wantedLink) bool { return w.Kind == KindVeth })
	p.routes()
	p.rules()
	p.removeLinks()
	p.removeNamespaces()
	leaks := append(p.takeLeaks(&p.ops), p.takeLeaks(&p.last)...)
	return slices.Concat(leaks, p.first, p.ops, p.last)
}

// takeLeaks takes the removals out of a list that must come before anything is added. Sockets of encrypted networks
// would send by whatever else is in the WireGuard namespace, and bridges of these networks by unwanted tunnels.
func (p *planner) takeLeaks(ops *[]Op) (taken []Op) {
	*ops = slices.DeleteFunc(*ops, func(op Op) bool {
		var leaks bool
		switch o := op.(type) {
		case Del:
			leaks = p.desired.wireGuards[o.Namespace]
		case DelLink:
			leaks = p.desired.wireGuards[o.Namespace] ||
				p.desired.encrypted[o.Namespace] && p.have[o.LinkID].Kind == KindVXLAN
		}
		if leaks {
			taken = append(taken, op)
		}
		return leaks
	})
	return taken
}

// planner collects operations in three lists: first (obstacles), ops (additions) and last (removals).
type planner struct {
	desired *desired
	actual  Actual
	// have holds the existing links without those that first deletes. fresh marks namespaces that the plan creates.
	have  map[LinkID]Link
	fresh map[string]bool
	// selfManaged contains the paths of the sandboxes with that setting.
	selfManaged map[string]bool
	// rerouted marks the links whose routes the kernel drops during the plan.
	first, ops, last []Op
	rerouted         map[LinkID]bool
	// tunnels holds the existing vxlan links and WireGuard devices in a fixed order. connected marks the namespaces
	// that contain a veth link or a subinterface. lostPeers marks the wanted inner ends whose outer ends are in a
	// namespace that could not be read.
	tunnels   []LinkID
	connected map[string]bool
	lostPeers map[LinkID]bool
}

func (p *planner) findTunnels() {
	for _, at := range p.sorted() {
		if kind := p.have[at].Kind; kind == KindVXLAN || kind == KindWireGuard {
			p.tunnels = append(p.tunnels, at)
		}
	}
}

func (p *planner) findConnected() {
	p.connected = map[string]bool{}
	for at, link := range p.have {
		if link.connects() {
			p.connected[at.Namespace] = true
		}
	}
}

func (p *planner) findLost() {
	if len(p.actual.Unread) == 0 {
		return
	}
	p.lostPeers = map[LinkID]bool{}
	for _, w := range p.desired.links {
		if w.inner != (LinkID{}) && p.unread(w.Namespace) {
			p.lostPeers[w.inner] = true
		}
	}
}

// unread reports whether a namespace could not be read.
func (p *planner) unread(path string) bool { return p.actual.Unread[path] != nil }

func (p *planner) do(ops ...Op) { p.ops = append(p.ops, ops...) }

// deleteObstacles deletes the obstacles to wanted links.
func (p *planner) deleteObstacles() {
	for _, w := range p.desired.links {
		if p.unread(w.Namespace) || p.unread(w.inner.Namespace) {
			continue
		}
		if have, ok := p.have[w.LinkID]; ok && (have.Kind != w.Kind || have.Tunnel != w.Tunnel) {
			p.clearLink(w.LinkID)
		}
		if w.inner != (LinkID{}) && !p.paired(w) {
			p.clearLink(w.LinkID)
			p.clearLink(w.inner)
		}
		if w.Kind == KindVXLAN || w.Kind == KindWireGuard {
			p.clearTunnels(w)
		}
	}
}

func (p *planner) clearLink(at LinkID) {
	if _, ok := p.have[at]; ok {
		delete(p.have, at)
		p.first = append(p.first, DelLink{at})
	}
}

// paired reports whether both ends of a veth pair exist and belong together. It also returns true if the inner end
// cannot be seen because its sandbox has lost its path, or because its container may have renamed or moved it.
func (p *planner) paired(w *wantedLink) bool {
	outer, ok := p.have[w.LinkID]
	if _, named := p.actual.Namespaces[w.inner.Namespace]; ok && !named {
		return !p.overlay(w.inner.Namespace)
	}
	if ok && p.selfManaged[w.inner.Namespace] {
		return true
	}
	inner, ok2 := p.have[w.inner]
	return ok && ok2 && inner.Kind == KindVeth && outer.PeerIndex == inner.Index && inner.PeerIndex == outer.Index
}

func (p *planner) overlay(path string) bool {
	return slices.ContainsFunc(p.desired.spaces, func(s wantedNamespace) bool { return s.path == path && s.overlay })
}

// clearTunnels deletes other vxlan links that occupy the VNI on this node, and WireGuard devices that occupy the port.
func (p *planner) clearTunnels(w *wantedLink) {
	for _, at := range p.tunnels {
		have := p.have[at] // the zero Link if it is already deleted
		if at != w.LinkID && have.Kind == w.Kind && have.Tunnel.VNI == w.Tunnel.VNI &&
			have.Tunnel.Port == w.Tunnel.Port &&
			have.Tunnel.Underlay == w.Tunnel.Underlay {
			p.clearLink(at)
		}
	}
}

// sorted returns the existing links in a fixed order.
func (p *planner) sorted() []LinkID {
	return slices.SortedFunc(maps.Keys(p.have), func(a, b LinkID) int {
		return slices.Compare([]string{a.Namespace, a.Name}, []string{b.Namespace, b.Name})
	})
}

// namespaces creates missing namespaces and changes kernel settings.
func (p *planner) namespaces() {
	for _, s := range p.desired.spaces {
		if p.unread(s.path) {
			continue
		}
		ns, ok := p.actual.Namespaces[s.path]
		if !ok && s.path != "" {
			if !s.overlay && p.inUse(s.path) {
				continue
			}
			p.fresh[s.path] = true
			p.do(AddNamespace{s.path})
		}
		for _, set := range s.sysctls {
			value, exists := ns.Sysctls[set.Key]
			if p.fresh[s.path] || (exists && !set.isMetBy(value)) {
				p.do(set)
			}
		}
		if s.path != "" && !s.overlay && !p.connected[s.path] {
			p.sandboxSettings(s)
		}
	}
}

func (p *planner) sandboxSettings(s wantedNamespace) {
	for _, w := range p.desired.links {
		if w.Namespace == s.path && w.connects() {
			for _, set := range sandboxSysctls(s, p.desired.earlyDemux) {
				p.do(set)
			}
			return
		}
	}
}

// inUse reports whether a namespace without a path still exists. It does if an outer veth end still exists, because
// the kernel deletes both ends together.
func (p *planner) inUse(path string) bool {
	for _, w := range p.desired.links {
		if _, ok := p.have[w.LinkID]; ok && w.inner.Namespace == path {
			return true
		}
	}
	return false
}

// unreachable reports whether the plan cannot change a wanted link. Its namespace has lost its path or could not be
// read, or the link is missing and its other end is in such a namespace. A missing tunnel needs a socket in Underlay,
// from where it could send in the clear if nobody knows what else is there.
func (p *planner) unreachable(w *wantedLink) bool {
	if _, there := p.have[w.LinkID]; !there && (p.lostPeers[w.LinkID] || p.unread(w.Tunnel.Underlay)) {
		return true
	}
	_, ok := p.actual.Namespaces[w.Namespace]
	return w.Namespace != "" && !ok && !p.fresh[w.Namespace]
}

// removeLinks deletes links that are not wanted.
func (p *planner) removeLinks() {
	for _, at := range p.sorted() {
		if p.desired.byName[at] == nil && p.have[at].Kind != KindLoopback &&
			p.mayDelete(at, p.have[at].Kind) {
			p.last = append(p.last, DelLink{at})
		}
	}
}

// mayDelete reports whether the plan may delete unwanted links of a namespace. It may not in a sandbox that is not in
// desired, because the agent deletes that.
func (p *planner) mayDelete(at LinkID, kind string) bool {
	path := at.Namespace
	if path == "" {
		return kind != KindVXLAN || at.Name == OutboundLink
	}
	return p.actual.Namespaces[path].Overlay ||
		slices.ContainsFunc(p.desired.spaces, func(s wantedNamespace) bool { return s.path == path })
}

func (p *planner) removeNamespaces() {
	for _, path := range slices.Sorted(maps.Keys(p.actual.Namespaces)) {
		wanted := slices.ContainsFunc(p.desired.spaces, func(s wantedNamespace) bool { return s.path == path })
		if p.actual.Namespaces[path].Overlay && !wanted {
			p.last = append(p.last, DelNamespace{path})
		}
	}
}

// PlanPeers is the part of Plan that follows endpoint changes. The vxlan link must have the entries of the peers
// before, and each address may belong to one peer only. Both lists are in the order of ComparePeers. If they share the
// peers that did not change, the cost depends on the number of changes, apart from comparing pointers.
func PlanPeers(n Network, before []*Peer) []Op {
	old := n
	old.Peers, n.Peers = DifferentPeers(before, n.Peers)
	w := &wantedLink{LinkID: LinkID{n.Namespace, TunnelName(n.VNI)}, Link: Link{Tunnel: Tunnel{Local: n.Local.Unmap()}}}
	have := w.Link
	peers(old, &have)
	peers(n, &w.Link)
	p := &planner{}
	p.entries(w, have)
	return append(p.ops, p.last...)
}

// DifferentPeers returns the peers of both lists without those that are the same. Peers with the same hardware address
// stay together, because only the first one has a forwarding entry. PlanPeers says what the lists must be.
func DifferentPeers(a, b []*Peer) (onlyA, onlyB []*Peer) {
	for {
		same := sameGroups(a, b)
		a, b = a[same:], b[same:]
		var groupA, groupB []*Peer
		if len(a) > 0 && (len(b) == 0 || a[0].MAC <= b[0].MAC) {
			groupA = firstGroup(a)
		}
		if len(b) > 0 && (len(a) == 0 || b[0].MAC <= a[0].MAC) {
			groupB = firstGroup(b)
		}
		if len(groupA)+len(groupB) == 0 {
			return onlyA, onlyB
		}
		if !slices.EqualFunc(groupA, groupB, (*Peer).Equal) {
			onlyA, onlyB = append(onlyA, groupA...), append(onlyB, groupB...)
		}
		a, b = a[len(groupA):], b[len(groupB):]
	}
}

// sameGroups returns the number of peers with which both lists begin, without those of a group that goes on
// differently. It looks at little more than pointers, since the lists may be long.
func sameGroups(a, b []*Peer) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	goesOn := func(list []*Peer) bool { return n > 0 && n < len(list) && list[n].MAC == list[n-1].MAC }
	if goesOn(a) || goesOn(b) {
		for mac := a[n-1].MAC; n > 0 && a[n-1].MAC == mac; {
			n--
		}
	}
	return n
}

// firstGroup returns the peers at the beginning of a list that have the same hardware address.
func firstGroup(list []*Peer) []*Peer {
	i := 1
	for i < len(list) && list[i].MAC == list[0].MAC {
		i++
	}
	return list[:i]
}
