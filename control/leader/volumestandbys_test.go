package leader

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/overview"
	"shoal/control/store"
)

// copyModel has the service db on n1, with a complete standby copy of its volume.
type copyModel struct {
	*diskModel
	db string
	// failures makes the rounds of a target fail. size is the size of later rounds.
	failures map[string]api.StandbyFailure
	size     int64
}

func copiedSpec(name string, volumes ...string) swarm.ServiceSpec {
	spec := volumeSpec(name, 1, "stay", volumes...)
	spec.Labels[labels.Standby] = "15m"
	return spec
}

func newCopyModel(t fataler, nodes int) *copyModel {
	m := &copyModel{diskModel: newDiskModel(t, nodes), failures: map[string]api.StandbyFailure{}, size: 100}
	m.db = m.deploy(copiedSpec("db", "data"))
	m.copyAll()
	return m
}

func (m *copyModel) copies() []*api.VolumeStandby { return store.All[*api.VolumeStandby](m.view()) }

// reportCopies lets each node delete its discarded copies, and run a round for its current copies.
func (m *copyModel) reportCopies() {
	for _, n := range m.view().Nodes() {
		var reports []api.StandbyReport
		for _, s := range m.view().StandbysByNode(n.ID) {
			r := n.StandbyReport(s.ID)
			r.ID, r.Volumes, r.From, r.Failure = s.ID, s.Volumes, s.From, m.failures[n.ID]
			if s.Stopped == "" && r.Failure == "" && m.isUp(s.From) {
				r.Time, r.Size = m.now, m.size
			}
			if s.To == n.ID && !s.Discard {
				reports = append(reports, r)
			}
		}
		if m.isUp(n.ID) {
			m.node(n.ID, func(n *api.Node) { n.Standbys = reports })
		}
	}
}

func (m *copyModel) copyAll() {
	for range 3 {
		m.rest()
		m.reportCopies()
	}
}

func (m *copyModel) pass(d time.Duration) {
	m.rest()
	m.now = m.now.Add(d)
}

// expect compares the copies, with the code of each copy's problem.
func (m *copyModel) expect(want ...string) {
	m.t.Helper()
	m.rest()
	var got []string
	for _, s := range m.copies() {
		text := fmt.Sprintf("%s %s>%s", strings.Join(s.Volumes, "+"), s.From, s.To)
		if s.Discard {
			text += " discarded"
		} else if s.Stopped == localvolumes.StoppedSuperseded {
			text += " superseded"
		}
		for _, p := range overview.OfStandby(m.now, m.view(), s).Problems {
			text += " " + strings.TrimPrefix(string(p.Code), "standby-")
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		m.t.Fatalf("the copies are %q, want %q", got, want)
	}
}

func (m *copyModel) expectAfterRounds(want ...string) {
	m.t.Helper()
	m.copyAll()
	m.expect(want...)
}

func (m *copyModel) expectProblem(id, want string) {
	m.t.Helper()
	m.rest()
	v := m.view()
	found := overview.OfService(m.now, v, v.Service(id), v.TasksByService(id)).Problems
	if !strings.Contains(fmt.Sprint(found), want) || want == "" && len(found) > 0 {
		m.t.Fatalf("the problems are %v, want %q", found, want)
	}
}

func (m *copyModel) setAvailability(id string, a swarm.NodeAvailability) {
	m.node(id, func(n *api.Node) { n.Spec.Availability = a })
}

func runCopyCases(t *testing.T, cases map[string]func(*copyModel)) {
	for name, run := range cases {
		t.Run(name, func(t *testing.T) { run(newCopyModel(t, 3)) })
	}
}

func TestReceivedVolumeIsCopiedImmediately(t *testing.T) {
	for want, prefilled := range [][]string{nil, {"data"}} {
		m := &copyModel{diskModel: newDiskModel(t, 2)}
		id := m.deploy(volumeSpec("db", 1, "stay", "data"))
		m.node("n1", func(n *api.Node) {
			n.Volumes = &api.VolumeInventory{Local: []string{"data"}, Prefilled: prefilled, Created: []int64{1}}
		})
		m.update(id, func(s *swarm.ServiceSpec) { s.Labels[labels.Standby] = "15m" })
		m.expect("data n1>n2 pending")
		if got := m.copies()[0].Requested; got != uint64(want) {
			t.Errorf("with the prefilled volumes %q, %d rounds are requested, want %d", prefilled, got, want)
		}
	}
}

func TestStandbyCopyTargets(t *testing.T) {
	runCopyCases(t, map[string]func(*copyModel){
		"target down": func(m *copyModel) {
			m.kill("n2")
			m.expect("data n1>n2 target-down")
			m.elect()
			m.pass(10 * time.Minute)
			m.expect("data n1>n2 superseded", "data n1>n3 pending")
			m.expectAfterRounds("data n1>n2 superseded", "data n1>n3")
			m.revive("n2")
			m.expectAfterRounds("data n1>n3")
		},
		"all others down": func(m *copyModel) {
			m.kill("n2")
			m.kill("n3")
			m.pass(10 * time.Minute)
			m.expectAfterRounds("data n1>n2 stopped", "data n1>n1 local")
			m.revive("n2")
			m.expect("data n1>n2", "data n1>n1 superseded")
			m.expectAfterRounds("data n1>n2")
		},
		"short obstacles": func(m *copyModel) {
			for range 5 {
				m.setAvailability("n2", swarm.NodeAvailabilityPause)
				m.expect("data n1>n2 obstructed")
				m.setAvailability("n2", swarm.NodeAvailabilityActive)
				m.expect("data n1>n2")
			}
		},
		"drained": func(m *copyModel) {
			m.setAvailability("n2", swarm.NodeAvailabilityDrain)
			m.expectAfterRounds("data n1>n3")
			m.setAvailability("n3", swarm.NodeAvailabilityDrain)
			m.expectAfterRounds("data n1>n3 obstructed")
		},
		"removed": func(m *copyModel) {
			m.commit(api.Delete(m.view().Node("n2")))
			m.pass(time.Hour)
			m.expect("data n1>n3 late")
		},
		"all targets full": func(m *copyModel) {
			m.failures["n2"], m.failures["n3"] = api.StandbyNoSpace, api.StandbyNoSpace
			m.expectAfterRounds("data n1>n2 no-space")
			for range 3 {
				m.pass(time.Hour)
				m.expectAfterRounds("data n1>n2 superseded", "data n1>n3 no-space")
			}
		},
		"source full": func(m *copyModel) {
			m.failures["n2"] = api.StandbyNoSourceSpace
			m.copyAll()
			m.pass(time.Hour)
			m.expect("data n1>n2 no-space")
		},
		"pinned": func(m *copyModel) {
			spec := copiedSpec("pinned", "own")
			spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==n3"}}
			m.deploy(spec)
			m.expectAfterRounds("data n1>n2", "own n3>n3 local")
		},
		"tunnel node": func(m *copyModel) {
			m.node("n3", func(n *api.Node) { n.Tunneled = true })
			m.setAvailability("n2", swarm.NodeAvailabilityPause)
			m.setAvailability("n3", swarm.NodeAvailabilityPause)
			m.deploy(copiedSpec("web", "files"))
			m.expectAfterRounds("data n1>n2 obstructed", "files n1>n2 obstructed")
		},
		"image missing": func(m *copyModel) {
			m.node("n2", func(n *api.Node) { n.Standbys[0].ImageError = "no such image" })
			m.expect("data n1>n2 image-missing")
		},
		"source lost": func(m *copyModel) {
			m.kill("n1")
			m.setAvailability("n2", swarm.NodeAvailabilityDrain)
			m.pass(3 * time.Hour)
			m.expectProblem(m.db, "the standby copy on n2 is 3 hours old")
			m.commit(api.Delete(m.view().Node("n1")))
			m.expect("data n1>n2")
			m.expectProblem(m.db, "run netctl volume failover data.")
		},
	})
}

func TestOnlyTheSameDataReplacesAStandbyCopy(t *testing.T) {
	runCopyCases(t, map[string]func(*copyModel){
		"move": func(m *copyModel) {
			m.must(nil, m.startMove("data", "n3"))
			m.expect("data n1>n2 superseded", "data n3>n1 pending")
			m.expectAfterRounds("data n3>n1")
		},
		"group changes": func(m *copyModel) {
			m.update(m.db, func(s *swarm.ServiceSpec) { *s = copiedSpec("db", "data", "wal") })
			m.expectAfterRounds("data+wal n1>n3")
			m.rollBack(m.db)
			m.expectAfterRounds("data+wal n1>n3 stopped", "data n1>n2")
		},
		"redeployment": func(m *copyModel) {
			m.commit(api.Delete(m.view().Service(m.db)))
			m.expectAfterRounds("data n1>n2 stopped")
			m.pass(time.Hour)
			m.deploy(copiedSpec("db", "data"))
			m.expect("data n1>n2")
		},
		"volume created again": func(m *copyModel) {
			delete(m.disks["n1"], "data")
			m.expect("data n1>n2")
			m.disks["n1"]["data"] = 0
			m.expectAfterRounds("data n1>n2 stopped", "data n1>n3")
			m.must(localvolumes.DiscardStandby(m.view(), m.copies()[0]))
			m.expectAfterRounds("data n1>n3")
		},
		"release": func(m *copyModel) {
			m.kill("n1")
			m.must(localvolumes.Release(m.view(), "data", "n1"))
			m.expectAfterRounds("data n1>n2 stopped", "data n2>n3")
		},
		"emptied": func(m *copyModel) {
			m.failures["n2"] = api.StandbySourceReplaced
			m.expectAfterRounds("data n1>n2 source-replaced", "data n1>n3")
			m.pass(time.Hour)
			m.copyAll()
			m.must(m.failoverOps(""))
			m.mustBeAt(m.db, "1:n2")
		},
		"emptied repeatedly": func(m *copyModel) {
			for i := range 3 {
				current := localvolumes.CurrentStandby(m.view(), "data", "n1")
				if current.AcceptShrink != (i == 2) {
					m.t.Fatalf("beside %d kept copies: %+v", i, current)
				}
				m.failures[current.To] = api.StandbySourceReplaced
				m.reportCopies()
				m.rest()
				clear(m.failures)
				m.copyAll()
			}
			for _, s := range m.copies()[:2] {
				m.must(localvolumes.DiscardStandby(m.view(), s))
			}
			m.copyAll()
			if copies := m.copies(); len(copies) != 2 || copies[1].AcceptShrink {
				m.t.Fatalf("after the removal of two kept copies: %+v", copies)
			}
		},
		"emptied before the first round of a new target": func(m *copyModel) {
			m.setAvailability("n2", swarm.NodeAvailabilityDrain)
			for _, m.size = range []int64{1, 200} {
				m.expectAfterRounds("data n1>n2 stopped", "data n1>n3")
			}
		},
		"damaged": func(m *copyModel) {
			m.commit(api.Delete(m.view().Service(m.db)))
			m.node("n2", func(n *api.Node) { n.Standbys = nil }) // the node has restarted, and cannot read the copy
			m.expect("data n1>n2 stopped")
			m.failures["n2"] = api.StandbyDamaged
			m.expectAfterRounds("data n1>n2 stopped")
			m.deploy(copiedSpec("db", "data"))
			m.expectAfterRounds("data n1>n2 stopped", "data n1>n3")
		},
		"never completed": func(m *copyModel) {
			id := m.deploy(copiedSpec("short", "empty"))
			m.commit(api.Delete(m.view().Service(id)))
			m.expectAfterRounds("data n1>n2")
		},
		"deletion does not end": func(m *copyModel) {
			m.must(localvolumes.DiscardStandby(m.view(), m.copies()[0]))
			m.pass(10 * time.Minute)
			m.expect("data n1>n2 discarded stopped", "data n1>n3 pending")
		},
		"older snapshot": func(m *copyModel) {
			m.commit(api.Delete(m.copies()[0]))
			m.elect()
			m.expectAfterRounds("data n1>n2 stopped", "data n1>n3")
		},
	})
}

func TestStandbyCopyPolicy(t *testing.T) {
	m := &copyModel{diskModel: newDiskModel(t, 2)}
	db, etcd := m.deploy(volumeSpec("db", 1, "stay", "data")), m.deploy(volumeSpec("etcd", 2, "stay", "raft"))
	m.expect()
	m.expectProblem(db, "Volume data of db has no standby copy")
	c := m.view().Cluster().Copy()
	c.Spec.Labels = map[string]string{labels.DefaultStandby: "15m"}
	m.commit(api.Update(c))
	m.expectAfterRounds("data n1>n2")
	m.expectProblem(db, "")
	m.expectProblem(etcd, "several replicas")
	spec := copiedSpec("web", "data")
	spec.Labels[labels.Standby] = labels.Off
	m.expectProblem(m.deploy(spec), "")
	m.expect("data n1>n2 stopped")
	m.expectProblem(db, "service web has shoal.volume.standby=off")
}

func (m *copyModel) setSwarmLabel(label, value string) {
	c := m.view().Cluster().Copy()
	c.Spec.Labels = map[string]string{labels.DefaultStandby: "15m", label: value}
	m.commit(api.Update(c))
}

func TestSingleServerCopiesOnlyOnRequest(t *testing.T) {
	for name, request := range map[string]func(*copyModel){
		"sync": func(m *copyModel) { m.must(nil, m.requestRound("n1", false)) },
		"label": func(m *copyModel) {
			m.update(m.db, func(s *swarm.ServiceSpec) { *s = copiedSpec("db", "data", "wal") })
		},
		"backup": func(m *copyModel) {
			job := replicatedSpec("backup", 0)
			job.Labels = map[string]string{labels.Backup: labels.On}
			id := m.deploy(job)
			m.commit(api.Delete(m.view().Service(id)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := &copyModel{diskModel: newDiskModel(t, 1), failures: map[string]api.StandbyFailure{}}
			m.setSwarmLabel(labels.DefaultStandby, "15m")
			m.db = m.deploy(volumeSpec("db", 1, "stay", "data", "wal"))
			m.expectAfterRounds()
			m.expectProblem(m.db, "")
			if found := overview.OfSingleServer(m.view()); len(found) != 1 {
				t.Errorf("the notices are %v", found)
			}
			request(m)
			m.expectAfterRounds("data+wal n1>n1")
			m.failures["n1"] = api.StandbySourceReplaced
			m.reportCopies()
			m.expect("data+wal n1>n1 source-replaced", "data+wal n1>n1 pending")
		})
	}
}

func TestStandbyRate(t *testing.T) {
	m := newCopyModel(t, 2)
	m.setSwarmLabel(labels.DefaultStandbyRate, "1M")
	for _, c := range []struct {
		label string
		want  int64
	}{{"", 1 << 20}, {"5M", 5 << 20}, {"off", 0}} {
		if c.label != "" {
			m.update(m.db, func(s *swarm.ServiceSpec) { s.Labels[labels.StandbyRate] = c.label })
		}
		m.rest()
		if got := m.copies()[0].Rate; got != c.want {
			t.Errorf("with the label %q, the rate is %d, want %d", c.label, got, c.want)
		}
	}
}

func TestRoundDoesNotReplanStandbyCopies(t *testing.T) {
	m := newCopyModel(t, 3)
	m.rest()
	m.reportCopies()
	if err := m.s.advance(t.Context()); err != nil {
		t.Fatal(err)
	}
	for k := range m.s.queue.positions {
		if k.Kind != api.KindNode && k.Kind != api.KindCluster {
			t.Errorf("a round has queued %v", k)
		}
	}
}

// BenchmarkPlanStandbys plans 1,000 volumes on 100 nodes. For pinned services, each plan looks for a better node.
func BenchmarkPlanStandbys(b *testing.B) {
	for _, pinned := range []bool{false, true} {
		m := &copyModel{diskModel: newDiskModel(b, 100)}
		for i := range 1000 {
			spec := copiedSpec(fmt.Sprintf("db%d-", i), fmt.Sprint("data", i))
			if pinned {
				spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{fmt.Sprint("node.id==n", i%100+1)}}
			}
			m.createAgain(spec)
			if i%100 == 99 {
				m.rest()
			}
		}
		b.Run(fmt.Sprint("pinned=", pinned), func(b *testing.B) {
			for b.Loop() {
				copies := m.copies()
				p := localvolumes.PlanStandbys(m.now, m.view(), m.s.sched, copies, m.s.NewID)
				if len(p.Ops) > 0 || len(copies) != 1000 {
					b.Fatalf("%d operations for %d copies", len(p.Ops), len(copies))
				}
			}
		})
	}
}
