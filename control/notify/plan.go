package notify

import (
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
	"shoal/control/overview"
)

const (
	// flapWindow is how long after its end a problem counts as flapping if it returns.
	flapWindow = time.Hour
	// firstFlapHold is how long a problem must be absent after its first return. Later returns require flapWindow.
	firstFlapHold = 10 * time.Minute

	// These limits bound a target in the Raft log. What exceeds the first two is reported when there is room.
	incidentsMax = 2000
	queueMax     = 10
	alertsMax    = 20
	titleMax     = 200
	textMax      = 600
)

// plan returns the target's status after an observation, with at most one new message, which has the given ID. It
// reports whether the status has changed.
//
// When one alert is due, the message includes all alerts that have waited half of their time. A failed node and the
// services that depend on it are therefore one message.
func plan(t *api.NotifyTarget, o *observer, messageID string) (api.NotifyStatus, bool) {
	status := t.Status
	if len(status.Queue) >= queueMax || o.now.Sub(status.QueuedAt).Abs() < interval(t.Spec) {
		return status, false
	}
	status.Incidents = slices.DeleteFunc(slices.Clone(status.Incidents), func(i api.Incident) bool {
		if isEvent(i.Code) {
			return o.absentFor(i.ID) >= flapWindow
		}
		return !i.ResolvedAt.IsZero() && o.now.Sub(i.ResolvedAt).Abs() >= flapWindow
	})
	b := batch{target: t, observer: o, incidents: slices.Clone(status.Incidents)}
	b.addStarted()
	b.addEnded()
	if !b.due {
		return status, len(status.Incidents) < len(t.Status.Incidents)
	}
	status.Incidents, status.QueuedAt = b.incidents, o.now.UTC()
	status.Queue = append(slices.Clone(status.Queue), newMessage(messageID, t.Spec, o.now, b.alerts...))
	return status, true
}

// interval returns the least time between two messages. A problem that does not flap must be absent equally long.
func interval(spec api.NotifySpec) time.Duration { return min(spec.Delay, DefaultDelay) / 2 }

// batch collects the alerts of the next message, and the incidents that sending it would leave.
type batch struct {
	*observer
	target    *api.NotifyTarget
	incidents []api.Incident
	alerts    []api.Alert
	due       bool
}

// admit reports whether an alert belongs in the message.
func (b *batch) admit(waited, required time.Duration) bool {
	b.due = b.due || waited >= required
	return waited >= required/2
}

func (b *batch) addStarted() {
	position := make(map[string]int, len(b.incidents))
	for at, i := range b.incidents {
		position[i.ID] = at
	}
	for _, f := range b.current {
		at, known := position[f.ID]
		reported := known && b.incidents[at].ResolvedAt.IsZero()
		full := !known && len(b.incidents) >= incidentsMax
		if reported || full || !b.selects(f) || !b.admit(f.lasted, b.delayOf(f)) {
			continue
		}
		incident := api.Incident{ID: f.ID, Code: f.Code, Title: oneLine(f.Title, titleMax)}
		if f.ServiceID == "" {
			incident.NodeID = f.NodeID
		}
		if known {
			incident.Recurrences = b.incidents[at].Recurrences + 1
			b.incidents[at] = incident
		} else {
			b.incidents = append(b.incidents, incident)
		}
		alert := api.Alert{ID: f.ID, State: api.AlertFiring, Code: f.Code, Title: incident.Title,
			Reason: oneLine(f.Reason, textMax), Advice: oneLine(f.Advice, textMax)}
		if isEvent(f.Code) {
			alert.State = api.AlertEvent
		}
		b.alerts = append(b.alerts, alert)
	}
}

// selects reports whether the target receives a problem. A target for stacks hears nothing about nodes, so it needs the
// notice about tasks that wait for a node.
func (b *batch) selects(f finding) bool {
	if stacks := b.target.Spec.Stacks; len(stacks) > 0 {
		return slices.Contains(stacks, f.stack)
	}
	return f.Code != problem.AwaitingNode && f.ID != overview.NotifyProblemID(b.target)
}

func (b *batch) delayOf(f finding) time.Duration {
	switch {
	case isEvent(f.Code), f.Code == problem.JobFailed: // the job's next run could hide the failure
		return 0
	case f.maintenance:
		return max(b.target.Spec.Delay, maintenanceDelay)
	}
	return b.target.Spec.Delay
}

func (b *batch) addEnded() {
	holds := []time.Duration{interval(b.target.Spec), firstFlapHold, flapWindow}
	for at, i := range b.incidents {
		if !i.ResolvedAt.IsZero() || isEvent(i.Code) {
			continue
		}
		if n := b.view.Node(i.NodeID); n != nil && orchestrate.Down(n) {
			continue // the node cannot report its problems
		}
		if b.admit(b.absentFor(i.ID), holds[min(i.Recurrences, len(holds)-1)]) {
			b.incidents[at].ResolvedAt = b.now.UTC()
			b.alerts = append(b.alerts, api.Alert{ID: i.ID, State: api.AlertResolved, Code: i.Code, Title: i.Title})
		}
	}
}

func newMessage(id string, spec api.NotifySpec, now time.Time, alerts ...api.Alert) api.Notification {
	shown := min(len(alerts), alertsMax)
	m := api.Notification{ID: id, Cluster: spec.Cluster, Time: now.UTC(), Alerts: slices.Clone(alerts[:shown]),
		Title: "[" + spec.Cluster + "] " + heading(alerts[0]), Omitted: len(alerts) - shown}
	if len(alerts) > 1 {
		m.Title += fmt.Sprintf(" (and %d more)", len(alerts)-1)
	}
	return m
}
