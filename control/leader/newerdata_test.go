package leader

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/overview"
)

// arrangements returns every ordered selection of the names, including the empty selection.
func arrangements(names ...string) [][]string {
	all := [][]string{nil}
	for i, first := range names {
		for _, rest := range arrangements(slices.Delete(slices.Clone(names), i, i+1)...) {
			all = append(all, append([]string{first}, rest...))
		}
	}
	return all
}

// addData creates another instance of the volumes of n1, and returns the command that recovers it.
func (m *diskModel) addData(kind string) (command string) {
	m.now = m.now.Add(time.Minute)
	if kind == "old copy" {
		move := api.VolumeMove{}
		move.CreatedAt = m.now
		m.disks["n3"][move.OldCopyName("data")] = 1
		m.disks["n3"][move.OldCopyName("data2")] = 1
		return "`netctl volume export " + move.OldCopyName("data") + " | netctl volume import data NODE`"
	}
	report := api.StandbyReport{ID: kind, Volumes: []string{"data"}, From: "unknown", Time: m.now}
	command = "netctl volume failover --standby found data"
	if kind == "own" {
		report.From, command = "n1", "`netctl volume failover data`"
		s := &api.VolumeStandby{ID: kind, Volumes: report.Volumes, From: "n1", To: "n2", Stopped: "off"}
		m.commit(api.Create(s))
	}
	m.node("n2", func(n *api.Node) { n.Standbys = append(slices.Clone(n.Standbys), report) })
	return command
}

// offers returns the text of each problem that offers a command to replace the volume.
func (m *diskModel) offers(serviceID string) (texts []string) {
	v, now := m.view(), m.now.Add(time.Hour)
	problems := overview.OfService(now, v, v.Service(serviceID), v.TasksByService(serviceID)).Problems
	for _, s := range v.Standbys("data") {
		problems = append(problems, overview.OfStandby(now, v, s).Problems...)
	}
	for _, p := range problems {
		text := p.Reason + " " + p.Advice
		if strings.Contains(text, "netctl volume failover") || strings.Contains(text, "netctl volume release") {
			texts = append(texts, text)
		}
	}
	return texts
}

// An operator follows one problem, so each problem that offers a replacement must lead to the newest data.
func TestEveryOfferForALostVolumeNamesTheNewestData(t *testing.T) {
	for loss, lose := range map[string]func(*diskModel){
		"down":    func(m *diskModel) { m.kill("n1") },
		"removed": func(m *diskModel) { m.commit(api.Delete(m.view().Node("n1"))) },
		"missing": func(m *diskModel) {
			delete(m.disks["n1"], "data")
			m.rest()
			for _, task := range m.view().TasksByNode("n1") {
				m.report(task, swarm.TaskStateFailed)
			}
		},
	} {
		for _, kinds := range arrangements("own", "found", "old copy")[1:] {
			t.Run(fmt.Sprint(loss, kinds), func(t *testing.T) {
				m := newDiskModel(t, 3)
				id := m.deploy(volumeSpec("db", 1, "stay", "data"))
				var newest string
				for _, kind := range kinds {
					newest = m.addData(kind)
				}
				m.rest()
				for _, text := range m.offers(id) {
					if strings.Contains(text, "newer") {
						t.Errorf("the volume is intact, but a problem says: %s", text)
					}
				}
				lose(m)
				m.rest()
				offers := m.offers(id)
				if len(offers) == 0 && loss != "down" { // a node that is only down may return
					t.Error("no problem offers a replacement")
				}
				for _, text := range offers {
					isOwnNotice := strings.Contains(text, "--standby own") && kinds[len(kinds)-1] == "own"
					if !strings.Contains(text, newest) && !isOwnNotice {
						t.Errorf("a problem lacks %s: %s", newest, text)
					}
					if strings.Contains(text, "data2") {
						t.Errorf("a problem names another volume: %s", text)
					}
				}
			})
		}
	}
}
