package scheduler

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// group is a set of waiting tasks with the same requirements: the same version of one service, and for global
// services the same node.
type group struct {
	version     version
	nodeID      string
	tasks       []*api.Task
	request     // what every task of the group requires
	preferences []string
}

// groups sorts the waiting tasks into groups: by version and, for global services, by node. The order of the groups
// depends on the state alone.
func (s *Scheduler) groups() []*group {
	waiting := make([]*api.Task, 0, len(s.waiting))
	for _, t := range s.waiting {
		waiting = append(waiting, t)
	}
	slices.SortFunc(waiting, func(a, b *api.Task) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.ID, b.ID))
	})
	type key struct {
		version
		nodeID, taskID string
		standby        bool
	}
	index := map[key]*group{}
	var groups []*group
	for _, t := range waiting {
		k := key{version: version{t.ServiceID, t.SpecVersion}, nodeID: t.NodeID, standby: t.Standby}
		location := s.locate(t)
		if t.Standalone() || location.Bound || len(api.ClusterMounts(t.Spec.ContainerSpec)) > 0 {
			// It has requirements of its own, or takes a volume from all nodes.
			k.taskID = t.ID
		}
		g := index[k]
		if g == nil {
			g = &group{
				version: k.version, nodeID: t.NodeID, request: s.newRequest(t), preferences: preferences(&t.Spec),
			}
			g.location = location
			index[k] = g
			groups = append(groups, g)
		}
		g.tasks = append(g.tasks, t)
	}
	return groups
}

func preferences(spec *swarm.TaskSpec) []string {
	if spec.Placement == nil {
		return nil
	}
	var keys []string
	for _, p := range spec.Placement.Preferences {
		if p.Spread != nil {
			keys = append(keys, p.Spread.SpreadDescriptor)
		}
	}
	return keys
}

// assignTasks assigns the group's tasks to nodes, or puts the reason into their status if no node fits. It returns the
// tasks that changed, which the scheduler then has, but no more than most.
func (g *group) assignTasks(now time.Time, s *Scheduler, most int) []*api.Task {
	refused := make(refusals, len(filters))
	root := g.tree(now, s, refused)
	var changed []*api.Task
	for i, t := range g.tasks {
		if len(changed) >= most {
			break
		}
		n := root.best()
		for n == nil && g.relax(refused) {
			refused = make(refusals, len(filters))
			root = g.tree(now, s, refused)
			n = root.best()
		}
		if n == nil {
			g.takesBusy, g.takesFullDisk = true, true
			cause := refused.cause() // before explain resets the counts
			reason := unplaced{cause, g.location.explain(refused.explain())}
			return append(changed, g.takeOverOrRefuse(now, s, g.tasks[i:], reason, most-len(changed))...)
		}
		c := s.assign(now, t, n)
		changed = append(changed, c)
		// Count the task now, so that the next one of the group is placed by the new load.
		s.SetTask(c)
		root.recordPlacement(g, n, refused)
	}
	return changed
}

// tree returns the nodes that fit, by the group's preferences, and counts the others in refused.
func (g *group) tree(now time.Time, s *Scheduler, refused refusals) *branch {
	root := &branch{}
	for _, n := range g.candidates(s) {
		if g.admit(n, refused) {
			root.insert(now, g, n, g.preferences)
		}
	}
	return root
}

// takeOverOrRefuse gives each task for which no node has room the place of the task that it replaces, or else puts the
// reason into its status.
func (g *group) takeOverOrRefuse(
	now time.Time, s *Scheduler, tasks []*api.Task, reason unplaced, most int,
) []*api.Task {
	var changed []*api.Task
	for _, t := range tasks {
		if len(changed) >= most {
			break
		}
		var c *api.Task
		if t.Move.Replaces == "" { // a task that moves stops only after its successor has started
			if c = s.takeOverNode(now, g, t); c == nil {
				c = s.takeOverVolumes(now, g, t)
			}
		}
		if c == nil {
			c = refuse(now, t, reason)
		}
		if c != nil {
			s.SetTask(c)
			changed = append(changed, c)
		}
	}
	return changed
}

// candidates returns the node of a global service's tasks, the nodes that have the tasks' volumes, or else all nodes.
func (g *group) candidates(s *Scheduler) (nodes []*node) {
	ids := g.location.Nodes
	if g.nodeID != "" {
		ids = []string{g.nodeID}
	} else if len(ids) == 0 && g.location.Wait == "" {
		return s.sorted()
	}
	for _, id := range ids {
		if n := s.existing(id); n != nil {
			nodes = append(nodes, n)
		}
	}
	return nodes
}
