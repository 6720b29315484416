package plan

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"shoal/control/api"
	"shoal/dataplane/lb"
	"shoal/dns/zone"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

// Planner compiles one desired state after another. Balanced services and peers that do not change are the same value
// in all of them: the same list, or the same pointer in a new list. So whoever compares two outputs looks into little.
type Planner struct {
	last  *compiler                // of the last output, nil if there is none to go on from
	lists map[string]*networkLists // of the last output
	input Input                    // of the last output, without records
	// Compiled is the number of services that the last output needed to be compiled, on each of their networks.
	Compiled int
}

// Compile returns the same as the function Compile: what Update makes of an empty state and all records.
func (p *Planner) Compile(in Input) Output {
	c := newCompiler(in)
	u := newUpdate(c)
	for _, change := range u.changes {
		change.services = make(map[string]bool, len(c.services))
		for id := range c.services {
			change.services[id] = true
		}
	}
	for _, r := range in.Records {
		u.addRecord(r)
	}
	p.compile(u)
	for id, l := range c.lists {
		if p.lists[id] != nil {
			l.balanced = reuse(l.balanced, p.lists[id].balanced, compareFrontends)
			l.peers = reuse(l.peers, p.lists[id].peers, vxlan.ComparePeers)
		}
	}
	p.last, p.lists, p.input = c, c.lists, in
	p.input.Records = nil
	return c.output()
}

// reuse returns a sorted list with the items of an earlier one in place of equal ones, or that list if all are equal.
func reuse[T any](list, earlier []*T, compare func(a, b *T) int) []*T {
	for i, item := range list {
		if at, found := slices.BinarySearchFunc(earlier, item, compare); found && reflect.DeepEqual(earlier[at], item) {
			list[i] = earlier[at]
		}
	}
	if slices.Equal(list, earlier) {
		return earlier
	}
	return list
}

// Update returns what Compile would. The input needs no records, but the changes since the last input: also all records
// of the nodes that are, or are no longer, failed. ok is false if more differs than records, services, local tasks on
// the same networks and the host's addresses: then the caller must call Compile.
func (p *Planner) Update(in Input, changes []endpoint.Change) (out Output, ok bool) {
	c := p.last
	if p.last = nil; c == nil || !in.sameCluster(p.input) {
		return Output{}, false
	}
	u := newUpdate(c)
	portsChanged := !slices.Equal(in.Services, p.input.Services) && u.setServices(in.Services)
	if (portsChanged || !in.sameLocal(p.input)) && !c.setLocal(in.Self.Addrs, in.Local) {
		return Output{}, false
	}
	c.in.FailedNodes, c.in.RemovedServices = in.FailedNodes, in.RemovedServices
	for _, change := range changes {
		u.removeRecord(change.Before)
	}
	for _, change := range changes {
		u.addRecord(change.After)
	}
	p.last, p.input = c, in
	p.compile(u)
	return c.output(), true
}

// setServices replaces the services that differ from those in a list. It reports whether any of them has ports, before
// or after, or whether the proxy's ports open or close.
func (u *update) setServices(list []*api.Service) (portsChanged bool) {
	var come []*api.Service
	stay, ranProxy := 0, u.runsProxy()
	for _, s := range list {
		if u.assigned[s.ID] == s {
			stay++
		} else {
			come = append(come, s)
		}
	}
	for _, s := range come {
		portsChanged = u.removeService(s.ID) || portsChanged || len(s.Endpoint.Ports) > 0
	}
	if len(u.assigned) > stay {
		gone := maps.Clone(u.assigned)
		for _, s := range list {
			delete(gone, s.ID)
		}
		for id := range gone {
			portsChanged = u.removeService(id) || portsChanged
		}
	}
	for _, s := range come {
		u.addService(s)
		for _, change := range u.changes {
			change.services[s.ID], change.services[""] = true, true // containers yield their names to services
		}
	}
	if portsChanged {
		u.meshPorts = u.findMeshPorts()
	}
	return portsChanged || ranProxy != u.runsProxy()
}

// removeService takes a service out of the compiler and its lists, if it is there. It reports whether it had ports.
func (u *update) removeService(id string) (hadPorts bool) {
	s := u.services[id]
	if s == nil {
		return false
	}
	for _, n := range u.used {
		at, change := serviceOnNetwork{id, n.ID}, u.changes[n.ID]
		change.goneBalanced = append(change.goneBalanced, u.balancedOn(n, s)...)
		if _, attached := u.aliases[at]; attached {
			change.goneNamed, change.services[""] = append(change.goneNamed, &zone.Service{Name: s.Spec.Name}), true
		}
		change.services[id] = true
	}
	for _, t := range s.Spec.TaskTemplate.Networks {
		delete(u.aliases, serviceOnNetwork{id, u.networkID(t.Target)})
	}
	for _, index := range []map[string]*api.Service{u.assigned, u.services, u.publishing} {
		delete(index, id)
	}
	delete(u.parsedLabels, id)
	if u.servicesByName[s.Spec.Name] == s {
		delete(u.servicesByName, s.Spec.Name)
	}
	if u.http.services[id] != nil {
		delete(u.http.services, id)
		delete(u.http.pools, id)
		u.http.sites = nil
	}
	return len(s.Endpoint.Ports) > 0
}

// sameLocal reports whether two inputs have the same local tasks and addresses of the host.
func (in Input) sameLocal(o Input) bool {
	return slices.Equal(in.Local, o.Local) && maps.EqualFunc(in.Self.Addrs, o.Self.Addrs, slices.Equal)
}

// sameCluster reports whether two inputs differ at most in what sameLocal compares, services, records and failed
// nodes. It compares objects of the managers by their pointers, because these are replaced and never changed.
func (in Input) sameCluster(o Input) bool {
	o.Self.Addrs = in.Self.Addrs
	return slices.Equal(in.Networks, o.Networks) && slices.Equal(in.Bridges, o.Bridges) &&
		slices.Equal(in.Nodes, o.Nodes) && reflect.DeepEqual(in.Self, o.Self) && in.Tunnels.equal(o.Tunnels) &&
		reflect.DeepEqual(in.HTTP, o.HTTP) && slices.Equal(in.Floating, o.Floating)
}

func (t Tunnels) equal(o Tunnels) bool {
	return t.Unavailable == o.Unavailable && slices.Equal(t.Keys, o.Keys) &&
		maps.EqualFunc(t.Live, o.Live, maps.Equal)
}

// networkLists are the parts of the output that depend on the endpoints on a network. Outputs share them, so a list is
// replaced and never changed.
type networkLists struct {
	peers    []*vxlan.Peer   // by vxlan.ComparePeers
	balanced []*lb.Service   // virtual IPs, or the frontends of the routing mesh; by frontend
	services []*zone.Service // by name
	others   []*zone.Service // standalone containers
	names    []*zone.Service // services, then others
	policy   *networkPeers   // nil until a policy needs it
}

// update is the way from one output to the next.
type update struct {
	*compiler
	changes map[string]*networkChange // by network, one for each in use
}

// networkChange is what changes on one network.
type networkChange struct {
	services map[string]bool // ids of those to compile, "" for standalone containers
	peers    []peerChange    // in the order in which they happened
	// goneBalanced and goneNamed are of services as they were before they changed or went.
	goneBalanced []*lb.Service
	goneNamed    []*zone.Service
}

// peerChange is an endpoint of another node that comes or goes.
type peerChange struct {
	*vxlan.Peer
	number int // in the order of changes
	comes  bool
}

func newUpdate(c *compiler) *update {
	u := &update{c, map[string]*networkChange{}}
	for _, n := range c.used {
		u.changes[n.ID] = &networkChange{services: map[string]bool{}}
	}
	return u
}

// notePeer notes that an endpoint of another node has come or gone. The tunnels may lead to other nodes then.
func (u *update) notePeer(s endpointAt, comes bool) {
	if s.Owner == u.in.Self.ID {
		return
	}
	n := u.networks[s.attachment.NetworkID]
	if n.Encrypted() {
		u.countPartner(s.Owner, comes)
	}
	if p := u.peer(n, s); p != nil {
		c := u.changes[n.ID]
		c.peers = append(c.peers, peerChange{p, len(c.peers), comes})
	}
}

// compile brings the lists of networks up to date.
func (p *Planner) compile(u *update) {
	p.Compiled = 0
	for id, change := range u.changes {
		p.Compiled += len(change.services)
		u.compileServices(u.networks[id], change)
		u.compilePeers(u.lists[id], change.peers)
	}
}

func (u *update) compileServices(n *api.Network, change *networkChange) {
	ids := change.services
	var balanced []*lb.Service
	var named []*zone.Service
	for id := range ids {
		s, at := u.services[id], serviceOnNetwork{id, n.ID}
		if u.sortEndpoints(at); s == nil {
			continue
		}
		markDraining(u.endpoints[at])
		balanced = append(balanced, u.balancedOn(n, s)...)
		if n == u.ingress {
			u.compilePools(s)
		}
		if aliases, attached := u.aliases[at]; attached && n != u.ingress {
			named = append(named, u.serviceNames(s, aliases, n.ID))
		}
	}
	l := u.lists[n.ID]
	l.balanced = edited(l.balanced, change.goneBalanced, balanced, compareFrontends)
	l.services = edited(l.services, change.goneNamed, named,
		func(a, b *zone.Service) int { return cmp.Compare(a.Name, b.Name) })
	if ids[""] {
		l.others = u.containers(n.ID, l.services)
	}
	if len(ids) > 0 {
		l.policy = nil
		l.names, u.joined = append(slices.Clip(l.services), l.others...), map[string][]*lb.Service{}
	}
}

// compilePeers carries out the last change of each endpoint.
func (u *update) compilePeers(l *networkLists, changes []peerChange) {
	slices.SortFunc(changes, func(a, b peerChange) int {
		return cmp.Or(vxlan.ComparePeers(a.Peer, b.Peer), cmp.Compare(a.number, b.number))
	})
	var gone []*vxlan.Peer
	come := make([]*vxlan.Peer, 0, len(changes))
	for i, c := range changes {
		switch {
		case i+1 < len(changes) && vxlan.ComparePeers(c.Peer, changes[i+1].Peer) == 0:
		case c.comes:
			come = append(come, c.Peer)
		default:
			gone = append(gone, c.Peer)
		}
	}
	l.peers = edited(l.peers, gone, come, vxlan.ComparePeers)
}

// edited returns a sorted list without the items of gone, and with those of come in place of those that compare equal.
// If that changes nothing, it returns the same list.
func edited[T any](list, gone, come []*T, compare func(a, b *T) int) []*T {
	slices.SortFunc(come, compare)
	gone = slices.DeleteFunc(gone, func(item *T) bool {
		_, replaced := slices.BinarySearchFunc(come, item, compare)
		return replaced
	})
	come = slices.DeleteFunc(come, func(item *T) bool {
		i, found := slices.BinarySearchFunc(list, item, compare)
		return found && reflect.DeepEqual(list[i], item)
	})
	if len(gone)+len(come) == 0 {
		return list
	}
	out := make([]*T, 0, len(list)+len(come))
	for _, item := range come {
		i, found := slices.BinarySearchFunc(list, item, compare)
		out = append(append(out, list[:i]...), item)
		if list = list[i:]; found {
			list = list[1:]
		}
	}
	out = append(out, list...)
	for _, item := range gone {
		if i, found := slices.BinarySearchFunc(out, item, compare); found {
			out = slices.Delete(out, i, i+1)
		}
	}
	if len(out) == 0 {
		return nil
	}
	return out
}
