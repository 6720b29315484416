package leader

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/backup"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/store"
)

func withoutPolicy(s *swarm.ServiceSpec) { delete(s.Labels, labels.Volume) }

func withVolumes(volumes ...string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = volumeSpec("", 1, "", volumes...).TaskTemplate.ContainerSpec.Mounts
	}
}

func (m *diskModel) db() string { return m.view().ServiceByName("db").ID }

// Each case starts with a service that had another policy, then got the label stay, and was moved from n1 to n2.
func TestOnlyAnOperatorEndsABinding(t *testing.T) {
	redeploy := func(m *diskModel, spec swarm.ServiceSpec) {
		m.commit(api.Delete(m.view().Service(m.db())))
		m.rest()
		m.deploy(spec)
	}
	for name, change := range map[string]func(m *diskModel, saved *store.View){
		"rollback": func(m *diskModel, _ *store.View) { m.rollBack(m.db()) },
		"automatic rollback": func(m *diskModel, _ *store.View) {
			s := m.view().Service(m.db()).Copy()
			s.RollBack(m.now, "update rolled back")
			s.PreviousSpec = nil
			m.commit(api.Update(s))
		},
		"rollback and update": func(m *diskModel, _ *store.View) {
			m.rollBack(m.db())
			m.rest()
			m.update(m.db(), func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
		},
		"older file": func(m *diskModel, _ *store.View) { m.update(m.db(), withoutPolicy) },
		"stack rm":   func(m *diskModel, _ *store.View) { redeploy(m, volumeSpec("db", 1, "", "data")) },
		"global for a while": func(m *diskModel, _ *store.View) {
			redeploy(m, globalSpec("db"))
			redeploy(m, volumeSpec("db", 1, "", "data"))
		},
		"default policy": func(m *diskModel, _ *store.View) {
			m.setDefault("stay")
			m.update(m.db(), withoutPolicy)
			m.rest()
			m.setDefault("move")
		},
		"snapshot restore": func(m *diskModel, saved *store.View) {
			ops, _ := backup.Merge(time.Now(), m.view(), saved, api.NewID)
			m.commit(ops...)
		},
		"mount removed and added": func(m *diskModel, _ *store.View) {
			m.update(m.db(), func(s *swarm.ServiceSpec) { withoutPolicy(s); withVolumes()(s) })
			m.rest()
			m.update(m.db(), withVolumes("data"))
		},
		"scaled to zero": func(m *diskModel, _ *store.View) {
			m.update(m.db(), withoutPolicy)
			m.scale(m.db(), 0)
			m.rest()
			m.scale(m.db(), 1)
		},
	} {
		for _, before := range []string{"", "move"} {
			t.Run(name+"/"+before, func(t *testing.T) {
				m := newDiskModel(t, 3)
				m.strict = true
				id := m.deploy(volumeSpec("db", 1, before, "data"))
				saved := m.view()
				m.update(id, withLabel(labels.Volume, "stay"))
				m.rest()
				if err := m.startMove("data", "n2"); err != nil {
					t.Fatal(err)
				}
				m.mustBeAt(id, "1:n2")
				change(m, saved)
				m.mustBeAt(m.db(), "1:n2")
				m.setAvailability("n2", swarm.NodeAvailabilityDrain)
				m.mustWait(m.db(), "volume data is on node n2, which is drained")
				m.commit(api.Delete(m.view().Node("n2")))
				m.mustWait(m.db(), "volume data is on node n2, which was removed")

				m.strict = false
				m.update(m.db(), withoutPolicy)
				m.update(m.db(), withLabel(labels.Volume, "move"))
				m.rest()
				m.mustRun(m.db(), 1)
			})
		}
	}
}

func TestJobWithoutALabelFollowsABoundVolume(t *testing.T) {
	m := newDiskModel(t, 2)
	m.deploy(volumeSpec("db", 1, "stay", "data"))
	m.setAvailability("n1", swarm.NodeAvailabilityPause)
	spec := volumeSpec("backup", 1, "", "data")
	spec.Mode = jobSpec("", 1, 1).Mode
	m.mustWait(m.deploy(spec), "volume data is on node n1, which is paused")
}

// olderCopies returns the nodes with data that the tasks of db have left behind.
func (m *diskModel) olderCopies() string {
	m.rest()
	var nodes []string
	for _, c := range localvolumes.OtherCopies(m.view(), m.view().Service(m.db()), m.view().TasksByService(m.db())) {
		if c.LeftBehind {
			nodes = append(nodes, c.NodeID)
		}
	}
	slices.Sort(nodes)
	return strings.Join(nodes, " ")
}

func (m *diskModel) mustHaveLeft(want string) {
	m.t.Helper()
	if got := m.olderCopies(); got != want {
		m.t.Fatalf("data was left behind on %q, want %q:\n%s", got, want, m.dump(m.db()))
	}
}

func TestSwitchToTheOlderCopyInOneStep(t *testing.T) {
	for _, policy := range []string{"", "move"} {
		m := newDiskModel(t, 2)
		id := m.deploy(volumeSpec("db", 1, policy, "data", "wal"))
		m.now = m.now.Add(time.Hour)
		m.kill("n1")
		m.mustBeAt(id, "1:n2")
		m.mustHaveLeft("n1")
		m.revive("n1")
		m.setAvailability("n1", swarm.NodeAvailabilityPause)
		m.commit(api.Delete(m.view().Service(id))) // the error must outlast the task history
		m.rest()
		id = m.deploy(volumeSpec("db", 1, policy, "data", "wal"))
		m.setAvailability("n1", swarm.NodeAvailabilityActive)
		m.mustHaveLeft("n1")

		for _, to := range []string{"n1", "n2"} { // the operator can also undo the switch
			ops, status, err := localvolumes.Rebind(m.view(), "data", "", m.view().Node(to))
			m.must(ops, err)
			m.mustBeAt(id, "1:"+to)
			m.mustHaveLeft("")
			if got := fmt.Sprint(status.Volumes, len(m.disks["n1"]), len(m.disks["n2"])); got != "[data wal] 2 2" {
				t.Errorf("switched volumes and remaining copies: %s", got)
			}
		}
	}
}

// A switch includes all of a task's volumes that the target has, whichever of them the previous node has lost. The task
// then runs, or its message names a volume that is still missing or on the previous node.
func TestSwitchAfterTheNodeLostVolumes(t *testing.T) {
	all := []string{"a", "b", "c"}
	subset := func(bits int) (volumes []string) {
		for i, volume := range all {
			if bits>>i&1 == 1 {
				volumes = append(volumes, volume)
			}
		}
		return volumes
	}
	for bits := range 8 * 7 {
		lost, copied := subset(bits%8), subset(bits/8+1)
		t.Run(fmt.Sprint("lost", lost, "copied", copied), func(t *testing.T) {
			m := newDiskModel(t, 2)
			id := m.deploy(volumeSpec("db", 1, "stay", all...))
			m.scale(id, 0)
			m.rest()
			for _, volume := range copied {
				m.disks["n2"][volume] = 1
			}
			for _, volume := range lost {
				delete(m.disks["n1"], volume)
			}
			m.rest()
			ops, status, err := localvolumes.Rebind(m.view(), copied[0], "", m.view().Node("n2"))
			m.must(ops, err)
			if !slices.Equal(status.Volumes, copied) {
				t.Fatalf("switched %v", status.Volumes)
			}
			// Earlier releases required one command for each lost volume.
			for _, volume := range copied[1:] {
				for from, isValid := range map[string]bool{"": true, "n1": slices.Contains(lost, volume), "n9": false} {
					ops, _, err := localvolumes.Rebind(m.view(), volume, from, m.view().Node("n2"))
					if (err == nil) != isValid {
						t.Fatalf("switch %s again, from %q: %v", volume, from, err)
					}
					m.must(ops, nil)
				}
			}
			m.scale(id, 1)
			if len(copied) == len(all) {
				m.mustBeAt(id, "1:n2")
				return
			}
			left := subset(^(bits/8 + 1))
			if slices.Contains(lost, left[0]) {
				m.mustWait(id, "volume "+left[0]+" is missing from node n1")
			} else {
				m.mustWait(id, "volume "+left[0]+" is on node n1")
			}
		})
	}
}

func TestReleaseAcceptsTheNewCopy(t *testing.T) {
	m := newDiskModel(t, 3)
	id := m.deploy(volumeSpec("db", 1, "", "data"))
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.mustHaveLeft("n1")
	first := m.running(id)[0].ID
	m.must(localvolumes.Release(m.view(), "data", "n1"))
	if m.mustHaveLeft(""); m.running(id)[0].ID != first {
		t.Error("the release restarted the task")
	}

	// The release no longer applies after the task has used that copy again.
	m.setAvailability("n1", swarm.NodeAvailabilityActive)
	m.setAvailability("n2", swarm.NodeAvailabilityDrain)
	m.mustBeAt(id, "1:n1")
	m.now = m.now.Add(time.Hour)
	m.setAvailability("n1", swarm.NodeAvailabilityDrain)
	m.mustHaveLeft("n1")
}

func TestUnusedCopiesThatAreNoError(t *testing.T) {
	m := newDiskModel(t, 3)
	m.scale(m.deploy(volumeSpec("db", 3, "", "data")), 1)
	m.mustHaveLeft("")

	m = newDiskModel(t, 2)
	m.deploy(volumeSpec("db", 1, "stay", "data"))
	m.now = m.now.Add(time.Hour)
	m.disks["n2"]["data"] = 1 // a restored backup
	m.mustHaveLeft("")
}

func TestDeploymentDuringAMove(t *testing.T) {
	constrain := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname!=n2"}}
	}
	for name, change := range map[string]func(m *diskModel){
		"constraint": func(m *diskModel) { m.update(m.db(), constrain) },
		"new volume": func(m *diskModel) { m.update(m.db(), withVolumes("data", "new")) },
		"old volume": func(m *diskModel) { m.update(m.db(), withVolumes("data", "old")) },
		"no label":   func(m *diskModel) { m.update(m.db(), withoutPolicy) },
		"new service": func(m *diskModel) {
			m.createAgain(volumeSpec("web", 1, "stay", "data", "old"))
		},
	} {
		// The change arrives after each possible number of steps, until the move is committed.
		for steps := 0; ; steps++ {
			m := newDiskModel(t, 2)
			m.deploy(volumeSpec("db", 1, "stay", "data"))
			m.disks["n1"]["old"] = 0
			m.rest()
			if err := m.startMove("data", "n2"); err != nil {
				t.Fatal(err)
			}
			for i := range steps {
				m.plan()
				m.act([]string{"n1", "n2"}[i%2])
			}
			if localvolumes.FindMove(m.view(), "data", "n1") == nil {
				break
			}
			change(m)
			for range 5 { // the target is slow, so the new task can start on the source
				m.plan()
				m.act("n1")
			}
			m.rest()
			for _, s := range m.view().Services() {
				if len(m.running(s.ID)) != 1 {
					t.Errorf("%s after %d steps: %s is down:\n%s", name, steps, s.Spec.Name, m.dump(s.ID))
				}
			}
		}
	}
}

func TestSharedVolumeFailsOverOnlyToItsData(t *testing.T) {
	for options, want := range map[bool]string{false: "1:n3", true: "1:n2"} {
		m := newDiskModel(t, 3)
		m.node("n1", func(n *api.Node) { n.Volumes.Shared = []string{"data"} })
		spec := volumeSpec("db", 1, "stay", "data")
		if options {
			spec.TaskTemplate.ContainerSpec.Mounts[0].VolumeOptions = &mount.VolumeOptions{DriverConfig: &mount.Driver{
				Options: map[string]string{"type": "none", "o": "bind", "device": "/mnt/nfs"},
			}}
		}
		id := m.createAgain(spec)
		m.settle(time.Minute)
		m.kill("n1")
		m.settle(time.Hour)
		m.node("n3", func(n *api.Node) { n.Volumes.Shared = []string{"data"} })
		if m.settle(time.Minute); m.placement(id) != want {
			t.Errorf("with options %t, want %s:\n%s", options, want, m.dump(id))
		}
	}
}
