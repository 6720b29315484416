// Package alloc assigns subnets and VXLAN identifiers to networks, virtual IPs and published ports to services, and IP
// addresses to tasks. The assignments are stored only in those objects. The store's indexes show what is free.
//
// Addresses are assigned round robin, so a freed address is reused as late as possible. An address is never reused
// while its release is pending, because the nodes must first remove their entries for its previous owner (see
// api.PendingRelease). A task that has ended has no address. The package never writes to the store or reads a clock.
//
// A service's static address is one of its virtual IPs. If the service has one replica, its tasks use that address in
// turn (see api.ServiceAddrs). The same applies to its address on a macvlan or ipvlan network.
package alloc

import (
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/control/store"
)

// The first and the last VXLAN identifier (24 bits, RFC 7348).
const (
	FirstVNI = 4096
	LastVNI  = 1<<24 - 2 // the next one is api.ProbeVNI
)

// Objects are the objects of a view with the changes that are planned but not committed yet.
type Objects interface {
	// Object returns the object with the key, nil if there is none.
	Object(k api.Key) api.Object
}

// Allocator knows which objects may need something, what it gave in this round, and what it gave last, which is where
// the search for the next one begins. It is not safe for concurrent use.
type Allocator struct {
	// view is the committed state. What it has is not free, whatever is planned.
	view    *store.View
	planned Objects
	given   given

	// lastSubnets are of IPv4 and IPv6.
	lastSubnets       [2]netip.Prefix
	lastVNI, lastPort uint32
	// pools provide the addresses of networks, by network id.
	pools map[string]*pools

	// todo holds the ids of the objects that may need something.
	todo map[api.Kind]map[string]bool
	// errors holds the reason why a network or service did not get what it needs.
	errors map[api.Key]error
}

// given is what the allocator gave in this round, so that the view does not have it yet.
type given struct {
	// prefixes are all that no new subnet may overlap, also those of the view; nil until somebody needs one.
	prefixes prefixes
	// networks holds those that got their subnets, and byVNI those that also got an identifier.
	networks  []*api.Network
	byVNI     map[uint32]*api.Network
	ports     map[api.PortKey]bool
	addresses map[address]bool
	// static contains the addresses that services ask for, and granted those that their tasks have received.
	static, granted map[address]bool
	// machines caches MachineAddrs.
	machines map[netip.Addr]string
}

// address is an address in a network.
type address struct {
	networkID string
	addr      netip.Addr
}

// newAllocator returns an allocator that has given nothing yet.
func newAllocator(v *store.View) *Allocator {
	a := &Allocator{
		lastVNI: FirstVNI - 1, pools: map[string]*pools{},
		todo:   map[api.Kind]map[string]bool{api.KindNetwork: {}, api.KindService: {}, api.KindTask: {}},
		errors: map[api.Key]error{},
	}
	a.Begin(v, v)
	return a
}

// Load returns an allocator that looks at every object of the view, and continues after what was assigned last.
func Load(v *store.View) *Allocator {
	a := newAllocator(v)
	networks := v.Networks()
	slices.SortStableFunc(networks, func(x, y *api.Network) int { return x.CreatedAt.Compare(y.CreatedAt) })
	for _, n := range networks {
		a.Changed(n, false)
		a.resumeNetwork(n)
	}
	for _, s := range v.Services() {
		a.Changed(s, false)
		for _, vip := range s.Endpoint.VirtualIPs {
			a.pools[vip.NetworkID].resume(vip.Addr.Addr(), s.CreatedAt)
		}
	}
	for _, t := range v.Tasks() {
		a.Changed(t, false)
		for i := range t.NetworksAttachments {
			for _, p := range t.NetworksAttachments[i].Addresses {
				a.pools[t.NetworksAttachments[i].Network.ID].resume(p.Addr(), t.CreatedAt)
			}
		}
	}
	for _, r := range store.All[*api.PendingRelease](v) {
		for _, h := range r.Addresses {
			a.pools[h.NetworkID].resume(h.Addr, r.CreatedAt)
		}
	}
	return a
}

// Begin starts a round of plans on the view, which must have what the rounds before it have given. planned has the
// changes that the round plans.
func (a *Allocator) Begin(v *store.View, planned Objects) {
	// What the last round gave is free again if a later plan of that round gave it up before the commit.
	for given := range a.given.addresses {
		a.pools[given.networkID].freed()
	}
	for static := range a.given.static {
		a.pools[static.networkID].freed()
	}
	a.view, a.planned, a.given = v, planned, given{}
}

// Changed tells the allocator that an object was changed or deleted, in a plan or by a commit.
func (a *Allocator) Changed(o api.Object, gone bool) {
	switch o := o.(type) {
	case *api.Network:
		a.todo[api.KindNetwork][o.ID] = true
		if gone {
			delete(a.pools, o.ID)
		}
	case *api.Service:
		a.todo[api.KindService][o.ID] = true
	case *api.Task:
		if !gone && (needsAddresses(o) || awaitsGrant(o)) {
			a.todo[api.KindTask][o.ID] = true
		}
		if gone || !o.Alive() {
			for i := range o.NetworksAttachments {
				a.pools[o.NetworksAttachments[i].Network.ID].freed()
			}
		}
	case *api.PendingRelease:
		for _, h := range o.Addresses {
			a.pools[h.NetworkID].freed()
		}
	}
}

// Errors returns the reasons why networks and services did not get what they need. Tasks have the reason in their
// status.
func (a *Allocator) Errors() map[api.Key]error { return a.errors }

// take returns the objects of type T that may need something, sorted by id, with those that did not get it before.
func take[T api.Object](a *Allocator) (objects []T) {
	var none T
	kind := none.ObjectKind()
	for k := range a.errors {
		if k.Kind == kind {
			a.todo[kind][k.ID] = true
		}
	}
	ids := make([]string, 0, len(a.todo[kind]))
	for id := range a.todo[kind] {
		ids = append(ids, id)
	}
	clear(a.todo[kind])
	slices.Sort(ids)
	for _, id := range ids {
		k := api.Key{Kind: kind, ID: id}
		delete(a.errors, k)
		if o, ok := a.planned.Object(k).(T); ok {
			objects = append(objects, o)
		}
	}
	return objects
}

// network returns the network that a spec refers to by id or name, nil if there is none.
func (a *Allocator) network(ref string) *api.Network {
	if n, ok := a.planned.Object(api.Key{Kind: api.KindNetwork, ID: ref}).(*api.Network); ok {
		return n
	}
	if n := a.view.NetworkByName(ref); n != nil {
		return a.network(n.ID)
	}
	return nil
}

// service returns the service with the id, nil if there is none.
func (a *Allocator) service(id string) *api.Service {
	s, _ := a.planned.Object(api.Key{Kind: api.KindService, ID: id}).(*api.Service)
	return s
}

// put sets a value in a map that may not exist yet.
func put[K comparable, V any](m *map[K]V, k K, v V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[k] = v
}
