package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
)

// phase is the state of a slot or service. A service has the highest phase of its slots.
type phase int

const (
	ready phase = iota
	starting
	runningJob
	blocked // by depends_on
	unschedulable
	crashing
	rejected
	stopped // and not restarted
	failed
)

// status describes a slot or service.
type status struct {
	id, name        string
	phase           phase
	ready, desired  int
	detail, warning string
	// overdue describes a problem that has exceeded its limit in an unlimited wait.
	overdue string
	// taskFailed is set if a failed task explains the status. failedAgain is set if it has failed since the last poll.
	taskFailed, failedAgain bool
	// paused is set if a paused update has failed the deployment.
	paused bool
}

// slot contains the newest task that is to run, and the newest task that has ended by itself. One may be nil.
type slot struct {
	key         string
	live, ended *swarm.Task
}

func slotKey(t swarm.Task, global bool) string {
	if global {
		return t.ServiceID + "." + t.NodeID
	}
	return t.ServiceID + "." + strconv.Itoa(t.Slot)
}

func isGlobal(s swarm.Service) bool { return s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil }

func hasFailed(t swarm.Task) bool {
	return t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
}

func shouldRun(t swarm.Task) bool {
	return api.Rank(t.DesiredState) < api.Rank(swarm.TaskStateShutdown)
}

func byCreation(a, b swarm.Task) int { return a.CreatedAt.Compare(b.CreatedAt) }

// slots groups a service's tasks. It omits the slots of a global service on nodes that cannot run a task.
func (j *judge) slots(s swarm.Service, o observation) (slots []slot) {
	index := map[string]int{}
	for _, t := range slices.SortedFunc(slices.Values(o.tasks[s.ID]), byCreation) {
		key, node := slotKey(t, isGlobal(s)), o.nodes[t.NodeID]
		j.record(o.now, key, t)
		if _, found := index[key]; !found {
			index[key], slots = len(slots), append(slots, slot{key: key})
		}
		down := node.Status.State == swarm.NodeStateDown
		switch in := &slots[index[key]]; {
		case t.DesiredState == swarm.TaskStateRemove:
		case isGlobal(s) && (down || !shouldRun(t) && node.Spec.Availability != swarm.NodeAvailabilityActive):
		case hasFailed(t) || t.Status.State == swarm.TaskStateComplete:
			in.ended = &t
		case shouldRun(t) && !down:
			in.live = &t
		default:
			in.ended = nil // the slot has had another task since
		}
	}
	return slices.DeleteFunc(slots, func(s slot) bool { return s.live == nil && s.ended == nil })
}

func (j *judge) slotStatus(now time.Time, s swarm.Service, in slot) status {
	live, ended, failures := cmp.Or(in.live, &swarm.Task{}), cmp.Or(in.ended, &swarm.Task{}), j.failures[in.key]
	running, stable := live.Status.State == swarm.TaskStateRunning, api.WithUpdateDefaults(s.Spec.UpdateConfig).Monitor
	if failures.count > 0 && !j.lenient {
		stable = max(stable, stableAfterFailure)
	}
	if u := s.UpdateStatus; j.lenient && failures.count == 0 && u != nil && u.State == swarm.UpdateStateCompleted {
		stable = 0 // the managers have already monitored the task
	}
	switch cause := live.Status.Err; {
	case running && s.JobStatus == nil && now.Sub(j.tasks[live.ID].since) >= stable:
		return status{phase: ready}
	case running && s.JobStatus != nil && failures.count < maxFailures:
		return status{phase: runningJob, detail: "running"}
	case problem.IsUnschedulable(cause):
		return status{phase: unschedulable, detail: cause}
	case problem.IsWaiting(cause) && live.Status.State == swarm.TaskStateReady:
		return status{phase: blocked, detail: cause}
	case cause != "":
		return status{phase: starting, detail: cause}
	case ended.Status.State == swarm.TaskStateComplete && in.live == nil:
		return status{phase: ready, detail: "completed"}
	case ended.Status.State == swarm.TaskStateComplete:
		return status{phase: ready, warning: "a task exited with status 0 and is restarted: to run it only once, " +
			"set restart: on-failure"}
	case in.ended == nil || in.live != nil && failures.count == 0:
		return status{phase: starting, detail: "starting"}
	}
	st := status{phase: starting, detail: ended.Status.Err, taskFailed: true, failedAgain: failures.last.Equal(now)}
	switch {
	case in.live == nil && (failures.count < maxFailures || now.Sub(failures.last) > restartDelay(s)):
		st.phase = stopped
	case failures.count < maxFailures:
	case ended.Status.State == swarm.TaskStateRejected:
		st.phase = rejected
	default:
		st.phase = crashing
	}
	return st
}

// restartDelay returns the longest time for which a slot lacks a replacement task.
func restartDelay(s swarm.Service) time.Duration {
	if p := s.Spec.TaskTemplate.RestartPolicy; p != nil && p.Delay != nil {
		return max(*p.Delay, api.DefaultRestartDelay)
	}
	return api.DefaultRestartDelay
}

func desiredTasks(s swarm.Service, slots int) int {
	switch counts := cmp.Or(s.ServiceStatus, &swarm.ServiceStatus{}); {
	case s.Spec.Mode.Global != nil: // tasks of the previous version have no slot here
		return max(slots, int(counts.DesiredTasks))
	case isGlobal(s):
		return slots
	}
	return int((&api.Service{Service: s}).Replicas())
}

func (j *judge) serviceStatus(s swarm.Service, o observation) (st status) {
	if s.Spec.Labels[labels.Schedule] != "" {
		return status{detail: "scheduled"}
	}
	slots, done, updated := j.slots(s, o), 0, 0
	for _, in := range slots {
		one := j.slotStatus(o.now, s, in)
		if one.phase > st.phase || one.phase == st.phase && (one.failedAgain || st.detail+st.warning == "") {
			st = one
		}
		if one.phase == ready {
			done++
		}
		if one.phase == ready || in.live != nil || shouldRun(*in.ended) {
			updated++
		}
	}
	st.ready, st.desired = done, desiredTasks(s, len(slots))
	noNode := isGlobal(s) && st.desired == 0
	if noNode {
		st.warning = "no node is eligible for a task"
	}
	unplanned := o.now.Sub(j.began) < planningTime && (noNode || (&api.Service{Service: s}).AwaitsUpdate())
	if st.phase == ready && (done < st.desired || unplanned) {
		st.phase, st.detail = starting, cmp.Or(o.lostNode(s.ID), "starting")
	}
	return j.withUpdate(s, st, updated > 0 && updated >= st.desired)
}

// lostNode describes a task that stays on a node that is down, or returns "".
func (o observation) lostNode(serviceID string) string {
	for _, t := range o.tasks[serviceID] {
		if n := o.nodes[t.NodeID]; shouldRun(t) && n.Status.State == swarm.NodeStateDown {
			return "a task is on node " + n.Description.Hostname + ", which is down: run netctl status"
		}
	}
	return ""
}

// withUpdate applies the service's update status. A deployment resets a paused or rolled-back status, so that status
// is never stale. A completed status can be stale, and says nothing about the tasks.
func (j *judge) withUpdate(s swarm.Service, st status, allUpdated bool) status {
	update := cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{})
	fail := func(detail string) status { return status{phase: failed, detail: detail, taskFailed: true} }
	switch update.State {
	case swarm.UpdateStateCompleted:
		if j.lenient && st.phase != ready {
			st.phase, st.warning = ready, "the last update is complete, but not all tasks are ready"
		}
	case swarm.UpdateStatePaused:
		if j.lenient || s.JobStatus != nil || !allUpdated {
			st = fail(update.Message)
			st.paused = s.JobStatus == nil
			return st
		}
		// A one-shot task pauses an update, and so does a task that crashes until its database is up.
		st.warning = "all tasks are updated, but a task's early exit has paused the update: deploy again to complete it"
	case swarm.UpdateStateRollbackPaused:
		return fail(update.Message)
	case swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted:
		if j.acceptRollback {
			if update.State == swarm.UpdateStateRollbackStarted && (st.phase == ready || st.phase == stopped) {
				st.phase, st.detail, st.taskFailed = starting, "rolling back", false
			}
			break
		}
		st.warning = "the update failed and is rolled back"
		if !j.lenient {
			return fail(st.warning)
		}
	case swarm.UpdateStateUpdating:
		if problem.IsWaiting(update.Message) && st.phase <= starting {
			st.phase, st.detail = blocked, update.Message
		} else if st.phase == ready || st.phase == stopped {
			st.phase, st.detail, st.taskFailed = starting, "updating", false
		}
	}
	return st
}

// progress returns the service's progress line.
func (s status) progress() string {
	return printable(strings.TrimSuffix(fmt.Sprintf("%s: %d/%d ready, %s", s.name, s.ready, s.desired, s.detail), ", "))
}
