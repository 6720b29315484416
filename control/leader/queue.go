package leader

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// queue holds the objects to plan.
type queue struct {
	// positions holds the objects to plan now, in the order of their positions; last is the last one given.
	positions map[api.Key]uint64
	last      uint64
	// wake holds when an object is to be planned without any change.
	wake map[api.Key]time.Time
}

// add adds an object to the end of the queue, unless it is already queued.
func (q *queue) add(k api.Key) {
	if q.positions[k] == 0 {
		q.last++
		q.positions[k] = q.last
	}
}

// due returns the objects to plan now, those that have waited longest first.
func (q *queue) due(now time.Time) []api.Key {
	for _, k := range slices.SortedFunc(maps.Keys(q.wake), func(a, b api.Key) int { return cmp.Compare(a.ID, b.ID) }) {
		if !now.Before(q.wake[k]) {
			q.add(k)
		}
	}
	return slices.SortedFunc(maps.Keys(q.positions), func(a, b api.Key) int {
		return cmp.Compare(q.positions[a], q.positions[b])
	})
}

// wakeAll ends the wait of every object.
func (q *queue) wakeAll(now time.Time) {
	for k := range q.wake {
		q.wake[k] = now
	}
}

// remove takes an object from the queue, since it is planned now.
func (q *queue) remove(k api.Key) {
	delete(q.positions, k)
	delete(q.wake, k)
}

// next returns the earliest time at which an object is to be planned without any change, zero for none.
func (q *queue) next() (next time.Time) {
	for _, at := range q.wake {
		next = orchestrate.Earlier(next, at)
	}
	return next
}
