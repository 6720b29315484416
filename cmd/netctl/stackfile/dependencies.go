package stackfile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"shoal/internal/input"
)

// This file checks depends_on in place of compose-go, whose search for cycles takes exponential time.

// takeDependencies removes depends_on from the services of a model, and returns it by service.
func takeDependencies(model mapping) (map[string]types.DependsOnConfig, error) {
	all := map[string]types.DependsOnConfig{}
	for _, name := range sorted(model.at("services")) {
		m := model.at("services", name)
		if m["depends_on"] == nil {
			continue
		}
		var dependencies types.DependsOnConfig
		if err := loader.Transform(m["depends_on"], &dependencies); err != nil {
			return nil, fmt.Errorf("service %s: depends_on: %w", name, err)
		}
		m.take("depends_on")
		all[name] = dependencies
	}
	return all, nil
}

// addDependencies gives the active services their dependencies. It leaves out and reports each dependency that can
// never be met.
func (s *Stack) addDependencies(p *types.Project, all map[string]types.DependsOnConfig) {
	names := sorted(p.Services)
	for _, name := range names {
		service := p.Services[name]
		service.DependsOn = all[name]
		p.Services[name] = service
		for _, other := range sorted(service.DependsOn) {
			if _, active := p.Services[other]; active {
				continue
			}
			if _, disabled := p.DisabledServices[other]; !disabled {
				s.cannotDepend(name, other, "the stack has no such service"+s.suggest(other, names))
			} else if service.DependsOn[other].Required {
				s.cannotDepend(name, other, "the profile of this dependency is not active: add --profile, or set "+
					"required: false")
			}
			delete(service.DependsOn, other)
		}
	}
	done := map[string]bool{}
	for _, name := range names {
		s.breakCycles(p, []string{name}, done)
	}
}

// suggestionsMax bounds the suggestions for one stack, because each compares a word with all services.
const suggestionsMax = 20

func (s *Stack) suggest(word string, names []string) string {
	if len(s.impossible) >= suggestionsMax {
		return ""
	}
	return input.Suggest(word, names)
}

func (s *Stack) cannotDepend(name, other, reason string) {
	s.impossible = append(s.impossible, fmt.Sprintf("service %s: depends_on: %s: %s", name, other, reason))
}

// breakCycles searches depth first from the last service of a path. In done, a service is false while it is on the
// path, and true afterwards.
func (s *Stack) breakCycles(p *types.Project, path []string, done map[string]bool) {
	name := path[len(path)-1]
	if done[name] {
		return
	}
	done[name] = false
	for _, other := range sorted(p.Services[name].DependsOn) {
		if finished, seen := done[other]; !seen || finished {
			s.breakCycles(p, append(path, other), done)
			continue
		}
		const shown = 5
		cycle := path[slices.Index(path, other):]
		text := strings.Join(cycle[:min(len(cycle), shown)], " -> ")
		if len(cycle) > shown {
			text += " -> …"
		}
		s.cannotDepend(name, other, "dependency cycle "+text+" -> "+other+": remove one dependency")
		delete(p.Services[name].DependsOn, other)
	}
	done[name] = true
}
