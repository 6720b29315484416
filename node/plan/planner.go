package plan

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/dns/zone"
	"shoal/overlay/endpoint"
	"shoal/overlay/vxlan"
)

// Planner compiles a sequence of desired states incrementally. Compile builds indexes of the whole input (see
// compiler). Update applies changes to those indexes, and recompiles only the affected services on the affected
// networks.
//
// Consecutive outputs share the load-balanced services and peers that have not changed. An unchanged list is the same
// slice, and an unchanged item of a new list is the same pointer. Callers can therefore find the differences between
// two outputs cheaply, and must not modify an output.
type Planner struct {
	last  *compiler                // the indexes behind the last output, or nil if Update cannot be used
	lists map[string]*networkLists // of the last output, by network ID
	input Input                    // of the last output, without records
	// Compiled is the number of services that the last call compiled, counted once for each network.
	Compiled int
}

// Compile computes the desired state from scratch, like the function [Compile]. It uses the same code as Update: it
// starts with empty lists, marks every service as changed, and adds every record.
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
			l.balanced = reuseEqual(l.balanced, p.lists[id].balanced, compareFrontends)
			l.peers = reuseEqual(l.peers, p.lists[id].peers, vxlan.ComparePeers)
		}
	}
	p.last, p.lists, p.input = c, c.lists, in
	p.input.Records = nil
	return c.output()
}

// reuseEqual replaces each item of a sorted list with the equal item of the previous list, if there is one. It returns
// previous itself if the lists are equal.
func reuseEqual[T any](list, previous []*T, compare func(a, b *T) int) []*T {
	for i, item := range list {
		j, found := slices.BinarySearchFunc(previous, item, compare)
		if found && reflect.DeepEqual(previous[j], item) {
			list[i] = previous[j]
		}
	}
	if slices.Equal(list, previous) {
		return previous
	}
	return list
}

// Update returns the same output as Compile, at a cost that depends on the size of the change. It ignores in.Records.
// Instead, changes must contain the records that have changed since the last call, and all records of the nodes that
// were added to or removed from in.FailedNodes.
//
// Update supports changes to records, failed nodes, services, the host's addresses, and local tasks that use the same
// set of networks. After any other change, ok is false and the caller must call Compile.
func (p *Planner) Update(in Input, changes []endpoint.Change) (out Output, ok bool) {
	c := p.last
	p.last = nil // if the update fails halfway, the indexes are unusable
	if c == nil || !in.sameCluster(p.input) {
		return Output{}, false
	}
	u := newUpdate(c)
	portsChanged := false
	c.in.RemovedServices = in.RemovedServices
	if !slices.Equal(in.Services, p.input.Services) {
		portsChanged = u.setServices(in.Services)
	}
	if portsChanged || !in.sameLocal(p.input) {
		if sameNetworks := c.setLocal(in.Self.Addrs, in.Local); !sameNetworks {
			return Output{}, false
		}
	}
	c.in.FailedNodes = in.FailedNodes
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

// setServices updates the indexes to a new list of services. It reports whether the host's rules may have changed: a
// changed service has or had ports or an outbound gateway, or the HTTP proxy was started or stopped.
func (u *update) setServices(list []*api.Service) (portsChanged bool) {
	var changed []*api.Service // new or modified
	unchanged, ranProxy := 0, u.runsProxy()
	for _, s := range list {
		if u.assigned[s.ID] == s {
			unchanged++
		} else {
			changed = append(changed, s)
		}
	}
	for _, s := range changed {
		hadPorts := u.removeService(s.ID)
		portsChanged = portsChanged || hadPorts || needsHostRules(s)
	}
	if len(u.assigned) > unchanged {
		removed := maps.Clone(u.assigned)
		for _, s := range list {
			delete(removed, s.ID)
		}
		for id := range removed {
			hadPorts := u.removeService(id)
			portsChanged = portsChanged || hadPorts
		}
	}
	for _, s := range changed {
		u.addService(s)
		for _, change := range u.changes {
			change.services[s.ID] = true
			change.services[standaloneID] = true // the service's name takes precedence over a container's name
		}
	}
	if portsChanged {
		u.meshPorts = u.findMeshPorts()
	}
	return portsChanged || ranProxy != u.runsProxy()
}

func needsHostRules(s *api.Service) bool {
	return len(s.Endpoint.Ports) > 0 || s.Spec.Labels[labels.Outbound] != ""
}

// removeService removes a service from the indexes, if it exists, and marks its list items for removal. It reports
// whether the service had published ports or an outbound gateway.
func (u *update) removeService(id string) (hadPorts bool) {
	s := u.services[id]
	if s == nil {
		return false
	}
	for _, n := range u.used {
		key, change := serviceOnNetwork{id, n.ID}, u.changes[n.ID]
		change.oldBalanced = append(change.oldBalanced, u.balancedOn(n, s)...)
		if _, attached := u.aliases[key]; attached {
			change.oldNames = append(change.oldNames, &zone.Service{Name: s.Spec.Name})
			change.services[standaloneID] = true // a container may use the name again
		}
		change.services[id] = true
	}
	for _, t := range s.Spec.TaskTemplate.Networks {
		delete(u.aliases, serviceOnNetwork{id, u.networkID(t.Target)})
	}
	for _, index := range []map[string]*api.Service{u.assigned, u.services, u.publishing, u.outboundServices} {
		delete(index, id)
	}
	delete(u.parsedLabels, id)
	if u.servicesByName[s.Spec.Name] == s {
		delete(u.servicesByName, s.Spec.Name)
	}
	if s.UsesProxy() {
		delete(u.http.services, id)
		delete(u.http.pools, id)
		u.http.sites = nil
	}
	return needsHostRules(s)
}

// sameLocal reports whether two inputs have the same local tasks and host addresses.
func (in Input) sameLocal(o Input) bool {
	return slices.Equal(in.Local, o.Local) && maps.EqualFunc(in.Self.Addrs, o.Self.Addrs, slices.Equal)
}

// sameCluster reports whether two inputs are equal in all fields that Update cannot change. It compares objects from
// the managers by pointer, because they are immutable.
func (in Input) sameCluster(o Input) bool {
	o.Self.Addrs = in.Self.Addrs
	return slices.Equal(in.Networks, o.Networks) && slices.Equal(in.Bridges, o.Bridges) &&
		slices.Equal(in.Nodes, o.Nodes) && reflect.DeepEqual(in.Self, o.Self) && in.Encryption.equal(o.Encryption) &&
		reflect.DeepEqual(in.HTTP, o.HTTP) && slices.Equal(in.Floating, o.Floating) &&
		maps.Equal(in.Holders, o.Holders) && maps.Equal(in.Unresponsive, o.Unresponsive)
}

func (e Encryption) equal(o Encryption) bool {
	return e.Unavailable == o.Unavailable && slices.Equal(e.Keys, o.Keys) &&
		maps.EqualFunc(e.Live, o.Live, maps.Equal)
}

// networkLists contains the parts of the output that depend on the endpoints of one network. Outputs share the lists,
// so a list is replaced instead of modified.
type networkLists struct {
	peers      []*vxlan.Peer   // remote endpoints, sorted by vxlan.ComparePeers
	balanced   []*lb.Service   // virtual IPs, or the frontends of the routing mesh, sorted by frontend
	services   []*zone.Service // DNS names of services, sorted by name
	standalone []*zone.Service // DNS names of standalone containers
	names      []*zone.Service // services followed by standalone
	policy     *networkPeers   // nil until a network policy needs it
}

// update collects the changes of one call of Compile or Update. The methods in endpoints.go add the changes of records.
type update struct {
	*compiler
	changes map[string]*networkChange // by network ID, for each network in use
}

// networkChange contains the pending changes of one network.
type networkChange struct {
	services map[string]bool // the IDs of the services to recompile, which may include standaloneID
	peers    []peerChange    // in chronological order
	// These contain the previous frontends and DNS names of modified and removed services.
	oldBalanced []*lb.Service
	oldNames    []*zone.Service
}

// standaloneID is the service ID under which the endpoints of standalone containers are indexed.
const standaloneID = ""

// peerChange is the addition or removal of a remote endpoint.
type peerChange struct {
	*vxlan.Peer
	sequence int // the position in networkChange.peers
	added    bool
}

func newUpdate(c *compiler) *update {
	u := &update{c, map[string]*networkChange{}}
	for _, n := range c.used {
		u.changes[n.ID] = &networkChange{services: map[string]bool{}}
	}
	return u
}

// recordPeerChange records that an endpoint was added or removed, unless it is local or on a LAN. On an encrypted
// network, that can also change the set of nodes that need a WireGuard session.
func (u *update) recordPeerChange(s endpointAt, added bool) {
	n := u.networks[s.attachment.NetworkID]
	if s.Owner == u.in.Self.ID || n.VNI == 0 {
		return
	}
	if n.Encrypted() {
		u.countPartner(s.Owner, added)
	}
	if p := u.peer(n, s); p != nil {
		c := u.changes[n.ID]
		c.peers = append(c.peers, peerChange{p, len(c.peers), added})
	}
}

// compile applies the pending changes to the lists of each network.
func (p *Planner) compile(u *update) {
	p.Compiled = 0
	for id, change := range u.changes {
		p.Compiled += len(change.services)
		u.compileServices(u.networks[id], change)
		u.compilePeers(u.lists[id], change.peers)
	}
}

// compileServices recompiles the frontends and DNS names of the changed services on one network.
func (u *update) compileServices(n *api.Network, change *networkChange) {
	var balanced []*lb.Service
	var names []*zone.Service
	for id := range change.services {
		key := serviceOnNetwork{id, n.ID}
		u.sortEndpoints(key)
		s := u.services[id]
		if s == nil { // a removed service, or standaloneID
			continue
		}
		markDraining(u.endpoints[key])
		balanced = append(balanced, u.balancedOn(n, s)...)
		for _, vip := range s.VirtualIPs(n.ID) {
			if u.isLent(n, s, vip.Addr()) { // it may have been balanced until now
				change.oldBalanced = append(change.oldBalanced, &lb.Service{Frontend: lb.Frontend{Addr: vip.Addr()}})
			}
		}
		if n == u.ingress {
			u.compilePools(s)
		}
		if aliases, attached := u.aliases[key]; attached && n != u.ingress {
			names = append(names, u.serviceNames(s, aliases, n.ID))
		}
	}
	l := u.lists[n.ID]
	l.balanced = editSorted(l.balanced, change.oldBalanced, balanced, compareFrontends)
	l.services = editSorted(l.services, change.oldNames, names,
		func(a, b *zone.Service) int { return cmp.Compare(a.Name, b.Name) })
	if change.services[standaloneID] {
		l.standalone = u.containers(n.ID, l.services)
	}
	if len(change.services) > 0 {
		l.policy = nil
		l.names = append(slices.Clip(l.services), l.standalone...)
		u.joined = map[string][]*lb.Service{}
	}
}

// compilePeers applies the last change of each remote endpoint.
func (u *update) compilePeers(l *networkLists, changes []peerChange) {
	slices.SortFunc(changes, func(a, b peerChange) int {
		return cmp.Or(vxlan.ComparePeers(a.Peer, b.Peer), cmp.Compare(a.sequence, b.sequence))
	})
	var removed []*vxlan.Peer
	added := make([]*vxlan.Peer, 0, len(changes))
	for i, c := range changes {
		if i+1 < len(changes) && vxlan.ComparePeers(c.Peer, changes[i+1].Peer) == 0 {
			continue // a later change supersedes this change
		}
		if c.added {
			added = append(added, c.Peer)
		} else {
			removed = append(removed, c.Peer)
		}
	}
	l.peers = editSorted(l.peers, removed, added, vxlan.ComparePeers)
}

// editSorted returns a copy of a sorted list with items removed and added. An added item replaces the item that
// compares equal to it. If nothing changes, editSorted returns list itself. It modifies the slices removed and added.
func editSorted[T any](list, removed, added []*T, compare func(a, b *T) int) []*T {
	slices.SortFunc(added, compare)
	removed = slices.DeleteFunc(removed, func(item *T) bool {
		_, replaced := slices.BinarySearchFunc(added, item, compare)
		return replaced
	})
	added = slices.DeleteFunc(added, func(item *T) bool {
		i, found := slices.BinarySearchFunc(list, item, compare)
		return found && reflect.DeepEqual(list[i], item)
	})
	if len(removed)+len(added) == 0 {
		return list
	}
	out := make([]*T, 0, len(list)+len(added))
	for _, item := range added {
		i, found := slices.BinarySearchFunc(list, item, compare)
		out = append(append(out, list[:i]...), item)
		list = list[i:]
		if found {
			list = list[1:]
		}
	}
	out = append(out, list...)
	for _, item := range removed {
		if i, found := slices.BinarySearchFunc(out, item, compare); found {
			out = slices.Delete(out, i, i+1)
		}
	}
	if len(out) == 0 {
		return nil
	}
	return out
}
