package daemon

import (
	"context"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/store"
)

// serveMetrics serves metrics-addr until ctx ends. A failure is only a condition, because the node works without it.
func (d *Daemon) serveMetrics(ctx context.Context) {
	d.cfg.Metrics.Serve(ctx, d.metrics.Handler(), func(err error) {
		var conditions []api.Condition
		if err != nil {
			d.cfg.Logger.Warn("failed to serve metrics", "error", err)
			conditions = []api.Condition{{Code: problem.MetricsUnavailable, Object: "metrics-addr",
				Message: "failed to serve metrics: " + err.Error()}}
		}
		d.capabilities.setConditions("metrics", conditions)
		d.requestReport()
	})
}

// countRestarts skips the old commits that a manager replays when it starts. They would look like a crash loop.
func (d *Daemon) countRestarts(batch store.Batch) {
	if mgr := d.cluster.Manager(); mgr != nil && mgr.CaughtUp() {
		d.metrics.Committed(batch)
	}
}
