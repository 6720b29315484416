package leader

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate/localvolumes"
)

// The tests in this file select among several copies of a volume.

func (m *diskModel) runBackup(volume string) (nodeID string) {
	spec := volumeSpec("backup", 1, "stay", volume)
	spec.Mode = jobSpec("", 1, 1).Mode
	id := m.deploy(spec)
	nodeID = m.view().TasksByService(id)[0].NodeID
	m.commit(api.Delete(m.view().Service(id)))
	m.rest()
	return nodeID
}

func TestSlotReturnsWithAnotherNumber(t *testing.T) {
	m := newDiskModel(t, 3)
	id := m.deploy(volumeSpec("db", 2, "", "data"))
	m.report(m.view().TasksByNode("n1")[0], swarm.TaskStateFailed) // scaling down removes this slot
	m.scale(id, 1)
	m.mustBeAt(id, "2:n2")
	m.setDefault("stay")
	m.rest()
	m.commit(api.Delete(m.view().Service(id)), api.Delete(m.view().Node("n1")))
	m.setAvailability("n2", swarm.NodeAvailabilityDrain)
	id = m.deploy(volumeSpec("db", 1, "", "data"))
	m.mustWait(id, "volume data is on node n2")
	m.setAvailability("n2", swarm.NodeAvailabilityActive)
	m.mustBeAt(id, "1:n2")
	m.scale(id, 2)
	m.mustBeAt(id, "1:n2 2:n3")
}

func TestStandbyTaskWaitsBesideTheData(t *testing.T) {
	m := newDiskModel(t, 3)
	id := m.deploy(volumeSpec("web", 1, "stay", "site"))
	standby := *m.running(id)[0]
	standby.Slot, standby.NodeID, standby.Standby = 2, "", true
	if at := localvolumes.Locate(m.view(), &standby); len(at.Nodes) != 1 || at.Nodes[0] != "n1" {
		t.Errorf("%+v", at)
	}
}

func TestReplicasFollowASharedVolume(t *testing.T) {
	m := newDiskModel(t, 3)
	m.mustBeAt(m.deploy(volumeSpec("app", 1, "stay", "static")), "1:n1")
	m.mustBeAt(m.deploy(volumeSpec("web", 3, "stay", "static")), "1:n1 2:n1 3:n1")

	m = newDiskModel(t, 4)
	db := m.deploy(volumeSpec("db", 3, "stay", "data"))
	exporter := m.deploy(volumeSpec("exporter", 1, "stay", "data"))
	if notes := localvolumes.OtherCopies(m.view(), m.view().Service(exporter), m.running(exporter)); len(notes) != 1 {
		t.Errorf("the copies that the exporter does not see are not reported: %+v", notes)
	}
	m.scale(db, 4)
	m.mustBeAt(db, "1:n1 2:n2 3:n3 4:n4")
}

func TestJobUsesTheCurrentCopy(t *testing.T) {
	m := newDiskModel(t, 3)
	m.scale(m.deploy(volumeSpec("db", 3, "stay", "data")), 1)
	m.rest()
	if got := m.runBackup("data"); got != "n1" {
		t.Errorf("the job ran on %q, with the copy of a slot that is scaled down", got)
	}

	m = newDiskModel(t, 2)
	db := m.deploy(volumeSpec("db", 1, "", "data"))
	m.runBackup("data")
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.mustBeAt(db, "1:n2")
	m.setAvailability("n1", swarm.NodeAvailabilityActive)
	if got := m.runBackup("data"); got != "n2" {
		t.Errorf("the job ran on %q, which the database has left", got)
	}
}

func TestBindingIsForgottenWhenItsServiceHasLeft(t *testing.T) {
	m := newDiskModel(t, 2)
	id := m.deploy(volumeSpec("db", 1, "stay", "data"))
	m.update(id, withLabel(labels.Volume, "move"))
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.mustBeAt(id, "1:n2")
	m.setAvailability("n1", swarm.NodeAvailabilityActive)
	m.commit(api.Delete(m.view().Service(id)))
	m.rest()
	m.mustWait(m.deploy(volumeSpec("db", 1, "stay", "data")), "exists on several nodes")
}

// An operator opts out, loses the data in a drain, and follows the advice.
func TestReturnToTheCopyThatWasLeftBehind(t *testing.T) {
	m := newDiskModel(t, 2)
	m.setDefault("stay")
	id := m.deploy(volumeSpec("db", 1, "", "data"))
	m.update(id, withLabel(labels.Volume, "move"))
	if m.rest(); localvolumes.Describe(m.view(), "data", "n1").Status != "unbound" {
		t.Error("the copy is still shown as bound")
	}
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.mustBeAt(id, "1:n2")
	m.setAvailability("n1", swarm.NodeAvailabilityActive)
	m.update(id, withoutPolicy)
	m.rest()
	m.commit(api.Create(api.NewVolumeBinding("data", m.view().Node("n1")))) // as a job leaves it
	ops, _, err := localvolumes.Rebind(m.view(), "data", "", m.view().Node("n1"))
	m.must(ops, err)
	m.mustBeAt(id, "1:n1")
}

func TestOldCopyDoesNotAttractAServiceWithHistory(t *testing.T) {
	m := newDiskModel(t, 2)
	m.disks["n2"]["data"] = 1
	m.rest()
	id := m.deploy(volumeSpec("db", 1, "", "data"))
	m.disks["n1"]["data"] = 1
	m.rest()
	m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
	m.mustBeAt(id, "1:n2")
}

func TestReleaseGivesAnEmptyVolume(t *testing.T) {
	m := newDiskModel(t, 2)
	id := m.deploy(volumeSpec("db", 1, "stay", "data"))
	m.disks["n2"]["data"] = 1
	m.scale(id, 0)
	m.rest()
	m.must(localvolumes.Release(m.view(), "data", "n1"))
	m.scale(id, 1)
	m.mustWait(id, "has a released copy of volume data")
	delete(m.disks["n2"], "data")
	m.mustBeAt(id, "1:n2")
}

func TestVolumeNamedAfterItsNodeCannotMove(t *testing.T) {
	m := newDiskModel(t, 2)
	m.setDefault("stay")
	m.mustBeAt(m.deploy(volumeSpec("db", 1, "", "data-{{.Node.ID}}")), "1:n1")
	m.disks["n1"]["data-n1"] = 1
	m.rest()
	if err := m.startMove("data-n1", "n2"); err == nil || !strings.Contains(err.Error(), "through the template") {
		t.Errorf("%v", err)
	}
}

func TestOverlappingUpdatesCauseAWarning(t *testing.T) {
	m := newDiskModel(t, 1)
	spec := volumeSpec("db", 1, "stay", "data")
	spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
	id := m.deploy(spec)
	if got := localvolumes.Warning(m.view(), m.view().Service(id)); !strings.Contains(got, "at the same time") {
		t.Errorf("warning %q", got)
	}
}

func TestBindingsThatARollbackWouldEnd(t *testing.T) {
	m := newDiskModel(t, 3)
	m.setDefault("stay")
	m.mustBeAt(m.deploy(volumeSpec("db", 1, "", "data")), "1:n1")
	for _, test := range []struct {
		version               int
		upgrade, policy, want string
	}{{4, "pending", "move", "db"}, {4, "pending", "stay", ""}, {4, "", "move", ""}, {5, "pending", "move", ""}} {
		c := *m.view().Cluster()
		c.ClusterVersion.Managers = test.version
		c.Spec.Labels = map[string]string{api.LabelUpgrade: test.upgrade, labels.DefaultVolume: test.policy}
		m.commit(api.Update(&c))
		if got := localvolumes.Describe(m.view(), "data", "n1").UnboundByRollback; strings.Join(got, " ") != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
