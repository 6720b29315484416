package template

import (
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// LocalVolumes returns the sorted names of the local volumes that a slot of the service mounts with the task spec. It
// omits volumes whose name differs from task to task.
func LocalVolumes(s *swarm.ServiceSpec, spec *swarm.TaskSpec, slot int) (names []string) {
	for _, m := range api.LocalVolumeMounts(spec) {
		if name := VolumeName(s, m.Source, slot); name != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// VolumeNameOn evaluates the source of a mount for a task on a node. It returns "" if the template is invalid.
func VolumeNameOn(n *api.Node, s *api.Service, t *api.Task, source string) string {
	slot := strconv.Itoa(t.Slot)
	name, err := Values{
		Service: Service{ID: s.ID, Name: s.Spec.Name, Labels: s.Spec.Labels},
		Node:    Node{ID: n.ID, Hostname: n.Description.Hostname, Platform: n.Description.Platform},
		Task:    Task{ID: t.ID, Name: s.Spec.Name + "." + slot + "." + t.ID, Slot: slot},
	}.Expand(source)
	if err != nil {
		return ""
	}
	return name
}

// VolumeName evaluates the source of a mount for a slot. It returns "" if the template is invalid, or if the result
// depends on the node or on an ID.
func VolumeName(s *swarm.ServiceSpec, source string, slot int) string {
	if !strings.Contains(source, "{{") {
		return source
	}
	var names [2]string
	for i, other := range []string{strings.Repeat("a", idLength), strings.Repeat("b", idLength)} {
		number := strconv.Itoa(slot)
		name, err := Values{
			Service: Service{ID: other, Name: s.Name, Labels: s.Labels},
			Node:    Node{ID: other, Hostname: other, Platform: swarm.Platform{OS: "linux", Architecture: other}},
			Task:    Task{ID: other, Name: s.Name + "." + number + "." + other, Slot: number},
		}.Expand(source)
		if err != nil {
			return ""
		}
		names[i] = name
	}
	if names[0] != names[1] {
		return ""
	}
	return names[0]
}
