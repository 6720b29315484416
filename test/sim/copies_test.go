package sim

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/overlay/gossip"
	"shoal/test/framework/lab"
)

// twoServers is a manager and a worker that run a global service.
type twoServers struct {
	*Script
	t               *testing.T
	manager, worker *Host
	workerID        string
}

func newTwoServers(t *testing.T) *twoServers {
	parallel(t)
	c := newCluster(t, Config{Managers: 1, Workers: 1, Election: time.Second, Heartbeat: time.Second, GossipScale: 3,
		Seed: seed(t), Unwatched: true})
	s := &twoServers{NewScript(c, seed(t), t.Logf), t, c.hosts[0], c.hosts[1], c.hosts[1].nodeID()}
	s.deploy("monday")
	return s
}

// deploy creates a global service, and waits until the worker runs it.
func (s *twoServers) deploy(name string) {
	s.t.Helper()
	before := len(s.containers(s.worker))
	must(s.t, s.op.CreateService(s.t.Context(), s.spec(name, 0, lab.Global)))
	s.await("the worker does not run "+name, func() bool { return len(s.containers(s.worker)) > before })
}

func (s *twoServers) await(failure string, done func() bool) {
	s.t.Helper()
	must(s.t, s.until(s.t.Context(), failure, done))
}

func (s *twoServers) containers(h *Host) (ids []string) {
	list, err := h.machine.runtime.List(s.t.Context())
	must(s.t, err)
	for _, c := range list {
		ids = append(ids, c.ID)
	}
	slices.Sort(ids)
	return ids
}

func (s *twoServers) copyOf(h *Host) *Host {
	clone, err := s.c.clone(h)
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, clone.Stop()) })
	return clone
}

// awaitWorker waits until a manager uses a machine as the worker, and the machine has a session.
func (s *twoServers) awaitWorker(manager, machine *Host) {
	s.t.Helper()
	label := api.NewID()
	s.await(manager.name+" does not use "+machine.name+" as its worker", func() bool {
		m := managerOf(manager)
		if m == nil || m.View().Node(s.workerID) == nil {
			return false
		}
		n := m.View().Node(s.workerID).Copy()
		if n.Spec.Labels["probe"] != label {
			n.Spec.Labels = map[string]string{"probe": label}
			s.t.Log("label the worker:", m.Propose(s.t.Context(), []api.Op{api.Update(n)}))
			return false
		}
		a := machine.parts().Agent
		return n.Status.Addr == machine.addr.String() && n.Status.State == swarm.NodeStateReady && a != nil &&
			a.Assigned().Nodes[n.ID] != nil && a.Assigned().Nodes[n.ID].Spec.Labels["probe"] == label
	})
}

// ageWorker makes earlier copies of the worker's disk older than the managers' record.
func (s *twoServers) ageWorker() {
	s.t.Helper()
	s.awaitWorker(s.manager, s.worker)
	recorded := func() uint64 { return managerView(s.manager).Node(s.workerID).DiskCounter }
	before := recorded()
	must(s.t, errors.Join(s.worker.Stop(), s.worker.Start()))
	s.awaitWorker(s.manager, s.worker)
	s.await("the managers do not record the worker's counter", func() bool { return recorded() > before })
}

func (s *twoServers) reports(manager *Host, code api.ProblemCode) bool {
	m := managerOf(manager)
	return m != nil && slices.ContainsFunc(m.View().Nodes(), func(n *api.Node) bool {
		return slices.ContainsFunc(n.Capabilities.Conditions, func(c api.Condition) bool { return c.Code == code })
	})
}

func (s *twoServers) claim(h *Host) {
	s.t.Helper()
	must(s.t, h.call(s.t.Context(), http.MethodPost, "/shoal/node/claim", nil, nil))
}

// awaitManagerGone waits until the worker's gossip would accept the manager at another address.
func (s *twoServers) awaitManagerGone() {
	s.t.Helper()
	s.await("the worker still sees a manager", func() bool {
		n := s.worker.network()
		return n != nil && !slices.ContainsFunc(n.Gossip().Members(),
			func(m gossip.Member) bool { return m.NodeID != s.workerID && m.State == gossip.Alive })
	})
}

// move gives a host another address, without closing its connections.
func (s *twoServers) move(h *Host) {
	h.PowerCut()
	h.addr = h.addr.Next().Next().Next()
	must(s.t, errors.Join(h.followAddress(), h.Start()))
}

func TestCopyNeverDisplacesASlowOriginal(t *testing.T) {
	for _, age := range []string{"older", "equal"} {
		t.Run(age, func(t *testing.T) {
			s := newTwoServers(t)
			clone := s.copyOf(s.worker)
			s.ageWorker()
			if age == "equal" {
				counter, err := os.ReadFile(filepath.Join(s.worker.stateDir(), "age.json"))
				must(t, errors.Join(err, os.WriteFile(filepath.Join(clone.stateDir(), "age.json"), counter, 0o600)))
			}
			before := s.containers(s.worker)
			s.c.underlay.SetDelay(s.worker.addr, 300*time.Millisecond)
			must(t, clone.Start())
			s.await("neither machine has stopped", func() bool {
				return clone.parts().NodeID == "" && s.reports(s.manager, problem.NodeCloned) ||
					managerView(s.manager).Node(s.workerID).Status.Addr != s.worker.addr.String()
			})
			if at := managerView(s.manager).Node(s.workerID).Status.Addr; at != s.worker.addr.String() {
				t.Fatalf("the copy at %s has displaced its original", at)
			}
			must(t, s.expelled(t.Context(), clone, "copy of the node"))
			if now := s.containers(s.worker); !slices.Equal(now, before) {
				t.Errorf("the original has the containers %v, and had %v", now, before)
			}
		})
	}
}

func TestOriginalReturnsAfterItsCopyWasAdmitted(t *testing.T) {
	s := newTwoServers(t)
	clone := s.copyOf(s.worker)
	s.ageWorker()
	data := filepath.Join(s.worker.stateDir(), "volumes", "db", "_data", "tuesday")
	must(t, s.worker.call(t.Context(), http.MethodPost, "/volumes/create", map[string]string{"Name": "db"}, nil))
	must(t, os.WriteFile(data, nil, 0o600))
	s.worker.PowerCut()
	must(t, clone.Start())
	s.awaitWorker(s.manager, clone)
	s.await("the older disk is not reported", func() bool { return s.reports(s.manager, problem.OlderDisk) })

	must(t, s.worker.Start())
	must(t, s.expelled(t.Context(), s.worker, "netctl node claim"))
	must(t, errors.Join(s.manager.Stop(), s.manager.Start(), clone.Stop(), clone.Start()))
	s.awaitWorker(s.manager, clone)
	s.await("the original is not reported", func() bool { return s.reports(s.manager, problem.MachineDisplaced) })

	s.claim(s.worker)
	s.awaitWorker(s.manager, s.worker)
	must(t, s.expelled(t.Context(), clone, "netctl node claim"))
	s.await("a problem remains", func() bool {
		return !s.reports(s.manager, problem.MachineDisplaced) && !s.reports(s.manager, problem.OlderDisk)
	})
	if _, err := os.Stat(data); err != nil {
		t.Errorf("the original has lost its volume: %v", err)
	}
}

func TestMovedMachinesAreNotCopies(t *testing.T) {
	s := newTwoServers(t)
	s.ageWorker()
	s.move(s.worker)
	s.awaitWorker(s.manager, s.worker)
	s.move(s.manager)
	s.awaitWorker(s.manager, s.worker)
	for _, code := range []api.ProblemCode{problem.OlderDisk, problem.NodeCloned, problem.OutdatedManager} {
		if s.reports(s.manager, code) {
			t.Errorf("the cluster reports %s", code)
		}
	}
}

func TestRestoredMachinesAreAdmitted(t *testing.T) {
	s := newTwoServers(t)
	for _, h := range []*Host{s.worker, s.manager} {
		image := filepath.Join(h.dir, "image")
		must(t, h.copyDisk(image))
		s.ageWorker()
		h.PowerCut()
		must(t, errors.Join(h.wipeDisk(t.Context()), os.Rename(image, h.stateDir()), h.Start()))
		s.awaitWorker(s.manager, s.worker)
		if h == s.worker {
			s.await("the older disk is not reported", func() bool { return s.reports(s.manager, problem.OlderDisk) })
			s.claim(h)
			s.await("the report is not dismissed", func() bool { return !s.reports(s.manager, problem.OlderDisk) })
		}
	}
}

func TestCopyOfTheOnlyManagerStopsNextToItsOriginal(t *testing.T) {
	s := newTwoServers(t)
	clone := s.copyOf(s.manager)
	s.awaitWorker(s.manager, s.worker)
	must(t, clone.Start())
	must(t, s.expelled(t.Context(), clone, "copy of the node"))
	must(t, s.reported(t.Context(), problem.NodeCloned))
}

func TestCopyOfTheOnlyManagerNeverTakesOverAWorker(t *testing.T) {
	s := newTwoServers(t)
	clone := s.copyOf(s.manager)
	s.awaitWorker(s.manager, s.worker)
	s.deploy("tuesday")
	before := s.containers(s.worker)

	// The copy's term and index overtake those of the original.
	s.c.underlay.Split(1, clone.addr)
	for range 2 {
		must(t, errors.Join(clone.Stop(), clone.Start()))
		s.await("the copy does not lead", func() bool { return commitNothing(t.Context(), clone) == nil })
	}
	s.await("the copy's index stays behind", func() bool {
		return commitNothing(t.Context(), clone) == nil && managerView(clone).Index() > managerView(s.manager).Index()
	})
	s.c.underlay.Heal()
	for _, restartsWorker := range []bool{false, true} {
		must(t, errors.Join(s.manager.Stop(), clone.Stop()))
		if restartsWorker {
			must(t, errors.Join(s.worker.Stop(), s.worker.Start()))
		}
		s.awaitManagerGone()
		must(t, clone.Start())
		s.await("the worker does not contact the copy", func() bool {
			return !slices.Equal(s.containers(s.worker), before) ||
				slices.ContainsFunc(managerOf(clone).Conditions(),
					func(c api.Condition) bool { return c.Code == problem.OutdatedManager })
		})
		if now := s.containers(s.worker); !slices.Equal(now, before) {
			t.Fatalf("the copy has changed the worker's containers from %v to %v", before, now)
		}
		must(t, s.manager.Start())
		s.awaitWorker(s.manager, s.worker)
		s.await("the copy is not reported", func() bool { return s.reports(s.manager, problem.OutdatedManager) })
	}

	s.manager.PowerCut()
	request := swarm.InitRequest{ListenAddr: clone.control(), AdvertiseAddr: clone.control(), ForceNewCluster: true}
	must(t, clone.Stop())
	s.awaitManagerGone()
	must(t, errors.Join(clone.Start(), clone.call(t.Context(), http.MethodPost, "/swarm/init", request, nil)))
	s.awaitWorker(clone, s.worker)
	s.await("the recovered manager is reported", func() bool { return !s.reports(clone, problem.OutdatedManager) })
}
