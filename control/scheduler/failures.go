package scheduler

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// A node is the last choice for a service version that has failed on it failuresTooMany times within failuresWindow.
const (
	failuresTooMany = 5
	failuresWindow  = 5 * time.Minute
)

func hasFailed(t *api.Task) bool {
	return t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
}

// fail counts a task that has ended, or removes it if sign is -1.
func (n *node) fail(t *api.Task, sign int) {
	if !hasFailed(t) {
		return
	}
	v := version{t.ServiceID, t.SpecVersion}
	if sign < 0 {
		if delete(n.failures[v], t.ID); len(n.failures[v]) == 0 {
			delete(n.failures, v)
		}
		return
	}
	if n.failures[v] == nil {
		n.failures[v] = map[string]time.Time{}
	}
	n.failures[v][t.ID] = t.Status.Timestamp
}

// rememberFailure keeps the failure of a task that is deleted. The task history keeps fewer failed tasks than
// failuresTooMany by default. It ignores a task that may have data on the node, because the task's replacement would
// start with an empty volume on another node.
func (n *node) rememberFailure(t *api.Task) {
	if !hasFailed(t) || api.WritesMounts(&t.Spec) || !t.StartedAt.IsZero() && !t.Observed.ImageHasNoVolume {
		return
	}
	at, v := t.Status.Timestamp, version{t.ServiceID, t.SpecVersion}
	for other, times := range n.deletedFailures {
		if at.Sub(times[len(times)-1]) >= failuresWindow {
			delete(n.deletedFailures, other)
		}
	}
	if n.deletedFailures == nil {
		n.deletedFailures = map[version][]time.Time{}
	}
	times := append(n.deletedFailures[v], at)
	slices.SortFunc(times, time.Time.Compare)
	n.deletedFailures[v] = times[max(0, len(times)-failuresTooMany):]
}

// failing reports whether the version has recently failed on this node too often.
func (n *node) failing(now time.Time, v version) bool {
	recent := 0
	count := func(at time.Time) {
		if now.Sub(at) < failuresWindow {
			recent++
		}
	}
	for _, at := range n.failures[v] {
		count(at)
	}
	for _, at := range n.deletedFailures[v] {
		count(at)
	}
	return recent >= failuresTooMany
}
