package agent

import (
	"context"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/wait"
)

// proxiedPolls is the pause between two checks for the connections of HTTP proxies.
var proxiedPolls = wait.Backoff{Min: 5 * time.Millisecond, Max: 200 * time.Millisecond}

// httpSettings returns the ports of the task that proxies may use, and the time to drain them. A label change replaces
// no task, so the service's current labels count as well as those that the task was created with.
func (w *taskRunner) httpSettings(t *api.Task) (ports []uint16, drain time.Duration) {
	original := labels.HTTPOf(t.ServiceLabels)
	ports, drain = original.Ports(), original.Drain
	if current := w.currentHTTP(t); len(current.Ports()) > 0 {
		ports, drain = append(ports, current.Ports()...), current.Drain
	}
	return ports, drain
}

// currentHTTP returns the proxy settings of the task's service. They are empty if the service was removed.
func (w *taskRunner) currentHTTP(t *api.Task) labels.HTTP {
	w.a.mu.Lock()
	s := w.a.assigned.Services[t.ServiceID]
	w.a.mu.Unlock()
	if s == nil {
		return labels.HTTP{}
	}
	return labels.HTTPOf(s.Spec.Labels)
}

// awaitProxied waits until the proxies have finished their requests to a draining task. A proxy closes each connection
// when it becomes idle, so the application may exit immediately on its stop signal afterwards.
func (w *taskRunner) awaitProxied(ctx context.Context, t *api.Task) {
	ports, drain := w.httpSettings(t)
	if len(ports) == 0 {
		return
	}
	limited, cancel := context.WithTimeout(ctx, drain)
	defer cancel()
	open := 0
	for range proxiedPolls.Attempts(limited) {
		var err error
		if open, err = w.a.cfg.Network.ProxiedConnections(w.id, ports); err != nil {
			w.a.cfg.Logger.Warn("failed to check for a stopping task's HTTP requests", "task", w.id, "error", err)
			return
		}
		if open == 0 {
			return
		}
	}
	if open > 0 && ctx.Err() == nil {
		w.a.cfg.Logger.Warn("failed to finish a task's HTTP requests within "+labels.HTTPDrain+", stopping it anyway",
			"task", w.id, "connections", open)
	}
}

// watchHTTPPorts checks the task's ports again after a label change, which replaces no task.
func (w *taskRunner) watchHTTPPorts(ctx context.Context, t *api.Task) {
	checked := labels.HTTPOf(t.ServiceLabels).Ports()
	for ctx.Err() == nil {
		if ports := w.currentHTTP(t).Ports(); !slices.Equal(ports, checked) {
			w.watchClosedPorts(ctx, t)
			checked = w.currentHTTP(t).Ports()
		}
		select {
		case <-ctx.Done():
		case <-w.reassigned:
		}
	}
}

// withHTTPPorts adds the ports that the proxy currently routes to.
func (w *taskRunner) withHTTPPorts(t *api.Task, ports []uint16) []uint16 {
	for _, port := range w.currentHTTP(t).Ports() {
		if !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	return ports
}
