package sim

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/test/framework/lab"
)

// setSwarmLabel changes a label of the swarm through a manager.
func setSwarmLabel(t *testing.T, s *Script, h *Host, name, value string) {
	t.Helper()
	must(t, s.until(t.Context(), h.name+" does not store the label "+name, func() bool {
		var found swarm.Swarm
		if h.call(t.Context(), http.MethodGet, "/swarm", nil, &found) != nil {
			return false
		}
		found.Spec.Labels[name] = value
		path := fmt.Sprint("/swarm/update?version=", found.Version.Index)
		return h.call(t.Context(), http.MethodPost, path, found.Spec, nil) == nil
	}))
}

// awaitVoters waits until the leader has the number of voters, and lists all other managers as reachable.
func awaitVoters(t *testing.T, s *Script, voters, managers int) (leader *Host) {
	t.Helper()
	must(t, s.until(t.Context(), fmt.Sprintf("not %d voters among %d managers", voters, managers), func() bool {
		if leader = s.c.Leader(); leader == nil || managerOf(leader) == nil {
			return false
		}
		reachable := 0
		for _, n := range managerView(leader).Nodes() {
			if n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityReachable {
				reachable++
			}
		}
		return managerOf(leader).RaftStats().Voters == voters && reachable == managers
	}))
	return leader
}

// withStandby starts a manager and workers, and makes the first worker the standby manager.
func withStandby(t *testing.T, workers int) (s *Script, leader, standby *Host) {
	c := newCluster(t, Config{
		Managers: 1, Workers: workers, Election: time.Second, Heartbeat: time.Second, GossipScale: 3, Seed: seed(t)})
	s, leader, standby = NewScript(c, seed(t), t.Logf), c.hosts[0], c.hosts[1]
	must(t, s.op.CreateService(t.Context(), s.spec("agent", 0, lab.Global)))
	must(t, s.AtRest(t.Context()))
	setSwarmLabel(t, s, leader, labels.StandbyManager, labels.On)
	must(t, setRole(t.Context(), leader, standby.nodeID(), swarm.NodeRoleManager))
	awaitVoters(t, s, 1, 2)
	awaitSwarmLabel(t, s, standby, labels.StandbyManager, labels.On)
	return s, leader, standby
}

func awaitSwarmLabel(t *testing.T, s *Script, h *Host, name, value string) {
	t.Helper()
	must(t, s.until(t.Context(), h.name+" lacks the value "+value, func() bool {
		c := managerView(h).Cluster()
		return c != nil && c.Spec.Labels[name] == value
	}))
}

func TestStandbyManagerReplacesALostLeader(t *testing.T) {
	parallel(t)
	s, leader, standby := withStandby(t, 1)
	ctx := t.Context()
	force := func() error {
		request := swarm.InitRequest{ListenAddr: standby.control(), ForceNewCluster: true}
		return standby.call(ctx, http.MethodPost, "/swarm/init", request, nil)
	}
	if force() == nil {
		t.Fatal("the standby has forced a new cluster beside its leader")
	}

	standby.PowerCut()
	must(t, errors.Join(leader.Stop(), leader.Start()))
	setSwarmLabel(t, s, leader, "written", "alone")
	must(t, standby.Start())
	awaitSwarmLabel(t, s, standby, "written", "alone")

	s.c.watch.fork()
	leader.PowerCut()
	must(t, s.until(ctx, "the standby rejects the recovery", func() bool { return force() == nil }))
	awaitSwarmLabel(t, s, standby, "written", "alone")
	must(t, leader.Start())
	must(t, s.until(ctx, "the former leader is still a manager", func() bool {
		if m := managerOf(leader); m != nil && m.RequireReadyLeader() == nil {
			t.Error("the former leader has given orders")
		}
		return managerOf(leader) == nil
	}))
	must(t, setRole(ctx, standby, leader.nodeID(), swarm.NodeRoleManager))
	if awaitVoters(t, s, 1, 2) != standby {
		t.Error("the former leader leads again")
	}
}

func TestStandbyManagerVotesWhenItIsNeeded(t *testing.T) {
	parallel(t)
	s, leader, _ := withStandby(t, 2)
	ctx, third := t.Context(), s.c.hosts[2]
	must(t, setRole(ctx, leader, third.nodeID(), swarm.NodeRoleManager))
	awaitVoters(t, s, 3, 3)
	must(t, setRole(ctx, leader, third.nodeID(), swarm.NodeRoleWorker))
	leader = awaitVoters(t, s, 1, 2)

	setSwarmLabel(t, s, leader, labels.StandbyManager, labels.Off)
	awaitVoters(t, s, 2, 2)
	setSwarmLabel(t, s, leader, labels.StandbyManager, labels.On)
	leader = awaitVoters(t, s, 1, 2)

	must(t, setRole(ctx, leader, leader.nodeID(), swarm.NodeRoleWorker))
	leader = awaitVoters(t, s, 1, 1)
	must(t, setRole(ctx, leader, third.nodeID(), swarm.NodeRoleManager))
	awaitVoters(t, s, 1, 2)
	must(t, leader.leave(ctx, true))
	if awaitVoters(t, s, 1, 1) != third {
		t.Error("the standby has not taken over from the manager that left")
	}
}

// TestStandbyManagerFollowsAnOlderLeader restores a disk image of the only voter. The managers must agree afterwards.
func TestStandbyManagerFollowsAnOlderLeader(t *testing.T) {
	parallel(t)
	s, leader, standby := withStandby(t, 1)
	image := filepath.Join(leader.dir, "image")
	must(t, leader.copyDisk(image))
	for i := range 50 {
		setSwarmLabel(t, s, leader, "written", fmt.Sprint(i))
	}
	awaitSwarmLabel(t, s, standby, "written", "49")
	s.c.watch.fork()
	leader.PowerCut()
	must(t, errors.Join(leader.wipeDisk(t.Context()), os.Rename(image, leader.stateDir()), leader.Start()))
	awaitSwarmLabel(t, s, standby, "written", "")
	must(t, s.until(t.Context(), "the older state is not reported", func() bool {
		return slices.ContainsFunc(managerView(leader).Nodes(), func(n *api.Node) bool {
			return slices.ContainsFunc(problem.ConditionsOf(n), func(c api.Condition) bool {
				return c.Code == problem.OlderState
			})
		})
	}))
	setSwarmLabel(t, s, leader, "written", "again")
	awaitSwarmLabel(t, s, standby, "written", "again")
	must(t, s.op.CreateService(t.Context(), s.spec("later", 2)))
	must(t, s.until(t.Context(), "the standby sees no running task of a new service", func() bool {
		return slices.ContainsFunc(managerView(standby).Tasks(), func(task *api.Task) bool {
			return task.ServiceName == "later" && task.Status.State == swarm.TaskStateRunning
		})
	}))
}
