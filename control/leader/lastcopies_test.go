package leader

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/overview"
)

// The original is on n1, and its standby copy is on n2. A node has the last current copy if it has the data that the
// service would continue with.
func TestLastCopiesFollowTheCurrentData(t *testing.T) {
	for fate, lose := range map[string]func(*diskModel){
		"intact":  func(*diskModel) {},
		"down":    func(m *diskModel) { m.kill("n1") },
		"removed": func(m *diskModel) { m.commit(api.Delete(m.view().Node("n1"))) },
		"missing": func(m *diskModel) { clear(m.disks["n1"]) },
		"re-created": func(m *diskModel) {
			delete(m.disks["n1"], "data")
			m.rest()
			m.disks["n1"]["data"] = 0
		},
	} {
		for _, third := range []string{"nothing", "unrelated volume", "newer copy", "unreachable copy", "failover"} {
			t.Run(fate+"/"+third, func(t *testing.T) {
				m, _ := newFailoverModel(t)
				if third == "unrelated volume" {
					m.disks["n3"]["data"] = 0
				} else if third != "nothing" {
					m.addStoppedCopy("n1", "n3")
				}
				lose(m)
				m.rest()
				holder := "n2"
				switch {
				case fate == "intact":
					holder = "n1"
				case third == "unreachable copy":
					m.kill("n3")
				case third == "newer copy":
					holder = "n3"
				case third == "failover":
					m.must(m.failoverOps(""))
					holder = "n3"
				}
				m.rest()
				for _, id := range []string{holder, "n2"} {
					if last := localvolumes.LastCopies(m.view(), id); (len(last) > 0) != (id == holder) {
						t.Errorf("%s has the current data, and the last copies on %s are %q", holder, id, last)
					}
				}
			})
		}
	}
}

func TestLastCopiesOfUnboundVolumes(t *testing.T) {
	m := newDiskModel(t, 2)
	for _, name := range []string{"only", "cache", "db" + api.OldCopyMark + "1"} {
		m.disks["n1"][name] = 1
	}
	m.disks["n2"]["cache"] = 1
	for _, want := range []string{"only", "cache, only"} {
		m.rest()
		if got := localvolumes.LastCopies(m.view(), "n1").String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if err := localvolumes.CheckNodeRemoval(m.view(), m.view().Node("n1")); err != nil {
			t.Errorf("an unbound volume prevents docker node rm: %v", err)
		}
		m.kill("n2")
	}
}

// The removal of a node ends the node's own problems. The service must report its lost volume from the same commit on,
// however far the planners have come.
func TestLostVolumeIsReportedWithoutAGap(t *testing.T) {
	for variant := range 4 {
		wasDown, hasStandby := variant&1 != 0, variant&2 != 0
		t.Run(fmt.Sprintf("down=%t,standby=%t", wasDown, hasStandby), func(t *testing.T) {
			m := newDiskModel(t, 3)
			id := m.deploy(volumeSpec("db", 1, "stay", "data", "logs"))
			if hasStandby {
				m.addStoppedCopy("n1", "n2")
			}
			if wasDown {
				m.kill("n1")
				m.rest()
			}
			m.commit(api.Delete(m.view().Node("n1")))
			for step := range 4 {
				v := m.view()
				found := overview.OfService(m.now, v, v.Service(id), v.TasksByService(id)).Problems
				found = slices.DeleteFunc(found, func(p overview.Problem) bool { return p.Severity != problem.Error })
				if len(found) != 1 || (found[0].Remedy == overview.FailOver) != hasStandby {
					t.Errorf("step %d: the errors are %+v", step, found)
				}
				m.plan()
				m.now = m.now.Add(2 * time.Second)
			}
		})
	}
}
