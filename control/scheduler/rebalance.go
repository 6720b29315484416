package scheduler

import (
	"cmp"
	"time"

	"shoal/control/api"
)

// Surplus returns the one of the tasks that the node should take over, nil if no move there would spread the service's
// tasks more evenly. With inAll it is enough that the service stays as evenly spread, and the numbers of all tasks on
// the two nodes get closer. The tasks must be placed, and of the same service. Each such move brings the cluster closer
// to what the scheduler would plan anew, so a series of them ends.
func (s *Scheduler) Surplus(now time.Time, tasks []*api.Task, nodeID string, inAll bool) (surplus *api.Task) {
	to := s.existing(nodeID)
	if to == nil || len(tasks) == 0 {
		return nil
	}
	first := tasks[0]
	r := s.newRequest(first)
	if !r.admit(to, make(refusals, len(filters))) || to.failing(now, version{first.ServiceID, first.SpecVersion}) {
		return nil
	}
	levels := s.levels(first.ServiceID, preferences(&first.Spec))
	var fullest *node
	for _, t := range tasks {
		from := s.existing(t.NodeID)
		if from == nil || !levels.improves(from, to, inAll) {
			continue
		}
		if fullest == nil || cmp.Or(from.services[t.ServiceID]-fullest.services[t.ServiceID],
			from.total-fullest.total) >= 0 {
			fullest, surplus = from, t
		}
	}
	return surplus
}

// levels counts the tasks of a service in each branch that its spread preferences define.
type levels struct {
	serviceID string
	keys      []string
	// tasks has the counts by the values of the labels on the way to a branch.
	tasks map[string]int
}

func (s *Scheduler) levels(serviceID string, keys []string) levels {
	l := levels{serviceID, keys, map[string]int{}}
	if len(keys) == 0 {
		return l
	}
	for _, n := range s.sorted() {
		path := ""
		for _, key := range keys {
			path += "\x00" + label(n, key)
			l.tasks[path] += n.services[serviceID]
		}
	}
	return l
}

// improves reports whether a task is better placed on to than on from. It compares in the scheduler's order. A move
// between counts that differ by one only swaps them, so then the next comparison decides.
func (l levels) improves(from, to *node, inAll bool) bool {
	here, there := "", ""
	for _, key := range l.keys {
		here, there = here+"\x00"+label(from, key), there+"\x00"+label(to, key)
		if gap := l.tasks[here] - l.tasks[there]; here != there && gap != 1 {
			return gap > 1
		}
	}
	if gap := from.services[l.serviceID] - to.services[l.serviceID]; gap != 1 {
		return gap > 1
	}
	return inAll && from.total-to.total > 1
}
