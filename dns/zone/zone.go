package zone

import (
	"net/netip"
	"slices"
	"strings"
)

// Zone answers for every network of a model. It is immutable and safe for concurrent use.
type Zone struct {
	networks map[string]*index
	names    int
}

// Target is one SRV answer: a name of this zone, its port and its addresses.
type Target struct {
	Name  string
	Port  uint16
	Addrs []netip.Addr
}

// Build indexes a model.
func Build(m Model) *Zone {
	z := &Zone{networks: make(map[string]*index, len(m.Networks))}
	for _, n := range m.Networks {
		if !slices.IsSortedFunc(n.Services, compareServices) { // the first service with a name keeps it, as in With
			n.Services = slices.SortedFunc(slices.Values(n.Services), compareServices)
		}
		z.put(build(n))
	}
	return z
}

func (z *Zone) put(x *index) {
	z.drop(x.id)
	z.networks[x.id] = x
	z.names += x.names.size
}

func (z *Zone) drop(id string) {
	if old := z.networks[id]; old != nil {
		z.names -= old.names.size
		delete(z.networks, id)
	}
}

// Size returns the number of names, without those that have a network's name as suffix.
func (z *Zone) Size() int { return z.names }

// Find returns the addresses of a name for a client. The name must be canonical: in lower case and without the final
// dot.
//
// Find first looks up the whole name. It then splits it into NAME.NETWORK, with the shortest network name first,
// because both parts may have dots. The first network that has the name answers alone. found is true even if the name
// has no address at the moment.
func (z *Zone) Find(c Client, name []byte) (a Answer, found bool) {
	for _, id := range c.Networks {
		if x := z.networks[id]; x != nil {
			if a, found = x.find(c.Service, name); found {
				return a, true
			}
		}
	}
	for dot := len(name) - 1; dot > 0; dot-- {
		if name[dot] != '.' {
			continue
		}
		for _, id := range c.Networks {
			if x := z.networks[id]; x != nil && x.suffix == string(name[dot+1:]) {
				if a, found = x.find(c.Service, name[:dot]); found {
					return a, true
				}
			}
		}
	}
	return Answer{}, false
}

// Addrs returns the addresses of a name for a client on the given networks that belongs to no service. The name need
// not be canonical.
func (z *Zone) Addrs(networks []string, name string) (addrs []netip.Addr, known bool) {
	return z.AddrsFor(Client{Networks: networks}, name)
}

// AddrsFor returns the addresses of a name as Find does. The name need not be canonical.
func (z *Zone) AddrsFor(c Client, name string) (addrs []netip.Addr, known bool) {
	a, known := z.Find(c, []byte(canonical(name)))
	return a.addrs, known
}

// Name returns the name of an address on the first network that has it.
func (z *Zone) Name(networks []string, addr netip.Addr) (name string, known bool) {
	for _, id := range networks {
		if x := z.networks[id]; x != nil {
			if name, known = x.reverse.get(addr.Unmap()); known {
				return name, true
			}
		}
	}
	return "", false
}

// Targets returns the SRV answers of a name. Like Find, it tries the whole name first and then NAME.NETWORK.
func (z *Zone) Targets(networks []string, name string) (targets []Target, known bool) {
	name = canonical(name)
	if !strings.HasPrefix(name, "_") {
		return nil, false
	}
	for _, id := range networks {
		if x := z.networks[id]; x != nil {
			if targets, known = x.srv.get(name); known {
				return targets, true
			}
		}
	}
	for _, id := range networks {
		if x := z.networks[id]; x != nil {
			bare, inZone := strings.CutSuffix(name, "."+x.suffix)
			if targets, known = x.srv.get(bare); inZone && known {
				return targets, true
			}
		}
	}
	return nil, false
}

// Names returns every name of a network with its addresses, for display. SRV names have the addresses of their
// targets.
func (z *Zone) Names(network string) map[string][]netip.Addr {
	x := z.networks[network]
	if x == nil {
		return nil
	}
	out := map[string][]netip.Addr{}
	x.names.all(func(name string, a Answer) { out[name] = a.addrs })
	x.srv.all(func(name string, targets []Target) {
		for _, t := range targets {
			out[name] = append(out[name], t.Addrs...)
		}
	})
	return out
}
