package orchestrate

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate/loss"
)

// UpdateView is the state that PlanUpdate reads. Its checks return the errors with which the store would reject a
// service.
type UpdateView interface {
	View
	CheckHosts(*api.Service) error
	CheckPorts(*api.Service) error
}

// PlanUpdate rolls a changed spec out over the slots of a service, a few at a time. It watches the new tasks, and
// pauses, continues or rolls back if too many of them fail. Its whole state is in the service and its tasks, so a new
// leader continues where the old one stopped. newID returns the ids of new tasks. If the plan changes the service's
// spec (a rollback), the caller must not plan anything else for the service before that is committed.
func PlanUpdate(now time.Time, v UpdateView, s *api.Service, newID func() string) Plan {
	if (s.Spec.Mode.Replicated == nil && s.Spec.Mode.Global == nil) || Paused(s) {
		return Plan{}
	}
	r := newRound(now, v, s)
	r.classifySlots()
	if !r.active() {
		if len(r.dirty)+len(r.handovers) > 0 {
			r.begin()
		} else {
			if s.AwaitsUpdate() { // clients wait for the status although no task differs from the spec
				r.begin()
			}
			return r.plan
		}
	}
	if r.tooManyFailed() && r.fail() {
		return r.plan
	}
	r.stopReplaced()
	r.startUpdates(newID)
	if len(r.dirty) == 0 && r.inFlight == 0 && !r.missing() {
		r.complete()
	}
	return r.plan
}

// updateRound is one call of PlanUpdate.
type updateRound struct {
	now    time.Time
	view   UpdateView
	s      *api.Service
	config swarm.UpdateConfig
	slots  []*Slot
	plan   Plan
	// compared tells which tasks match the spec.
	compared *Comparison

	// dirty are the slots that must still be updated, those without a running task first.
	dirty []*Slot
	// handovers are the slots in which a new task is prepared while the old one runs.
	handovers []handover
	// inFlight counts the slots whose new task does not run yet, or for less than the update delay.
	inFlight int
	// held counts the handovers that wait for another member of the database, and awaited describes that wait.
	held    int
	awaited string
	// failed are the failed tasks of this update, the earliest first.
	failed []*api.Task
	// monitored is when the monitoring of the last new task ends.
	monitored time.Time
}

func newRound(now time.Time, v UpdateView, s *api.Service) *updateRound {
	r := &updateRound{now: now, view: v, s: s, slots: Slots(s, v.TasksByService(s.ID)),
		compared: Compare(s)}
	r.config = UpdateConfig(s)
	// A replacement that needs the old task's address cannot start first.
	if s.HasOneTask() && slices.ContainsFunc(r.slots, func(slot *Slot) bool {
		return slices.ContainsFunc(slot.Live(), (*api.Task).UsesServiceAddrs)
	}) {
		r.config.Order = swarm.UpdateOrderStopFirst
	}
	return r
}

// UpdateConfig returns the settings that govern the service's current update or rollback.
func UpdateConfig(s *api.Service) swarm.UpdateConfig {
	set := s.Spec.UpdateConfig
	if s.UpdateStatus != nil && s.UpdateStatus.State == swarm.UpdateStateRollbackStarted {
		set = s.Spec.RollbackConfig
	}
	return api.WithUpdateDefaults(set)
}

// active reports whether an update or rollback is under way.
func (r *updateRound) active() bool {
	st := r.s.UpdateStatus
	return st != nil && !r.s.AwaitsUpdate() &&
		(st.State == swarm.UpdateStateUpdating || st.State == swarm.UpdateStateRollbackStarted)
}

// missing reports whether the service lacks slots. The other planners are about to create them.
func (r *updateRound) missing() bool {
	if r.s.Spec.Mode.Global == nil {
		return len(r.slots) < int(r.s.Replicas())
	}
	return len(nodesWithout(r.view, r.s, r.slots)) > 0
}

// classifySlots finds the dirty slots, the failed tasks, and the slots whose update is under way.
func (r *updateRound) classifySlots() {
	for _, slot := range r.slots {
		failed := r.failures(slot)
		r.failed = append(r.failed, failed...)
		clean := r.clean(slot)
		switch {
		case r.s.Spec.Mode.Global != nil && Down(r.view.Node(slot.NodeID)):
			// The update does not wait for the node. It begins again when the node is back.
		case clean == nil:
			if r.needsUpdate(slot) {
				r.dirty = append(r.dirty, slot)
			} else if r.awaitsReplacement(slot) {
				r.inFlight++
			}
		case r.blocked(slot, clean):
			r.dirty = append(r.dirty, slot)
		case slot.Outgoing(clean) != nil:
			r.handovers = append(r.handovers, handover{clean, slot.Outgoing(clean)})
			r.inFlight++
		case !r.fromThisUpdate(clean):
		case len(failed) > 0 && r.config.FailureAction == swarm.UpdateFailureActionContinue:
			// PlanRestarts replaces failed tasks.
		default:
			r.follow(clean)
		}
	}
	r.classifyStandbys()
	sort.Slice(r.failed, func(i, j int) bool {
		a, b := r.failed[i], r.failed[j]
		if !a.Status.Timestamp.Equal(b.Status.Timestamp) {
			return a.Status.Timestamp.Before(b.Status.Timestamp)
		}
		return a.ID < b.ID
	})
	sort.SliceStable(r.dirty, func(i, j int) bool {
		return r.dirty[i].Running() == nil && r.dirty[j].Running() != nil
	})
}

// classifyStandbys follows the update of a service that has scaled to zero. PlanStandby creates the new standby task,
// and the update is in flight until that task is prepared.
func (r *updateRound) classifyStandbys() {
	if !r.s.Asleep() {
		return
	}
	prepared, failed := false, len(r.failed)
	for _, t := range r.view.TasksByService(r.s.ID) {
		prepared = prepared || standsReady(r.view, t) && !r.isDirty(t)
		if t.StandsBy() && ended(t) && r.active() && t.SpecVersion == r.s.SpecVersion {
			r.failed = append(r.failed, t)
		}
	}
	if !prepared && (len(r.failed) == failed || r.config.FailureAction != swarm.UpdateFailureActionContinue) {
		r.inFlight++
	}
}

// clean returns a live task of the slot that matches the spec, nil if there is none.
func (r *updateRound) clean(slot *Slot) *api.Task {
	for _, t := range slot.Live() {
		if !r.isDirty(t) {
			return t
		}
	}
	return nil
}

// blocked reports whether the task was to start beside an old one, has no node, and the order is stop-first by now. The
// old task may hold the port or the memory that it waits for, so that the slot needs a task that takes them over.
func (r *updateRound) blocked(slot *Slot, t *api.Task) bool {
	old := slot.Running()
	return r.config.Order != swarm.UpdateOrderStartFirst && t.DesiredState == swarm.TaskStateRunning &&
		t.NodeID == "" && t.Move.Replaces == "" && old != nil && r.isDirty(old) && !Down(r.view.Node(old.NodeID))
}

// needsUpdate reports whether the updater must give a new task to a slot that has no clean live one. It must if the
// slot has a dirty live task, or if its last task is of another version. Otherwise PlanRestarts decides. For
// a global service, a slot on a node that is not eligible now gets no task.
func (r *updateRound) needsUpdate(slot *Slot) bool {
	last := slot.Newest()
	if !r.active() { // what a finished rollback has left in the slot must not begin an update
		last = slot.Current(r.view, r.compared)[0]
	}
	return r.eligible(slot) && (len(slot.Live()) > 0 || r.isDirty(last))
}

// awaitsReplacement reports whether the slot has lost the task of this update together with its node, and PlanRestarts
// is about to replace that task. The update neither advances nor completes before the replacement runs.
func (r *updateRound) awaitsReplacement(slot *Slot) bool {
	last := slot.Newest()
	return r.eligible(slot) && r.fromThisUpdate(last) && !ended(last) && !ranOnce(r.s, last)
}

func (r *updateRound) eligible(slot *Slot) bool {
	return r.s.Spec.Mode.Global == nil || Eligible(r.s, r.view.Node(slot.NodeID))
}

func (r *updateRound) isDirty(t *api.Task) bool {
	return r.compared.IsDirty(t, r.view.Node(t.NodeID))
}

// fromThisUpdate reports whether the task was made since this update began. For a rollback the spec version tells,
// since each rollback gets its own. An update may begin again for a version that already has tasks, for example when a
// node comes back, so the time counts too. The start time of a rollback is not compared, because it may come from the
// clock of the manager that took the request.
func (r *updateRound) fromThisUpdate(t *api.Task) bool {
	if !r.active() || t.SpecVersion != r.s.SpecVersion {
		return false
	}
	st := r.s.UpdateStatus
	return st.State == swarm.UpdateStateRollbackStarted || st.StartedAt == nil || !t.CreatedAt.Before(*st.StartedAt)
}

// follow counts a new task as in flight until it runs and the update delay is over, and as monitored until the
// monitor period is over.
func (r *updateRound) follow(t *api.Task) {
	if t.Status.State != swarm.TaskStateRunning {
		r.inFlight++
		return
	}
	if next := api.Deadline(r.now, t.StartedAt, r.config.Delay); r.now.Before(next) {
		r.inFlight++
		r.plan.WakeAt(next)
	}
	if end := api.Deadline(r.now, t.StartedAt, r.config.Monitor); end.After(r.monitored) {
		r.monitored = end
	}
}

// failures returns the slot's tasks of this update that ended by themselves before they ran, or within the monitor
// period. A failure of the node does not count. In project mode and in an automatic update, neither does a setup task
// that has finished.
func (r *updateRound) failures(slot *Slot) []*api.Task {
	var failed []*api.Task
	for _, t := range slot.Tasks {
		if Finished(t) && len(slot.Live()) == 0 && (labels.InProject(r.s.Spec.Labels) || r.s.AutoUpdated()) {
			continue
		}
		early := t.StartedAt.IsZero() || t.Status.Timestamp.Sub(t.StartedAt) <= r.config.Monitor
		if ended(t) && !t.Observed.NodeFailure && early && r.fromThisUpdate(t) {
			failed = append(failed, t)
		}
	}
	return failed
}

func (r *updateRound) tooManyFailed() bool {
	return len(r.failed) > 0 && float32(len(r.failed))/float32(max(len(r.slots), 1)) > r.config.MaxFailureRatio
}

// fail carries out the failure action, and reports whether the update stops.
func (r *updateRound) fail() bool {
	rolling := r.s.UpdateStatus.State == swarm.UpdateStateRollbackStarted
	reason := fmt.Sprintf("due to failure or early termination of task %s", r.failed[0].ID)
	switch {
	case r.config.FailureAction == swarm.UpdateFailureActionContinue:
		return false
	case r.rollsBack() && !rolling && r.s.PreviousSpec != nil:
		if err := r.rollBack("update rolled back " + reason); err != nil {
			r.status(swarm.UpdateStatePaused, fmt.Sprintf("update paused %s; cannot roll back: %v", reason, err))
		}
	case rolling:
		r.status(swarm.UpdateStateRollbackPaused, "rollback paused "+reason)
	case r.config.FailureAction == swarm.UpdateFailureActionRollback:
		r.status(swarm.UpdateStatePaused, "update paused "+reason+"; there is no previous spec to roll back to")
	default:
		r.status(swarm.UpdateStatePaused, "update paused "+reason)
	}
	r.cancelHandovers()
	return true
}

// rollsBack reports whether a failure rolls the update back. An automatic update ignores the failure action pause,
// which clients fill in by default. Even with labels.UpdateFailure, it pauses only if the new image may have run.
func (r *updateRound) rollsBack() bool {
	if r.config.FailureAction == swarm.UpdateFailureActionRollback {
		return true
	}
	started := slices.ContainsFunc(r.view.TasksByService(r.s.ID), func(t *api.Task) bool {
		return t.SpecVersion == r.s.SpecVersion && (!t.StartedAt.IsZero() || t.Status.State == swarm.TaskStateStarting)
	})
	return r.s.AutoUpdated() && (!labels.PausesFailedUpdate(r.s.Spec.Labels) || r.onlyRejected() && !started)
}

// onlyRejected reports whether all failures occurred before a container started, for example during the download.
func (r *updateRound) onlyRejected() bool {
	return !slices.ContainsFunc(r.failed, func(t *api.Task) bool { return t.Status.State != swarm.TaskStateRejected })
}

// rollBack makes the previous spec the current one. It leaves no previous spec, since a rollback is never rolled
// back. It keeps the protections that the failed update has added, because no user would see a warning. It changes
// nothing if another service has taken a host name or port of the previous spec, or if a task would lose its data.
func (r *updateRound) rollBack(message string) error {
	c := *r.s
	var kept []string
	if c.PreviousSpec, kept = api.KeepProtections(&c.Spec, c.PreviousSpec); len(kept) > 0 {
		message += "; kept the protection of " + strings.Join(kept, " and ")
	}
	c.RollBack(r.now, message)
	c.ForgetPreviousSpec()
	// Older managers cannot store the delay before a retry.
	if r.onlyRejected() && r.view.Cluster().AgreedVersion().Managers >= api.AutoUpdateVersion {
		c.RolledBackDigests = r.s.RolledBackDigests // the image has not failed
		if r.s.AutoUpdated() {
			c.AutoUpdate.At, c.AutoUpdate.Error = r.now, r.failed[0].Status.Err
			c.AutoUpdate.Rejections++
		}
	}
	if err := r.view.CheckHosts(&c); err != nil {
		return err
	}
	err := r.view.CheckPorts(&c)
	if taken, is := errors.AsType[*api.PortTakenError](err); is {
		return fmt.Errorf("another service now publishes port %d", taken.Port) // a deployer may not learn its name
	}
	if err != nil {
		return err
	}
	losses, err := loss.OfAutomaticRollback(r.view, r.s, &c)
	if err != nil {
		return err
	}
	loss.Record(r.view, &c, losses, "")
	r.plan = Plan{Ops: []api.Op{api.Update(&c)}}
	return nil
}

// status sets state and message of the service's update status, and keeps its start time.
func (r *updateRound) status(state swarm.UpdateState, message string) {
	c := *r.s
	st := *c.UpdateStatus
	st.State, st.Message = state, message
	c.UpdateStatus = &st
	r.replace(&c)
}

// replace adds the changed service to the plan, and uses it for all later decisions.
func (r *updateRound) replace(c *api.Service) {
	r.s = c
	r.plan.Add(api.Update(c))
}

// inProgress is the message of an update that is under way.
const inProgress = "update in progress"

func (r *updateRound) begin() {
	c := *r.s
	if !c.AwaitsUpdate() { // a node that returns days later must not roll back a completed automatic update
		c.AutoUpdate = api.AutoUpdate{}
	}
	started := r.now
	c.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, StartedAt: &started,
		Message: inProgress}
	r.replace(&c)
}

// complete ends the update once the monitoring of the last new task is over. An update that replaced no task lasts as
// long, because the docker CLI also checks for that long whether the service is stable.
func (r *updateRound) complete() {
	if st := r.s.UpdateStatus; r.monitored.IsZero() && st.State == swarm.UpdateStateUpdating && st.StartedAt != nil {
		r.monitored = api.Deadline(r.now, *st.StartedAt, r.config.Monitor)
	}
	if r.now.Before(r.monitored) {
		r.plan.WakeAt(r.monitored)
		return
	}
	c := *r.s
	st := *c.UpdateStatus
	done := r.now
	st.CompletedAt = &done
	if st.State == swarm.UpdateStateRollbackStarted {
		st.State, st.Message = swarm.UpdateStateRollbackCompleted, "rollback completed"
	} else {
		st.State, st.Message = swarm.UpdateStateCompleted, "update completed"
		c.AutoUpdate.Rejections, c.AutoUpdate.Error = 0, ""
	}
	c.UpdateStatus = &st
	r.replace(&c)
}
