package zone

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
)

// Change describes what changed on one network.
type Change struct {
	// ID is the network's id, Name its current name.
	ID, Name string
	// NetworkRemoved means that the node has left the network. All fields but ID are then ignored.
	NetworkRemoved bool `json:"Gone,omitempty"`
	// ReplaceAll means that Set has all services of the network, which replace any earlier ones.
	ReplaceAll bool `json:"Whole,omitempty"`
	// Set has the new and the changed services, Remove the names of the removed ones.
	Set    []*Service `json:",omitempty"`
	Remove []string   `json:",omitempty"`
}

// Diff returns the changes from old to now. It matches networks by id, and services of a network by name.
// Services with the same name must be adjacent, and the last of them counts. If the services of now are sorted by name,
// Build(old).With(Diff(old, now)) answers like Build(now).
func Diff(old, now Model) []Change {
	before, after := networks(old), networks(now)
	var out []Change
	for _, id := range slices.Sorted(maps.Keys(after)) {
		n := after[id]
		b, known := before[id]
		c := Change{ID: id, Name: n.Name, ReplaceAll: !known}
		c.Set, c.Remove = diffServices(b.Services, n.Services)
		if !known || b.Name != n.Name || len(c.Set)+len(c.Remove) > 0 {
			out = append(out, c)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if _, still := after[id]; !still {
			out = append(out, Change{ID: id, NetworkRemoved: true})
		}
	}
	return out
}

func networks(m Model) map[string]Network {
	out := make(map[string]Network, len(m.Networks))
	for _, n := range m.Networks {
		out[n.ID] = n
	}
	return out
}

func byName(services []*Service) map[string]*Service {
	out := make(map[string]*Service, len(services))
	for _, s := range services {
		if s != nil { // a message may have one
			out[s.Name] = s
		}
	}
	return out
}

func diffServices(old, now []*Service) (set []*Service, remove []string) {
	if len(old) == len(now) {
		old, now = differing(old, now)
	}
	before, after := byName(old), byName(now)
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if b, known := before[name]; !known || b != after[name] && !reflect.DeepEqual(b, after[name]) {
			set = append(set, after[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if _, still := after[name]; !still {
			remove = append(remove, name)
		}
	}
	return set, remove
}

// differing leaves out the services at which both lists, of equal length, have the same pointer. It returns the whole
// lists if others have the same names: then the last one counts.
func differing(old, now []*Service) (a, b []*Service) {
	for i, s := range now {
		if old[i] == s {
			continue
		}
		if old[i] == nil || s == nil || old[i].Name != s.Name || !isOnly(now, i) {
			return old, now
		}
		a, b = append(a, old[i]), append(b, s)
	}
	return a, b
}

// isOnly reports whether no neighbor of a service has its name. Reading the names of all services would take longer
// than the rest of a change.
func isOnly(list []*Service, i int) bool {
	s, neighbors := list[i], list[max(i-1, 0):min(i+2, len(list))]
	return !slices.ContainsFunc(neighbors, func(o *Service) bool { return o != s && o != nil && o.Name == s.Name })
}

// With returns the zone after the changes. It shares with the old one what did not change, and costs little if few
// services did.
func (z *Zone) With(changes []Change) *Zone {
	next := &Zone{networks: maps.Clone(z.networks), names: z.names}
	for _, c := range merge(changes) {
		if c.NetworkRemoved {
			next.drop(c.ID)
			continue
		}
		x := next.networks[c.ID]
		if x == nil || c.ReplaceAll {
			x = build(Network{})
		}
		if changed, ok := x.with(c.Set, c.Remove); ok && c.ID == x.id && c.Name == x.name {
			next.put(changed)
			continue
		}
		services := byName(x.sortedServices())
		for _, name := range c.Remove {
			delete(services, name)
		}
		maps.Copy(services, byName(c.Set))
		next.put(build(Network{ID: c.ID, Name: c.Name,
			Services: slices.SortedFunc(maps.Values(services), compareServices)}))
	}
	return next
}

// merge makes one change of those that are for the same network. Large changes come in parts.
func merge(changes []Change) (out []Change) {
	for _, c := range changes {
		i := slices.IndexFunc(out, func(o Change) bool { return o.ID == c.ID })
		if i < 0 {
			out = append(out, c)
			continue
		}
		if o := &out[i]; !c.ReplaceAll && !c.NetworkRemoved && !o.NetworkRemoved {
			removed := func(s *Service) bool { return s != nil && slices.Contains(c.Remove, s.Name) }
			if len(c.Remove) > 0 {
				o.Set = slices.DeleteFunc(slices.Clone(o.Set), removed)
			}
			o.Set, o.Remove = append(slices.Clip(o.Set), c.Set...), append(slices.Clip(o.Remove), c.Remove...)
			o.Name = c.Name
			continue
		}
		c.ReplaceAll = c.ReplaceAll || out[i].NetworkRemoved
		out[i] = c
	}
	return out
}

func compareServices(a, b *Service) int { return cmp.Compare(a.Name, b.Name) }

// Model returns the model of the zone, sorted by the networks' ids and the services' names.
func (z *Zone) Model() Model {
	var m Model
	for _, id := range slices.Sorted(maps.Keys(z.networks)) {
		x := z.networks[id]
		m.Networks = append(m.Networks, Network{ID: id, Name: x.name, Services: x.sortedServices()})
	}
	return m
}
