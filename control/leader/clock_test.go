package leader

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

const wrongBy = 400 * 24 * time.Hour

// TestNothingWaitsForAWrongClock corrects the leader's clock at every second of an update with a failed task.
func TestNothingWaitsForAWrongClock(t *testing.T) {
	for _, order := range []swarm.UpdateOrder{swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst} {
		for seconds := range 30 {
			m := newModel(t, 3)
			m.now = m.now.Add(wrongBy)
			spec := replicatedSpec("web", 3)
			spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Delay: 4 * time.Second, Monitor: 3 * time.Second,
				Order: order, FailureAction: swarm.UpdateFailureActionContinue}
			id := m.create(spec)
			m.settle(time.Minute)
			for version := 2; version <= 9; version++ {
				image := fmt.Sprint("shoal/whoami:v", version)
				m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = image })
				m.report(m.running(id)[0], swarm.TaskStateFailed)
				if version == 2 {
					m.settle(time.Duration(seconds) * time.Second)
					m.now = m.now.Add(-wrongBy)
				}
				m.settle(time.Minute)
				m.report(m.running(id)[version%3], swarm.TaskStateFailed)
				m.settle(time.Minute)
				m.mustRun(id, 3)
				for _, task := range m.running(id) {
					if state := m.view().Service(id).UpdateStatus.State; task.Spec.ContainerSpec.Image != image ||
						state != swarm.UpdateStateCompleted {
						t.Fatalf("%s, corrected after %d s: the update to %s is %s:\n%s", order, seconds, image, state,
							m.dump(id))
					}
				}
			}
		}
	}
}

func TestScheduleContinuesAfterTheClockIsCorrected(t *testing.T) {
	for _, hoursWrong := range []time.Duration{0, 3} {
		m := newModel(t, 1)
		m.now = m.now.Truncate(time.Hour).Add(wrongBy + 30*time.Minute)
		spec := jobSpec("hourly", 1, 1)
		spec.Labels = map[string]string{labels.Schedule: "0 * * * *"}
		id := m.create(spec)
		m.settle(hoursWrong * time.Hour)
		m.now = m.now.Truncate(time.Hour).Add(30*time.Minute - wrongBy)
		m.settle(2 * time.Hour)
		s := m.view().Service(id)
		if s.JobStatus == nil || s.JobStatus.JobIteration.Index != uint64(hoursWrong)+1 ||
			s.LastRun().Result != api.RunComplete {
			t.Errorf("after %d wrong and 2 correct hours: %+v", hoursWrong, s.Job.Runs)
		}
	}
}
