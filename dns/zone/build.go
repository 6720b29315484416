package zone

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// index holds the names of one network, in lower case, without the final dot and without the network's own name as
// suffix.
type index struct {
	id, name, suffix string                            // suffix is the name in canonical form
	services         table[string, struct{}, *Service] // by their exact names
	built            int                               // number of services when the tables were built
	duplicates       bool                              // whether several services have the same name
	names            table[string, []netip.Addr, Answer]
	reverse          table[netip.Addr, string, string]
	srv              table[string, []Target, []Target]
	// groups has, by service, the names that stand for more addresses if a task of that service asks.
	groups map[string]group
}

// group are the tasks of a service that are starting, and the names by which the others find them.
type group struct {
	names    []string
	starting []netip.Addr
}

// Answer holds the addresses of a name, those of IPv4 first.
type Answer struct {
	addrs []netip.Addr
	numV4 int
}

// answer sorts addresses by family and drops invalid and duplicate ones.
func answer(addrs []netip.Addr) Answer {
	var a Answer
	for _, four := range []bool{true, false} {
		for _, addr := range addrs {
			if addr = addr.Unmap(); addr.IsValid() && addr.Is4() == four && !slices.Contains(a.addrs, addr) {
				a.addrs = append(a.addrs, addr)
			}
		}
		if four {
			a.numV4 = len(a.addrs)
		}
	}
	return a
}

// V4 returns the IPv4 addresses. Callers must not modify the results of V4, V6 and All.
func (a Answer) V4() []netip.Addr { return a.addrs[:a.numV4] }

// V6 returns the IPv6 addresses.
func (a Answer) V6() []netip.Addr { return a.addrs[a.numV4:] }

// All returns the addresses of both families.
func (a Answer) All() []netip.Addr { return a.addrs }

// The ranks of claims to a name. If several objects have the same name, a service or an alias wins over a task's own
// names, and those win over host names. Services and aliases with the same name answer together, and so do tasks with
// the same host name. A host name stands for the tasks that are not draining; only if there are none, it stands for the
// draining ones.
const (
	byService rank = iota // the first one counts
	byAlias
	byTask // the first one counts
	byHost
	byDrainingHost
)

// combineNames returns the answer to a name.
func combineNames(list []claim[[]netip.Addr]) Answer {
	best := list[0].rank
	for _, c := range list {
		best = min(best, c.rank)
	}
	var addrs []netip.Addr
	first := true
	for _, c := range list {
		alone := c.rank == byService || c.rank == byTask
		if c.rank == best && (first || !alone) {
			addrs, first = append(slices.Clip(addrs), c.value...), false
		}
	}
	for _, c := range list {
		if best == byService && c.rank == byAlias {
			addrs = append(slices.Clip(addrs), c.value...)
		}
	}
	return answer(addrs)
}

// The ranks of claims to an address. The last one of the highest rank counts.
const (
	ofVirtualIP rank = iota
	ofTask
)

func combineReverse(list []claim[string]) string {
	best := list[0]
	for _, c := range list {
		if c.rank >= best.rank {
			best = c
		}
	}
	return best.value
}

func combineTargets(list []claim[[]Target]) (out []Target) {
	if len(list) == 1 {
		return list[0].value
	}
	for _, c := range list {
		out = append(out, c.value...)
	}
	return out
}

func lastService(list []claim[struct{}]) *Service { return list[len(list)-1].by }

// claimed collects the claims of services.
type claimed struct {
	network  string
	services claims[string, struct{}]
	names    claims[string, []netip.Addr]
	reverse  claims[netip.Addr, string]
	srv      claims[string, []Target]
}

func claimsOf(services []*Service, network string) claimed {
	c := claimed{network, claims[string, struct{}]{},
		claims[string, []netip.Addr]{}, claims[netip.Addr, string]{}, claims[string, []Target]{}}
	for _, s := range services {
		c.services.add(s.Name, s, byService, struct{}{})
		c.service(s)
		c.aliases(s)
		c.tasks(s)
		c.ports(s)
	}
	return c
}

// build indexes a network. Its services are sorted by name.
func build(n Network) *index {
	c := claimsOf(n.Services, n.Name)
	x := &index{
		id: n.ID, name: n.Name, suffix: canonical(n.Name), built: len(n.Services),
		services: newTable(c.services, partOfName[string], lastService),
		groups:   map[string]group{},
		names:    newTable(c.names, partOfName[string], combineNames),
		reverse:  newTable(c.reverse, partOfAddr, combineReverse),
		srv:      newTable(c.srv, partOfName[string], combineTargets),
	}
	x.duplicates = x.services.size < len(n.Services)
	for _, s := range n.Services {
		x.group(s)
	}
	return x
}

// changedMax is the number of changed services above which it is better to index the network again.
const changedMax = 64

// with returns the index after services were set and removed by their names. ok is false if it must be built anew.
func (x *index) with(set []*Service, remove []string) (next *index, ok bool) {
	if len(set)+len(remove) > changedMax || x.duplicates {
		return nil, false
	}
	changed := *x
	changed.groups = maps.Clone(x.groups)
	gone, now := map[*Service]bool{}, byName(set)
	for _, name := range append(slices.Collect(maps.Keys(now)), remove...) {
		if s, found := x.services.get(name); found {
			gone[s] = true
		}
		delete(changed.groups, name)
	}
	for _, s := range now {
		changed.group(s)
	}
	if x.services.size-len(gone)+len(now) > 2*x.built+changedMax { // the parts of the tables would be too large
		return nil, false
	}
	old := claimsOf(slices.Collect(maps.Keys(gone)), x.name)
	added := claimsOf(slices.Collect(maps.Values(now)), x.name)
	changed.services = x.services.with(gone, old.services, added.services)
	changed.names = x.names.with(gone, old.names, added.names)
	changed.reverse = x.reverse.with(gone, old.reverse, added.reverse)
	changed.srv = x.srv.with(gone, old.srv, added.srv)
	return &changed, true
}

// sortedServices returns the services in the order of their names.
func (x *index) sortedServices() (out []*Service) {
	x.services.all(func(_ string, s *Service) { out = append(out, s) })
	slices.SortFunc(out, compareServices)
	return out
}

func (c claimed) service(s *Service) {
	c.name(s, byService, s.Name, serviceAddrs(s, s.Name))
	c.name(s, byService, "tasks."+s.Name, taskAddrs(s))
	for _, vip := range s.VirtualIPs {
		c.reverse.add(vip.Unmap(), s, ofVirtualIP, s.Name+"."+c.network)
	}
}

// name claims a name, unless it is empty.
func (c claimed) name(s *Service, r rank, name string, addrs []netip.Addr) {
	if name = canonical(name); name != "" {
		c.names.add(name, s, r, addrs)
	}
}

// aliases claims the aliases of a service.
func (c claimed) aliases(s *Service) {
	own := map[string]bool{canonical(s.Name): true, canonical("tasks." + s.Name): true}
	for _, a := range s.Aliases {
		if a = canonical(a); !own[a] {
			c.name(s, byAlias, a, serviceAddrs(s, a))
			c.name(s, byAlias, "tasks."+a, taskAddrs(s))
		}
	}
}

func (c claimed) tasks(s *Service) {
	for _, t := range s.Tasks {
		c.name(s, byTask, t.FullName, t.Addrs)
		c.name(s, byTask, t.Name, t.Addrs)
		if len(t.ContainerID) >= shortID {
			c.name(s, byTask, t.ContainerID[:shortID], t.Addrs)
		}
		host := byHost
		if t.Draining {
			host = byDrainingHost
		}
		c.name(s, host, t.Hostname, t.Addrs)
		for _, a := range t.Addrs {
			c.reverse.add(a.Unmap(), s, ofTask, t.FullName+"."+c.network)
		}
	}
}

// group lets the tasks of a service find each other from the start, because the members of a cluster may have to meet
// before any of them is healthy. While a dnsrr service has no ready task, its own tasks also find the starting tasks by
// the service's name, so that a health check can call that name.
func (x *index) group(s *Service) {
	starting := addrsOf(s, func(t Task) bool { return t.Starting })
	if len(starting) == 0 {
		return
	}
	g := group{starting: starting}
	unreachable := len(s.VirtualIPs) == 0 && !slices.ContainsFunc(s.Tasks, isReady)
	for _, name := range append([]string{s.Name}, s.Aliases...) {
		g.names = append(g.names, canonical("tasks."+name))
		if unreachable {
			g.names = append(g.names, canonical(name))
		}
	}
	x.groups[s.Name] = g
}

// find returns the addresses of a canonical name for a task of the service.
func (x *index) find(service string, name []byte) (a Answer, found bool) {
	e, found := (*x.names.at(partOfName(name)))[string(name)]
	if len(x.groups) == 0 {
		return e.value, found
	}
	g := x.groups[service]
	for _, own := range g.names {
		if own == string(name) {
			return answer(slices.Concat(e.value.addrs, g.starting)), true
		}
	}
	return e.value, found
}

const shortID = 12 // hex digits of a container's short id

// serviceAddrs returns the addresses of a service's name or alias: its virtual IPs, or without any, its ready tasks. If
// there are none, the name still stands for starting tasks that have it as their host name.
func serviceAddrs(s *Service, name string) []netip.Addr {
	if len(s.VirtualIPs) > 0 {
		return s.VirtualIPs
	}
	if ready := addrsOf(s, isReady); len(ready) > 0 {
		return ready
	}
	return addrsOf(s, func(t Task) bool { return t.Starting && canonical(t.Hostname) == canonical(name) })
}

// taskAddrs returns the addresses of a service's ready tasks or, if there are none, of those that are starting.
func taskAddrs(s *Service) []netip.Addr {
	if ready := addrsOf(s, isReady); len(ready) > 0 {
		return ready
	}
	return addrsOf(s, func(t Task) bool { return t.Starting })
}

func isReady(t Task) bool { return !t.Draining }

func addrsOf(s *Service, has func(Task) bool) (out []netip.Addr) {
	for _, t := range s.Tasks {
		if has(t) {
			out = append(out, t.Addrs...)
		}
	}
	return out
}

func canonical(name string) string {
	return strings.ToLower(strings.TrimSuffix(name, "."))
}
