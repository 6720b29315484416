package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/internal/wait"
)

// awaitAccept waits until the task accepts connections on its ports, at most for the service's ReadyTimeout: a task
// that never listens still becomes ready. A job's task must listen only if it publishes a port, because a job may
// use a server's image. It reports whether the wait timed out.
func (w *taskRunner) awaitAccept(ctx context.Context, t *api.Task) (timedOut bool) {
	settings, _ := labels.Parse(t.ServiceLabels) // the managers refuse invalid labels
	if settings.ReadyWhenStarted || t.JobIteration != nil && len(t.Ports) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, settings.ReadyTimeout)
	defer cancel()
	ports, all := w.listenPorts(t)
	began, told := time.Now(), false
	if len(ports) == 0 {
		return false
	}
	polls := wait.Backoff{Min: acceptPollMin, Max: acceptPollMax}
	if t.Standby || w.holds.Load() {
		polls.Max = heldPollMax
	}
	for range polls.Attempts(ctx) {
		if w.accepts(ctx, t, ports, all) {
			return false
		}
		if !told && time.Since(began) >= acceptReasonDelay {
			told = true
			w.setPendingReason(problem.CauseNotListening, notListeningReason(ports, all))
		}
	}
	return true
}

// closedPortsPoll is the longest pause between two probes of a running task whose published port is closed.
const closedPortsPoll = 5 * time.Second

// watchClosedPorts says in a running task's status message which published ports accept no connections. It returns
// when they all do.
func (w *taskRunner) watchClosedPorts(ctx context.Context, t *api.Task) {
	ports, all := w.listenPorts(t)
	if len(ports) == 0 || !all {
		return
	}
	backoff := wait.Backoff{Min: acceptPollMax, Max: closedPortsPoll}
	for poll := backoff.Min; wait.Sleep(ctx, poll) == nil; poll = backoff.Next(poll) {
		if w.status().State != swarm.TaskStateRunning {
			continue
		}
		var closed []string
		ports, _ = w.listenPorts(t) // a label change can correct the HTTP port
		for _, port := range ports {
			if !w.accepts(ctx, t, []uint16{port}, true) {
				closed = append(closed, fmt.Sprintf("%d/tcp", port))
			}
		}
		if w.unwanted() || ctx.Err() != nil {
			return
		}
		message, cause := startedMessage, api.ProblemCode("")
		if len(closed) > 0 {
			message, cause = problem.NotListeningText+strings.Join(closed, ", "), problem.CauseNotListening
		}
		if message != w.status().Message {
			w.update(func(st *swarm.TaskStatus) {
				if st.State == swarm.TaskStateRunning {
					st.Message, w.local.Cause = message, cause
				}
			})
		}
		if len(closed) == 0 {
			return
		}
	}
}

// acceptReasonDelay is how long a task may take to listen before its status gives the reason for the delay. Most tasks
// listen at once.
const acceptReasonDelay = time.Second

// notListeningReason returns the status text of a task that does not listen yet.
func notListeningReason(ports []uint16, all bool) string {
	if len(ports) > maxAwaitedPorts {
		return fmt.Sprintf("takes no requests yet: waiting until one of its %d ports accepts connections", len(ports))
	}
	words := make([]string, len(ports))
	for i, port := range ports {
		words[i] = fmt.Sprintf("%d/tcp", port)
	}
	join, verb := " or ", "accepts"
	if all && len(ports) > 1 {
		join, verb = " and ", "accept"
	}
	return fmt.Sprintf("takes no requests yet: waiting until %s %s connections", strings.Join(words, join), verb)
}

// setPendingReason sets the reason why the task is not running yet, which the API shows as the task's error.
func (w *taskRunner) setPendingReason(cause api.ProblemCode, reason string) {
	w.update(func(st *swarm.TaskStatus) {
		if api.Rank(st.State) < api.Rank(swarm.TaskStateRunning) {
			st.Err, w.local.Cause = reason, cause
		}
	})
}

// accepts reports whether the task accepts connections on all of the ports, or on one of them if all is false.
func (w *taskRunner) accepts(ctx context.Context, t *api.Task, ports []uint16, all bool) bool {
	if all {
		return w.a.cfg.Network.Accepts(ctx, t, ports)
	}
	return slices.ContainsFunc(ports, func(port uint16) bool { return w.a.cfg.Network.Accepts(ctx, t, []uint16{port}) })
}

// maxAwaitedPorts is up to how many published ports a task is expected to listen on all of them at once. More are
// mostly a range that the program opens port by port, as FTP servers and video bridges do.
const maxAwaitedPorts = 16

// listenPorts returns the TCP ports on which the task is expected to listen: all that it publishes or serves through
// the proxy, or any one of many (see maxAwaitedPorts), or else any one of those that its image exposes, since an image
// may name more ports than its program opens. In the node's own network only published ports count: there, another
// program may use a port of the image, or none.
func (w *taskRunner) listenPorts(t *api.Task) (ports []uint16, all bool) {
	for _, p := range t.Ports {
		if p.Protocol == "tcp" && p.TargetPort != 0 {
			ports = append(ports, uint16(p.TargetPort))
		}
	}
	if t.NeedsIngress() {
		ports = w.withHTTPPorts(t, ports)
	}
	if len(t.Ports)+len(ports) == 0 && !t.OnHost() {
		return w.local.Exposed, false
	}
	return ports, len(ports) <= maxAwaitedPorts
}
