package leader

import (
	"fmt"
	"testing"

	"shoal/control/api"
	"shoal/control/orchestrate/localvolumes"
)

// findCopy lets n2 report a standby copy that the managers have never stored.
func (m *diskModel) findCopy(from string) {
	m.node("n2", func(n *api.Node) {
		n.Standbys = []api.StandbyReport{{ID: "found", Volumes: []string{"data", "logs"}, From: from, Time: m.now}}
	})
}

func TestNoTaskStartsEmptyBesideAnUnknownCopy(t *testing.T) {
	decisions := map[string]func(m *diskModel, id, from string){
		"failover": func(m *diskModel, id, _ string) {
			m.must(m.failoverOps(""))
			m.mustUseStandby(id, "n2")
		},
		"release": func(m *diskModel, id, from string) {
			m.must(localvolumes.Release(m.view(), "data", from))
			m.mustWait(id, "volume logs")
			m.must(localvolumes.Release(m.view(), "logs", from))
			m.mustBeAt(id, "1:n1")
			if copies := m.view().Standbys("data"); len(copies) != 1 || copies[0].Discard {
				m.t.Fatalf("the release did not keep the copy: %v", copies)
			}
		},
	}
	for name, decide := range decisions {
		for _, policy := range []string{"stay", ""} {
			for _, from := range []string{"unknown", "n3"} {
				for _, adopted := range []bool{false, true} {
					t.Run(fmt.Sprint(name, ",", policy, ",", from, ",", adopted), func(t *testing.T) {
						m := newDiskModel(t, 3)
						m.rest()
						m.findCopy(from)
						if adopted {
							m.rest()
						}
						id := m.deploy(volumeSpec("db", 1, policy, "data", "logs"))
						m.mustWait(id, "netctl volume failover data", "netctl volume release data")
						decide(m, id, from)
					})
				}
			}
		}
	}
}

func TestUnknownCopyReplacesAVolumeOfAnotherNode(t *testing.T) {
	m := newDiskModel(t, 3)
	id := m.deploy(volumeSpec("db", 1, "stay", "data", "logs"))
	m.findCopy("unknown")
	m.mustBeAt(id, "1:n1")
	m.commit(api.Delete(m.view().Node("n1")))
	m.mustWait(id, "netctl volume failover --standby found data")
	m.must(m.failoverOps("found"))
	m.mustUseStandby(id, "n2")
}

func TestCacheIgnoresAnUnknownCopy(t *testing.T) {
	m := newDiskModel(t, 2)
	m.findCopy("unknown")
	m.mustBeAt(m.deploy(volumeSpec("cache", 1, "move", "data")), "1:n1")
}
