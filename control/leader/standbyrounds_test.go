package leader

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/scheduler"
)

// contents is a volume or a standby copy on a disk. writes identifies the writes that it contains.
type contents struct {
	writes []int
	report api.StandbyReport
}

func (c contents) has(other contents) bool {
	return !slices.ContainsFunc(other.writes, func(w int) bool { return !slices.Contains(c.writes, w) })
}

// roundModel has nodes that number their rounds, and disks that can return to an earlier state.
type roundModel struct {
	*copyModel
	source  string
	volume  contents
	written int
	// kept contains the standby copies by node and ID.
	kept map[string]map[string]contents
}

func newRoundModel(t fataler) *roundModel {
	m := &roundModel{copyModel: &copyModel{diskModel: newDiskModel(t, 3)}, source: "n1",
		kept: map[string]map[string]contents{"n1": {}, "n2": {}, "n3": {}}}
	m.db = m.deploy(copiedSpec("db", "data"))
	m.writeAndCopy()
	return m
}

// settle lets the planners and the nodes react to each other. No round runs.
func (m *roundModel) settle() {
	for changed := true; changed; {
		m.rest()
		before := m.index
		for _, n := range m.view().Nodes() {
			if m.isUp(n.ID) {
				m.reportDisk(n)
			}
		}
		changed = m.index != before
	}
}

// revive starts a node. Its session begins with a report.
func (m *roundModel) revive(id string) {
	m.copyModel.revive(id)
	m.reportDisk(m.view().Node(id))
}

func (m *roundModel) reportDisk(n *api.Node) {
	var outdated map[string]uint64
	created, _ := n.VolumeOrigin("data")
	for _, s := range m.view().StandbysByNode(n.ID) {
		if round := m.volume.report.Round; n.ID == m.source && round < s.RoundOf("data", n.ID, created) {
			outdated = map[string]uint64{"data": round}
		}
		c, exists := m.kept[n.ID][s.ID]
		switch {
		case s.To != n.ID:
		case s.Discard && !m.survives(c, s.ID):
			m.t.Fatalf("the last copy of the writes %v is discarded: %+v, volume: %+v", c.writes, s, m.volume)
		case s.Discard:
			delete(m.kept[n.ID], s.ID)
		case !exists:
			m.kept[n.ID][s.ID] = contents{report: api.StandbyReport{ID: s.ID, Volumes: s.Volumes, From: s.From}}
		}
	}
	var reports []api.StandbyReport
	for _, id := range slices.Sorted(maps.Keys(m.kept[n.ID])) {
		reports = append(reports, m.kept[n.ID][id].report)
	}
	if !reflect.DeepEqual(n.Standbys, reports) || !maps.Equal(n.OutdatedVolumes, outdated) {
		m.node(n.ID, func(n *api.Node) { n.Standbys, n.OutdatedVolumes = reports, outdated })
	}
}

// survives reports whether another standby copy contains all writes of a copy.
func (m *roundModel) survives(c contents, id string) bool {
	for _, copies := range m.kept {
		for otherID, other := range copies {
			if otherID != id && other.has(c) {
				return true
			}
		}
	}
	return len(c.writes) == 0
}

func (m *roundModel) write() {
	if len(m.running(m.db)) > 0 {
		m.written++
		m.volume.writes = append(slices.Clip(m.volume.writes), m.written)
	}
}

func (m *roundModel) runRound() {
	s := localvolumes.CurrentStandby(m.view(), "data", m.source)
	if s == nil || !m.isUp(s.From) || !m.isUp(s.To) {
		return
	}
	c := m.kept[s.To][s.ID]
	switch r := &c.report; {
	case m.volume.report.Round < r.Round:
		r.Failure = api.StandbySourceOlder
	case !m.volume.has(c):
		m.t.Fatalf("a round replaces the writes %v with %v: %+v", c.writes, m.volume.writes, s)
	case c.has(m.volume) && !r.Time.IsZero():
		r.Time, r.Failure = m.now, ""
	default:
		m.volume.report.Round++
		r.Round, r.FirstRound = m.volume.report.Round, cmp.Or(r.FirstRound, m.volume.report.Round)
		r.Time, r.Failure, c.writes = m.now, "", m.volume.writes
	}
	m.kept[s.To][s.ID] = c
}

func (m *roundModel) writeAndCopy() {
	m.settle()
	m.write()
	m.runRound()
	m.settle()
}

// restoreVolume powers the source off, and starts it with an earlier state of its volume.
func (m *roundModel) restoreVolume(image contents) {
	m.kill(m.source)
	m.rest()
	m.volume = image
	m.revive(m.source)
	m.settle()
}

// restoreManagers replaces the stored copies. The reports of the nodes that are down return to the same time.
func (m *roundModel) restoreManagers(copies []*api.VolumeStandby, nodes []*api.Node) {
	for _, s := range m.copies() {
		m.commit(api.Delete(s))
	}
	for _, s := range copies {
		restored := *s
		restored.Meta = swarm.Meta{}
		m.commit(api.Create(&restored))
	}
	for _, old := range nodes {
		if m.isUp(old.ID) {
			m.reportDisk(m.view().Node(old.ID))
		} else {
			m.node(old.ID, func(n *api.Node) { n.Standbys, n.OutdatedVolumes = old.Standbys, old.OutdatedVolumes })
		}
	}
	m.elect()
}

func (m *diskModel) requestRound(nodeID string, acceptOlder bool) error {
	v := m.view()
	_, ops, err := localvolumes.RequestRound(m.now, v, scheduler.Load(v), v.Standbys("data"), m.s.NewID,
		localvolumes.RoundRequest{Volume: "data", FromID: nodeID, AcceptOlder: acceptOlder})
	if err != nil {
		return err
	}
	return m.try(ops...)
}

// newerCopy returns the ID of a reachable copy that a user can see to be newer than the volume, or "".
func (m *roundModel) newerCopy() string {
	for _, s := range m.copies() {
		dismissed := len(s.Origins) == 0 || s.Origins[0].Moved
		if m.isUp(s.To) && m.isUp(m.source) && s.From == m.source && !dismissed &&
			m.kept[s.To][s.ID].report.Round > m.volume.report.Round {
			return s.ID
		}
	}
	return ""
}

func TestOlderDataNeverReplacesNewerData(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		m := newRoundModel(r)
		var image contents
		var targets map[string]map[string]contents
		var copies []*api.VolumeStandby
		var nodes []*api.Node
		restored := false
		save := func() {
			restored = false
			image, copies, nodes, targets = m.volume, m.copies(), m.view().Nodes(), maps.Clone(m.kept)
			for id := range targets {
				targets[id] = maps.Clone(targets[id])
			}
		}
		save()
		m.writeAndCopy()
		for range 20 {
			node := rapid.SampledFrom([]string{"n1", "n2", "n3"}).Draw(r, "node")
			action := rapid.Uint32().Draw(r, "action") * 2654435761 % 19 // rapid prefers small numbers
			r.Logf("action %d on %s", action, node)
			switch action {
			case 0:
				m.kill(node)
			case 1, 2:
				m.revive(node)
			case 3, 14:
				m.pass(10 * time.Minute)
			case 4:
				if n := m.view().Node(node); node != m.source {
					m.setAvailability(node, map[bool]swarm.NodeAvailability{true: swarm.NodeAvailabilityDrain,
						false: swarm.NodeAvailabilityActive}[n.Spec.Availability == swarm.NodeAvailabilityActive])
				}
			case 5:
				save()
			case 6:
				restored = true
				m.restoreVolume(image)
			case 7, 12, 13: // the image of a server that is also the only manager
				if s := localvolumes.CurrentStandby(m.view(), "data", m.source); s != nil && node != "n3" {
					m.kill(s.To)
				}
				m.volume, restored = image, true
				m.revive(m.source)
				m.restoreManagers(copies, nodes)
			case 8:
				// Only the managers record that a volume has continued from older data. An earlier snapshot loses that
				// record, and the numbers alone cannot tell the two histories apart.
				if !restored {
					m.restoreManagers(copies, nodes)
				}
			case 9:
				// A restored copy stays older than the volume only if both are from one history.
				if !slices.ContainsFunc(slices.Collect(maps.Values(targets[node])), func(c contents) bool {
					return !m.volume.has(c)
				}) {
					m.kept[node] = maps.Clone(targets[node])
				}
			case 10:
				if m.requestRound(m.source, true) == nil {
					m.settle()
					save() // an earlier snapshot would lack the operator's choice
				}
			case 11:
				if m.startMove("data", node) == nil {
					m.source, m.volume.report = node, api.StandbyReport{}
					m.settle()
					save()
				}
			default:
				for range rapid.IntRange(1, 4).Draw(r, "rounds") {
					m.writeAndCopy()
				}
			}
			m.settle()
			if id := m.newerCopy(); id != "" {
				if len(m.running(m.db)) > 0 {
					r.Fatalf("the task runs although copy %s is newer", id)
				}
				if _, _, err := localvolumes.FindFailover(m.view(), "data", "", ""); err != nil {
					r.Fatalf("copy %s is newer: %v", id, err)
				}
			}
		}
		for _, n := range nodes {
			m.revive(n.ID)
		}
		m.writeAndCopy()
	})
}

func TestRestoredVolume(t *testing.T) {
	for name, choose := range map[string]func(m *roundModel){
		"failover": func(m *roundModel) {
			m.must(m.failoverOps(""))
			m.mustBeAt(m.db, "1:n2")
		},
		"accept": func(m *roundModel) {
			m.must(nil, m.requestRound("n1", true))
			for range 4 {
				m.writeAndCopy()
			}
			m.mustBeAt(m.db, "1:n1")
			m.expect("data n1>n2 stopped", "data n1>n3")
		},
		"the target is restored too": func(m *roundModel) {
			clear(m.kept["n2"])
			m.writeAndCopy()
			m.mustBeAt(m.db, "1:n1")
			m.expect("data n1>n2")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newRoundModel(t)
			monday := m.volume
			m.writeAndCopy()
			m.restoreVolume(monday)
			m.mustWait(m.db, "`netctl volume failover data`", "`netctl volume sync --accept-older data`")
			m.expect("data n1>n2 source-older")
			for _, err := range []error{m.startMove("data", "n3"), m.requestRound("n1", false)} {
				if !strings.Contains(fmt.Sprint(err), "is older than the standby copy") {
					t.Errorf("a request for the older volume: %v", err)
				}
			}
			choose(m)
		})
	}
}

// The managers learn of the copy's first round only after its volume has continued from older data on another node.
func TestMoveKeepsACopyWithUnknownRounds(t *testing.T) {
	m := newRoundModel(t)
	move := func(to string) {
		m.must(nil, m.startMove("data", to))
		m.source, m.volume.report = to, api.StandbyReport{}
		m.settle()
	}
	move("n3")
	image, copies, nodes := m.volume, m.copies(), m.view().Nodes()
	m.writeAndCopy()
	m.kill("n1")
	m.volume = image
	m.restoreManagers(copies, nodes)
	move("n2")
	m.revive("n1")
	m.settle()
	move("n1")
	m.writeAndCopy()
	m.writeAndCopy()
	if s := m.view().Standbys("data")[0]; s.From != "n3" || !strings.Contains(s.Stopped, "newer data") {
		t.Errorf("the oldest copy is %+v", s)
	}
}

func TestNumberedCopiesAreSuperseded(t *testing.T) {
	m := newRoundModel(t)
	m.kill("n2")
	m.kill("n3")
	m.pass(10 * time.Minute)
	m.writeAndCopy()
	m.expect("data n1>n2 stopped", "data n1>n1 local")
	m.revive("n2")
	m.revive("n3")
	m.writeAndCopy()
	m.expect("data n1>n2")
	m.setAvailability("n2", swarm.NodeAvailabilityDrain)
	m.writeAndCopy()
	m.expect("data n1>n3")
	m.must(nil, m.startMove("data", "n3"))
	m.source, m.volume.report = "n3", api.StandbyReport{}
	m.writeAndCopy()
	m.expect("data n3>n1")
}
