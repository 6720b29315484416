package orchestrate_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/orchestratetest"
)

func TestDevicesBelongToTheVersionOfATask(t *testing.T) {
	one, none := map[string]string{labels.Devices: "/dev/a"}, map[string]string{}
	for _, change := range [][2]map[string]string{{one, none}, {none, one}} {
		s := orchestratetest.New(1)
		s.Change(func(spec *swarm.ServiceSpec) { spec.Labels = change[0] })
		old := s.Task("a", 1, "n1", running, time.Hour)
		s.Change(func(spec *swarm.ServiceSpec) { spec.Labels = change[1] })
		step(t, s, "update", "new 1 later")

		paused := s.S.Copy()
		paused.UpdateStatus.State = swarm.UpdateStatePaused
		got := orchestrate.NewReplacement(s.Now, s, "b", paused, old).ServiceLabels
		if !labels.SameTasks(got, change[0]) {
			t.Errorf("%v: a restart during a pause has the labels %v", change, got)
		}
		paused.RollBack(s.Now, "")
		if !orchestrate.IsDirty(paused, s.TaskMap["new001"], nil) || orchestrate.IsDirty(paused, old, nil) {
			t.Errorf("%v: the rollback does not restore the devices", change)
		}
	}
}
