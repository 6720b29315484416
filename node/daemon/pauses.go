package daemon

import (
	"context"
	"slices"
	"strings"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/internal/wait"
)

const (
	// pauseCheck is the interval at which the daemon looks for failed thaws.
	pauseCheck = 5 * time.Second
	// namedCgroups is the number of frozen cgroups that a report lists.
	namedCgroups = 3
)

// reportFailedThaws reports the containers that a pause has left frozen, until ctx ends.
func (d *Daemon) reportFailedThaws(ctx context.Context) {
	var reported []api.Condition
	for d.host.Freezer != nil && wait.Tick(ctx, pauseCheck) == nil {
		var found []api.Condition
		if cgroups, err := d.host.Freezer.Stuck(); len(cgroups) > 0 {
			found = problem.Conditions(problem.ThawFailed,
				"these cgroups are still frozen: "+strings.Join(cgroups[:min(len(cgroups), namedCgroups)], ", "))
		} else if err != nil {
			found = problem.Conditions(problem.ThawFailed, "failed to check the paused containers: "+err.Error())
		}
		if !slices.Equal(found, reported) {
			reported = found
			d.capabilities.setConditions("pauses", found)
			d.requestReport()
		}
	}
}
