package agent

import (
	"context"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/internal/wait"
)

// outdatedPoll is how often a task checks whether its volume is still older than a standby copy.
const outdatedPoll = 250 * time.Millisecond

// awaitCurrentCopy keeps a task from mounting a volume while newer data may exist. A saved task waits until the leader
// has sent the current assignments, because the volume may have been failed over, or its disk may have been restored.
func (w *taskRunner) awaitCurrentCopy(ctx context.Context, volume string) error {
	if _, t := w.current(); t.Standalone() {
		return nil
	}
	for _, s := range w.a.Assigned().VolumeStandbys {
		if !w.a.HasAssignment() && s.To != w.a.cfg.Self.ID && slices.Contains(s.Volumes, volume) {
			select {
			case <-w.a.hasAssignment:
			case <-ctx.Done():
			}
		}
	}
	for {
		if _, outdated := w.a.OutdatedVolumes()[volume]; !outdated {
			return ctx.Err()
		}
		if err := wait.Sleep(ctx, outdatedPoll); err != nil {
			return err
		}
	}
}

// OutdatedVolumes returns the value of api.ReportedState.OutdatedVolumes. The leader stops the tasks of these volumes.
func (a *Agent) OutdatedVolumes() (outdated map[string]uint64) {
	for _, s := range a.Assigned().VolumeStandbys {
		if s.Round == 0 || s.From != a.cfg.Self.ID {
			continue
		}
		self := &api.Node{ReportedState: api.ReportedState{Volumes: a.cfg.Volumes.Inventory()}}
		for _, volume := range s.Volumes {
			created, _ := self.VolumeOrigin(volume)
			if round := a.cfg.Volumes.StandbyRound(volume); created != 0 && round < s.RoundOf(volume, s.From, created) {
				if outdated == nil {
					outdated = map[string]uint64{}
				}
				outdated[volume] = round
			}
		}
	}
	return outdated
}
