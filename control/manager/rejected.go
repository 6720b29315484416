package manager

import (
	"maps"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
)

const (
	// activeAfter is how long a removed node must keep calling before it is reported. A node that stops when it learns
	// of its removal needs less, and so does a follower to learn of a new node.
	activeAfter = 10 * time.Second
	// activeFor is how long a removed node counts as active after its last call.
	activeFor = 30 * time.Second
	// cloneShownFor is how long a clone or an older state is reported. Each is noticed only once.
	cloneShownFor = time.Hour
	// maxRejected limits the machines that a manager reports.
	maxRejected = 8
)

// rejectedMachines remembers the calls that a manager has rejected. The zero value is ready for use.
type rejectedMachines struct {
	mu    sync.Mutex
	calls map[string]rejectedCalls // by node ID
}

type rejectedCalls struct {
	api.Condition
	first, last time.Time
}

// note records a call. The condition's Object is the node ID. The first message is kept, because each new message
// would cause a write to the Raft log.
func (r *rejectedMachines) note(now time.Time, c api.Condition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	calls, known := r.calls[c.Object]
	if !known && len(r.calls) >= maxRejected {
		return
	}
	if calls.Code != c.Code {
		calls = rejectedCalls{Condition: c, first: now}
	}
	calls.last = now
	if r.calls == nil {
		r.calls = map[string]rejectedCalls{}
	}
	r.calls[c.Object] = calls
}

func (r *rejectedMachines) expire(now time.Time) {
	maps.DeleteFunc(r.calls, func(_ string, c rejectedCalls) bool {
		if c.Code == problem.NodeCloned || c.Code == problem.OlderState {
			return now.Sub(c.last) > cloneShownFor
		}
		return now.Sub(c.last) > activeFor
	})
}

// conditions returns the conditions to report, sorted by their messages.
func (r *rejectedMachines) conditions(now time.Time) (list []api.Condition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(now)
	for _, c := range r.calls {
		if c.Code != problem.RemovedNodeActive || c.last.Sub(c.first) >= activeAfter {
			list = append(list, c.Condition)
		}
	}
	slices.SortFunc(list, problem.Compare)
	return list
}
