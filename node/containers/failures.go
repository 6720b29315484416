package containers

import (
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/overview"
	"shoal/node/agent"
	"shoal/node/runtime"
)

// failureTextMax bounds each text of a reported failure, in characters. Managers reject an oversized report.
const failureTextMax = 300

// history is what the store remembers about the recent runs of a container, in order to detect failures. It is not
// saved: after a restart of the daemon, a crash loop or a failing health check shows again within a few attempts.
type history struct {
	crashes   overview.Crashes
	startedAt time.Time // zero while the container is not running, and for a container that the daemon has adopted
	// interrupted is the task that Shoal has stopped in order to restart it. Its exit is not a failure.
	interrupted string
	// unhealthySince and healthOutput are set once while the container is unhealthy. The output often differs from
	// check to check, and each difference would be a write to the Raft log.
	unhealthySince time.Time
	healthOutput   string
}

func exitOf(st runtime.Status) overview.Exit {
	return overview.Exit{At: st.FinishedAt.UTC(), Ran: st.FinishedAt.Sub(st.StartedAt), Code: st.ExitCode,
		OOMKilled: st.OOMKilled}
}

// noteExit records the end of a container's task, unless the container has been started again.
func (s *Store) noteExit(e *entry, taskID string, exit overview.Exit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := &e.history; e.record.TaskID == taskID && h.interrupted != taskID {
		h.crashes, h.startedAt = h.crashes.With(exit), time.Time{}
	}
}

// Failures returns the failing containers. tasks may be nil.
func (s *Store) Failures(now time.Time, tasks Tasks) api.ContainerFailures {
	health := map[string]*container.Health{}
	for _, r := range s.Records() { // the agent calls the store with its own lock held, so mu must not be held here
		if tasks != nil && r.Wanted {
			health[r.ID] = tasks.Health(r.TaskID)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]overview.Container, 0, len(s.entries))
	for id, e := range s.entries {
		e.history.noteHealth(now, health[id])
		all = append(all, e.describe(now))
	}
	return overview.ReportFailures(all)
}

func (h *history) noteHealth(now time.Time, health *container.Health) {
	switch {
	case health == nil || health.Status != container.Unhealthy:
		h.unhealthySince, h.healthOutput = time.Time{}, ""
	case h.unhealthySince.IsZero():
		// Without a swarm, Failures is only called when a user asks, which may be long after the first failure.
		if i := max(len(health.Log)-health.FailingStreak, 0); i < len(health.Log) {
			now = health.Log[i].End
		}
		h.unhealthySince, h.healthOutput = now.UTC(), reportable(agent.FailedCheck(health))
	}
}

// describe is called with mu held.
func (e *entry) describe(now time.Time) overview.Container {
	r, h := &e.record, &e.history
	c := overview.Container{
		ID: r.ID, Name: reportable(r.Name), Crashes: h.crashes, Stopped: r.Stopped,
		Active:           r.Wanted || r.restartsAfter(h.crashes.Last.Code),
		RetriesExhausted: r.policy().MaximumRetryCount > 0 && r.Restarts >= r.policy().MaximumRetryCount,
		UnhealthySince:   h.unhealthySince, HealthOutput: h.healthOutput,
	}
	if !h.startedAt.IsZero() {
		c.Uptime = now.Sub(h.startedAt)
	}
	return c
}

// reportable returns a text in a form that the managers accept.
func reportable(text string) string {
	if runes := []rune(text); len(runes) > failureTextMax {
		text = string(runes[:failureTextMax]) + "…"
	}
	return validate.SanitizeMessage(text)
}

// mayBeFailing reports whether a change of the container can change the result of Failures. It is called with mu held.
func (e *entry) mayBeFailing() bool {
	last := e.history.crashes.Last
	return e.record.Restarts > 0 || last.OOMKilled || !e.history.unhealthySince.IsZero()
}

// announceFailures calls FailuresChanged if changed is set.
func (s *Store) announceFailures(changed bool) {
	if changed && s.cfg.FailuresChanged != nil {
		s.cfg.FailuresChanged()
	}
}
