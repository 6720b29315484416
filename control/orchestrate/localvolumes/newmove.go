package localvolumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/template"
)

// Scheduler checks whether a node can run tasks. *scheduler.Scheduler implements it.
type Scheduler interface {
	Rejection(tasks []*api.Task, nodeID string) string
}

// user is a slot or a job whose volumes must stay together.
type user struct {
	service *api.Service
	volumes []string
	// task runs or waits in the slot. It is nil for a job that is not running, and for a slot that is scaled down.
	task *api.Task
}

// FindMove returns the undecided move of a copy, or nil.
func FindMove(v View, volume, nodeID string) *api.VolumeMove {
	for _, m := range v.Moves(volume) {
		if m.Undecided() && m.From == nodeID {
			return m
		}
	}
	return nil
}

// NewMove validates the move of a copy and returns the move, with the operations that create it. The move includes all
// volumes that share a task with the copy. If to is nil, NewMove prefers a standby copy, and then few tasks.
func NewMove(v View, sched Scheduler, id, volume, fromID string, to *api.Node) (*api.VolumeMove, []api.Op, error) {
	if api.IsHostPath(volume) {
		return nil, nil, errCannotMove(v, volume, fromID)
	}
	from := v.Node(fromID)
	if orchestrate.Down(from) || !from.HasLocalVolume(volume) {
		return nil, nil, api.Errorf(api.Conflict, "%s", cmp.Or(unavailable(v, volume, fromID),
			fmt.Sprintf("node %s has not created volume %s yet: try again", hostname(v, volume, fromID), volume)))
	}
	volumes, users := group(usersOn(v, from), from.HasLocalVolume, volume)
	m := &api.VolumeMove{ID: id, Volumes: volumes, From: fromID, Phase: api.MoveCopying}
	if err := cmp.Or(checkNotOlder(v, fromID, volumes...), checkTasks(v, m), checkMembers(v, m)); err != nil {
		return nil, nil, err
	}
	tasks, err := describeUsers(v, m, users)
	if err != nil {
		return nil, nil, err
	}
	if to == nil {
		to, err = selectTarget(v, sched, m, tasks)
	} else {
		err = checkTarget(v, sched, m, tasks, to)
	}
	if err != nil {
		return nil, nil, err
	}
	m.To, m.Standby = to.ID, seedOn(v, m, to.ID)
	ops := []api.Op{api.Create(m)}
	for _, name := range volumes {
		if err := checkIdle(v, name, fromID); err != nil {
			return nil, nil, err
		}
		ops = append(ops, activate(v, name, from)) // PlanMove transfers this binding to the target
	}
	return m, ops, nil
}

// usersOn returns the slots and jobs that use volumes on the node, or will.
func usersOn(v View, n *api.Node) (users []user) {
	for _, s := range v.Services() {
		stays := orchestrate.Stays(v, s)
		current := func(slot int) []string { return template.LocalVolumes(&s.Spec, &s.Spec.TaskTemplate, slot) }
		tasks := v.TasksByService(s.ID)
		// An idle service that does not stay would later start without the data, so describeUsers must see it.
		idle := !slices.ContainsFunc(tasks, isLive)
		isNew := len(tasks) == 0 && s.Replicas() > 0 && !v.HasVolumeClaims(s.Spec.Name)
		if stays && (s.IsJob() || isNew) || !stays && !s.PerNode() && idle {
			users = append(users, user{service: s, volumes: current(1)})
		}
		for _, b := range v.BindingsByService(s.Spec.Name) {
			for _, c := range b.Claims {
				if b.NodeID == n.ID && c.Service == s.Spec.Name {
					users = append(users, user{service: s, volumes: current(c.Slot)})
				}
			}
		}
		for _, t := range tasks {
			volumes := mounts(s, t)
			boundElsewhere := func(volume string) bool {
				b := claimedBy(v, volume, claimOf(s, t))
				return b != nil && b.NodeID != n.ID && !api.IsHostPath(volume)
			}
			waits := stays && t.NodeID == "" && !slices.ContainsFunc(volumes, boundElsewhere)
			if len(volumes) > 0 && t.ShouldRun() && t.Alive() && (t.NodeID == n.ID || waits) {
				users = append(users, user{s, volumes, t})
			}
		}
	}
	return users
}

// group returns the volumes that must move with the first volume, and their users. It omits those that onNode rejects.
func group(all []user, onNode func(volume string) bool, first string) (volumes []string, users []user) {
	volumes = []string{first}
	for i := 0; i < len(volumes); i++ {
		all = slices.DeleteFunc(all, func(u user) bool {
			if !slices.Contains(u.volumes, volumes[i]) {
				return false
			}
			users = append(users, u)
			for _, other := range u.volumes {
				if !api.IsHostPath(first) && !api.IsHostPath(other) && onNode(other) &&
					!slices.Contains(volumes, other) {
					volumes = append(volumes, other)
				}
			}
			return true
		})
	}
	slices.Sort(volumes)
	return volumes, users
}

// describeUsers checks that all users can follow the move, and adds their images to it. It returns one task for each
// slot that the target must run.
func describeUsers(v View, m *api.VolumeMove, users []user) (tasks []*api.Task, err error) {
	seen := map[api.VolumeClaim]bool{}
	for _, u := range users {
		s, spec := u.service, &u.service.Spec.TaskTemplate
		for _, mount := range api.LocalVolumeMounts(spec) {
			if hasDriverOptions(mount) {
				return nil, api.Errorf(api.Conflict, "service %s sets driver options for volume %s, which describe "+
					"storage on its current node: copy the data with another tool", s.Spec.Name, mount.Source)
			}
		}
		if err := checkFollows(v, s, intersect(u.volumes, m.Volumes)[0]); err != nil {
			return nil, err
		}
		if err := checkPathsFollow(v, m, s); err != nil {
			return nil, err
		}
		if u.task == nil || s.IsJob() || seen[claimOf(s, u.task)] {
			continue
		}
		if p := spec.RestartPolicy; p != nil && p.Condition == swarm.RestartPolicyConditionNone && u.task.NodeID != "" {
			return nil, api.Errorf(api.Conflict, "service %s has the restart condition none, so it would not start "+
				"again after the move: change the condition, or scale the service to 0", s.Spec.Name)
		}
		seen[claimOf(s, u.task)] = true
		replacement := orchestrate.Clone(u.task)
		replacement.Spec = *spec
		tasks = append(tasks, replacement)
		image := api.MoveImage{
			Name: s.ImageDigests.Ref(spec.ContainerSpec.Image, api.AnyArchitecture), RegistryAuth: s.RegistryAuth,
		}
		if !slices.Contains(m.Images, image) {
			m.Images = append(m.Images, image)
		}
	}
	return tasks, nil
}

func checkTarget(v View, sched Scheduler, m *api.VolumeMove, tasks []*api.Task, to *api.Node) error {
	host := to.Description.Hostname
	switch {
	case to.ID == m.From:
		return api.Errorf(api.Conflict, "volume %s is already on node %s", strings.Join(m.Volumes, ", "), host)
	case to.Status.State != swarm.NodeStateReady:
		return api.Errorf(api.Conflict, "node %s is down: start it, or select another node", host)
	case !orchestrate.Available(to):
		return api.Errorf(api.Conflict, "node %s does not accept tasks: run "+
			"`netctl node update --availability active %[1]s`", host)
	case to.ProtocolVersion() < api.LocalVolumeVersion:
		return api.Errorf(api.Conflict, "node %s does not support volume moves: upgrade shoald on that node", host)
	}
	for _, volume := range m.Volumes {
		if err := checkIdle(v, volume, to.ID); err != nil {
			return err
		}
		if to.HasLocalVolume(volume) || to.HasSharedVolume(volume) {
			return api.Errorf(api.Conflict, "node %s already has a volume named %s: remove it on that node with "+
				"`netctl volume rm`, or switch to its data with --no-copy", host, volume)
		}
	}
	return cmp.Or(checkHasPaths(v, tasks, to), checkFits(sched, tasks, to))
}

func checkFits(sched Scheduler, tasks []*api.Task, to *api.Node) error {
	if why := sched.Rejection(tasks, to.ID); why != "" {
		return api.Errorf(api.Conflict, "node %s cannot run %s: update the service, or select another node",
			to.Description.Hostname, why)
	}
	return nil
}

func selectTarget(v View, sched Scheduler, m *api.VolumeMove, tasks []*api.Task) (*api.Node, error) {
	nodes := slices.DeleteFunc(v.Nodes(), func(n *api.Node) bool { return n.ID == m.From || !orchestrate.Available(n) })
	load := map[string]int{}
	for _, n := range nodes {
		load[n.ID] = len(slices.DeleteFunc(v.TasksByNode(n.ID), func(t *api.Task) bool { return !isLive(t) }))
		if seedOn(v, m, n.ID) != "" { // this node needs only the changes
			load[n.ID] = -1
		}
	}
	slices.SortStableFunc(nodes, func(a, b *api.Node) int { return load[a.ID] - load[b.ID] })
	members := membersByNode(v, m) // the last sort has the highest priority
	slices.SortStableFunc(nodes, func(a, b *api.Node) int { return len(members[a.ID]) - len(members[b.ID]) })
	reason := "no other node is ready and active"
	for _, n := range nodes {
		err := checkTarget(v, sched, m, tasks, n)
		if err == nil {
			return n, nil
		}
		reason = err.Error()
	}
	return nil, api.Errorf(api.Conflict, "no node can take volume %s: %s", strings.Join(m.Volumes, ", "), reason)
}
