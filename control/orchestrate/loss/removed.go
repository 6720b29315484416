package loss

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// RecordRemoval returns the operations that store the mounts of a removed service in the bindings of its data. A
// removal and a new creation can then be judged like an update, for as long as the data exists.
func RecordRemoval(v ClaimView, s *api.Service) (ops []api.Op) {
	if !Enforced(v) {
		return nil
	}
	removed := api.RemovedService{Name: s.Spec.Name, Stack: s.Ref().Stack, Replicas: s.Replicas(),
		Mounts: mountPoints(&s.Spec)}
	for i, m := range removed.Mounts {
		removed.Mounts[i].ReadOnly = !storageAt(s, m.Target).everWritable()
	}
	for _, b := range v.BindingsByService(s.Spec.Name) {
		next := *b
		next.Removed = slices.DeleteFunc(slices.Clone(b.Removed), func(r api.RemovedService) bool {
			return r.Name == removed.Name
		})
		if len(ops) < recordedMax { // one copy is enough to find it, and a service can have thousands of bindings
			next.Removed = append(next.Removed[max(len(next.Removed)-recordedMax, 0):], removed)
		} else if len(next.Removed) == len(b.Removed) {
			continue
		}
		ops = append(ops, api.Update(&next))
	}
	return ops
}

// Removed returns the mounts of the last removed service with a name, in the form of a service, or nil.
func Removed(v ClaimView, name string) *api.Service {
	for _, b := range v.BindingsByService(name) {
		if i := slices.IndexFunc(b.Removed, func(r api.RemovedService) bool { return r.Name == name }); i >= 0 {
			return asService(b.Removed[i])
		}
	}
	return nil
}

// removedFromStack returns the removed services of a stack that have left data, sorted by name.
func removedFromStack(v ClaimView, stack string) (services []*api.Service) {
	for _, n := range v.Nodes() {
		for _, b := range v.BindingsByNode(n.ID) {
			for _, r := range b.Removed {
				if r.Stack == stack && v.ServiceByName(r.Name) == nil {
					services = append(services, asService(r))
				}
			}
		}
	}
	slices.SortFunc(services, func(a, b *api.Service) int { return cmp.Compare(a.ID, b.ID) })
	return slices.CompactFunc(services, func(a, b *api.Service) bool { return a.ID == b.ID })
}

func asService(r api.RemovedService) *api.Service {
	s := &api.Service{}
	s.ID, s.Spec.Name, s.Spec.Labels = "removed "+r.Name, r.Name, map[string]string{api.LabelStack: r.Stack}
	s.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &r.Replicas}
	s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: r.Mounts}
	return s
}

// leftBehind returns the risks for the data that a removed service has used, and next does not. removed may be nil.
func leftBehind(v View, removed, next *api.Service, most Action) []Risk {
	if removed == nil {
		return nil
	}
	risks := detached(v, removed, next)
	for i := range risks {
		risks[i].IfEmpty = Ignore
		risks[i].Limit(most)
	}
	return risks
}

// ofRemoval returns a warning for the data of a pruned service, which may have been renamed in an earlier deployment.
func ofRemoval(v View, old *api.Service, deployed []*api.Service) (risks []Risk) {
	for _, target := range targets(old) {
		at := storageAt(old, target)
		l := api.Loss{Kind: api.LossDetached, Name: at.volume(1), Subpath: at.subpath, Message: fmt.Sprintf(
			"service %s is removed, and no service in the files mounts its data in %s", old.Spec.Name,
			describe(at.location(1)))}
		if at.writable() && !slices.ContainsFunc(deployed, func(s *api.Service) bool { return sees(s, l) }) {
			risks = append(risks, Risk{Loss: l, Service: old.Spec.Name, Probes: at.probes(v), IfWritten: Warn,
				IfUnknown: Warn})
		}
	}
	return risks
}
