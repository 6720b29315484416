package stackfile

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/cmd/netctl/apispec"
	"shoal/control/api"
	"shoal/control/api/labels"
)

// inStorageOrder returns the keys of the services in the order of their deployment. The managers keep services that are
// connected through volumes or paths on one node, but know only the services that exist. A new service therefore
// follows a service with which it shares storage, and such a group starts with a service that has constraints.
// Otherwise, services with static addresses come first, so that no other service receives their addresses, and then the
// order is alphabetical. ids contains the existing services by name.
func inStorageOrder(specs map[string]swarm.ServiceSpec, ids map[string]string) (order []string) {
	keys, storage := sorted(specs), map[string][]string{}
	apispec.SortBy(keys, func(key string) string {
		return fmt.Sprint(specs[key].Labels[labels.Address] == "", " ", key)
	})
	for key, spec := range specs {
		if ids[spec.Name] != "" || spec.Mode.Global != nil || spec.Mode.GlobalJob != nil {
			continue
		}
		for _, m := range api.LocalVolumeMounts(&spec.TaskTemplate) {
			storage[key] = append(storage[key], m.Source)
		}
		for _, p := range api.HostPaths(&spec.TaskTemplate) {
			storage[key] = append(storage[key], p.Path)
		}
	}
	constrained := func(key string) bool {
		p := specs[key].TaskTemplate.Placement
		return p != nil && len(p.Constraints) > 0
	}
	for _, key := range keys {
		if !slices.Contains(order, key) {
			group := connectedTo(key, keys, storage)
			order = append(order, connectedTo(group[max(slices.IndexFunc(group, constrained), 0)], keys, storage)...)
		}
	}
	return order
}

// connectedTo returns first and the services that are connected to it. Each shares storage with an earlier one.
func connectedTo(first string, keys []string, storage map[string][]string) []string {
	group := []string{first}
	for i := 0; i < len(group); i++ {
		for _, name := range storage[group[i]] {
			overlaps := func(other string) bool { return api.PathsOverlap(name, other) }
			for _, key := range keys {
				if slices.ContainsFunc(storage[key], overlaps) && !slices.Contains(group, key) {
					group = append(group, key)
				}
			}
		}
	}
	return group
}
