package adopt

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/swarm"
)

// ServiceChoice says which services are to move, and how.
type ServiceChoice struct {
	// Names move together. Without any, all services move, and those together that share a network.
	Names []string
	// StopFirst keeps also services without data from running in both swarms at once.
	StopFirst bool
}

// Migration is what a move of services does: from dockerd's swarm to Shoal's, or back.
type Migration struct {
	from, to *Swarm
	choice   ServiceChoice
	services []*serviceMove
	// The other swarm lacks these, by name.
	networks map[string]network.CreateOptions
	secrets  map[string]swarm.Secret
	configs  map[string]swarm.Config
	// nodes are the ready nodes of the other swarm, as they will be.
	nodes []swarm.Node
	// machines says what holds for all services, and rest what becomes of objects that none of them has.
	machines, rest report
}

// DecideMigration plans a move of services. It returns an error if a name is no service's. Services that cannot move
// are in the plan, with the reasons.
func DecideMigration(from, to *Swarm, choice ServiceChoice) (*Migration, error) {
	p := &Migration{from: from, to: to, choice: choice, nodes: to.readyNodes(),
		networks: map[string]network.CreateOptions{}, secrets: map[string]swarm.Secret{},
		configs: map[string]swarm.Config{}}
	old := p.dockerd()
	for _, name := range choice.Names {
		if old.service(name) == nil {
			return nil, fmt.Errorf("dockerd has no service %q: docker -H unix://%s service ls lists them", name,
				old.Socket)
		}
	}
	if to.IsShoal() {
		p.planMachines()
	}
	for _, s := range old.Services {
		name := s.Spec.Name
		if name == senderName || len(choice.Names) > 0 && !slices.Contains(choice.Names, name) {
			continue
		}
		m := &serviceMove{name: name}
		if to.IsShoal() {
			p.forth(m, s)
		} else {
			p.back(m, s)
		}
		p.services = append(p.services, m)
	}
	if to.IsShoal() && len(choice.Names) == 0 {
		p.planUnused()
	}
	return p, nil
}

func (p *Migration) dockerd() *Swarm {
	if p.from.IsShoal() {
		return p.to
	}
	return p.from
}

func (p *Migration) shoal() *Swarm {
	if p.to.IsShoal() {
		return p.to
	}
	return p.from
}

// Check lets Shoal judge each definition, without the objects that it does not have yet. refusal returns Shoal's
// reason against one, "" if there is none. Such a service stays.
func (p *Migration) Check(refusal func(swarm.ServiceSpec) (string, error)) error {
	if !p.to.IsShoal() {
		return nil
	}
	for _, m := range p.moves() {
		spec, c := m.spec, *m.spec.TaskTemplate.ContainerSpec
		c.Secrets, c.Configs, spec.TaskTemplate.ContainerSpec = nil, nil, &c
		spec.TaskTemplate.Networks = slices.DeleteFunc(slices.Clone(spec.TaskTemplate.Networks),
			func(a swarm.NetworkAttachmentConfig) bool { return p.to.network(a.Target) == nil })
		why, err := refusal(spec)
		if err != nil {
			return fmt.Errorf("let Shoal check service %s: %w", m.name, err)
		}
		if why != "" {
			m.say(refused, "%s", why)
		}
	}
	return nil
}

func (p *Migration) moves() []*serviceMove {
	return slices.DeleteFunc(slices.Clone(p.services), func(m *serviceMove) bool { return m.there || m.stays() })
}

// Staying returns the names of the chosen services that cannot move.
func (p *Migration) Staying() (names []string) {
	for _, m := range p.services {
		if m.stays() {
			names = append(names, m.name)
		}
	}
	return names
}

// groups returns the services that move together.
func (p *Migration) groups() (groups [][]*serviceMove) {
	for left := p.moves(); len(left) > 0; {
		group := []*serviceMove{left[0]}
		left = left[1:]
		for i := 0; i < len(group); i++ {
			left = slices.DeleteFunc(left, func(o *serviceMove) bool {
				shared := func(n string) bool { return slices.Contains(group[i].networks, n) }
				joins := len(p.choice.Names) > 0 || slices.ContainsFunc(o.networks, shared)
				if joins {
					group = append(group, o)
				}
				return joins
			})
		}
		groups = append(groups, group)
	}
	return groups
}

// neighbours says with whom a service shares its networks, and which of those it will no longer find by name.
func (p *Migration) neighbours(m *serviceMove, moving map[string]bool) (r report) {
	for _, name := range m.networks {
		var with, apart []string
		for _, o := range p.from.Services {
			switch other := o.Spec.Name; {
			case other == m.name || isParked(&o) || !slices.Contains(p.from.sharedNetworks(o.Spec), name):
			case moving[other]:
				with = append(with, other)
			default:
				apart = append(apart, other)
			}
		}
		if len(with) > 0 {
			r.say(same, "it shares network %s with %s: they move together", name, strings.Join(with, ", "))
		}
		if len(apart) > 0 {
			r.say(differs, "it shares network %s with %s on %s: they will reach each other by published ports only, "+
				"so move them together", name, strings.Join(apart, ", "), p.from.Name)
		}
	}
	return r
}

// Print writes the plan for people.
func (p *Migration) Print(w io.Writer) error {
	var b strings.Builder
	if len(p.machines) > 0 {
		b.WriteString("nodes\n")
		p.machines.write(&b, same, differs, refused)
	}
	moving := map[string]bool{}
	for _, m := range p.moves() {
		moving[m.name] = true
	}
	for _, m := range p.services {
		switch name := printable(m.name); {
		case m.there:
			fmt.Fprintf(&b, "%s is with %s already\n", name, p.to.Name)
		case m.stays():
			fmt.Fprintf(&b, "%s stays with %s\n", name, p.from.Name)
			m.write(&b, refused)
		default:
			fmt.Fprintf(&b, "%s moves to %s\n", name, p.to.Name)
			slices.Concat(m.report, p.neighbours(m, moving)).write(&b, same, better, differs, privilege)
		}
	}
	if len(p.services) == 0 {
		b.WriteString("dockerd has no service\n")
	}
	if len(p.rest) > 0 {
		b.WriteString("without a service that moves\n")
		p.rest.write(&b, same, differs, refused)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
