package remote

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/store"
	"shoal/node/plan"
	"shoal/node/runtime"
)

// locate returns the task whose container a user means: by the container's id or name, or by the task's id or name,
// such as web.3. The beginning of an id is enough if it is the only one. For a global service the name ends with the
// node's id or host name. Of the tasks of one name the one that runs counts, or else the newest.
//
// Nodes choose the ids and names of standalone containers, and their own host names. No node must get requests by
// that which are meant for another one: a service's task comes first, and what two nodes claim is refused. So this is
// stricter than engineapi.Find, which knows the containers of its own node, and than netview, which only explains.
func locate(v *store.View, ref string) (*api.Task, error) {
	ref = strings.TrimPrefix(ref, "/")
	var exact, named, begin []*api.Task
	for _, t := range v.Tasks() {
		id, service := containerID(t), !t.Standalone()
		switch {
		case id == "" || ref == "":
		case service && (id == ref || t.ID == ref || plan.TaskName(t)+"."+t.ID == ref):
			return t, nil
		case id == ref:
			exact = append(exact, t)
		case isNamed(v, t, ref):
			named = append(named, t)
		case strings.HasPrefix(id, ref) || service && strings.HasPrefix(t.ID, ref):
			begin = append(begin, t)
		}
	}
	switch {
	case len(exact) > 0:
		return preferred(v, ref, exact)
	case len(named) > 0:
		return preferred(v, ref, named)
	case v.ServiceByName(ref) != nil:
		// IDs are random, so a short service name such as db can also be the prefix of an unrelated task's ID.
		return nil, notFound(v, ref)
	}
	t, err := api.Pick("container", ref, nil, nil, begin)
	if api.KindOf(err) == api.NotFound {
		err = notFound(v, ref)
	}
	return t, err
}

// Locate returns the task whose container a user means, and the id of that container.
func Locate(v *store.View, ref string) (t *api.Task, container string, err error) {
	if t, err = locate(v, ref); err != nil {
		return nil, "", err
	}
	return t, containerID(t), nil
}

// notFound returns the error for a name that no container has. If a service has it, the error names one of its tasks.
func notFound(v *store.View, ref string) error {
	if s := v.ServiceByName(ref); s != nil {
		tasks := slices.DeleteFunc(v.TasksByService(s.ID), func(t *api.Task) bool { return !runs(t) })
		if len(tasks) > 0 {
			return runtime.ServiceIsNoContainer(ref, plan.TaskName(slices.MinFunc(tasks, bySlot)))
		}
	}
	return runtime.NoSuchContainer(ref)
}

func bySlot(a, b *api.Task) int {
	return cmp.Or(cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.NodeID, b.NodeID))
}

// idPattern is the form of the ids of containers.
var idPattern = regexp.MustCompile(`^[0-9a-f]{64}$`)

// containerID returns the id of the task's container, "" if the task never had one. That of a service's task follows
// from the task's id, whatever the node reports.
func containerID(t *api.Task) string {
	attached := t.Spec.NetworkAttachmentSpec
	switch {
	case t.Standalone() && attached != nil && idPattern.MatchString(attached.ContainerID):
		return attached.ContainerID
	case !t.Standalone() && t.Status.ContainerStatus != nil:
		return api.ContainerID(t.ID)
	}
	return ""
}

func isNamed(v *store.View, t *api.Task, ref string) bool {
	if plan.TaskName(t) == ref {
		return true
	}
	host, service := strings.CutPrefix(ref, t.ServiceName+".")
	if !service || t.Slot != 0 || t.Standalone() {
		return false
	}
	n := v.Node(t.NodeID)
	return n != nil && n.Description.Hostname == host
}

// preferred returns the task that a name stands for. Several nodes may have a container of that name outside services,
// or have the same host name.
func preferred(v *store.View, ref string, tasks []*api.Task) (*api.Task, error) {
	first := slices.MinFunc(tasks, compare)
	for _, t := range tasks {
		same := t.Standalone() == first.Standalone() && (t.Standalone() || t.Slot == 0 && runs(t) == runs(first))
		if t.NodeID != first.NodeID && same {
			return nil, api.Errorf(api.Invalid,
				"container %s exists on several nodes, including %s and %s: use the container ID",
				ref, hostname(v, first), hostname(v, t))
		}
	}
	return first, nil
}

// compare puts the tasks of services first, then those that run, then the newest.
func compare(a, b *api.Task) int {
	rank := func(yes bool) int {
		if yes {
			return 0
		}
		return 1
	}
	return cmp.Or(rank(!a.Standalone())-rank(!b.Standalone()), rank(runs(a))-rank(runs(b)),
		b.CreatedAt.Compare(a.CreatedAt))
}

// runs reports whether the task's container runs and is to go on.
func runs(t *api.Task) bool { return t.Alive() && t.ShouldRun() }

func hostname(v *store.View, t *api.Task) string {
	if n := v.Node(t.NodeID); n != nil {
		return n.Description.Hostname
	}
	return t.NodeID
}
