package sim

import (
	"bytes"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/problem"
	"shoal/control/backup"
	"shoal/test/framework/lab"
)

// recoverQuorum loses two of three managers, and follows the manual: it forces a new cluster.
func recoverQuorum(t *testing.T) (s *Script, survivor *Host, lost []*Host) {
	c := newCluster(t, Config{
		Managers: 3, Workers: 1, Election: time.Second, Heartbeat: time.Second, GossipScale: 3, Seed: seed(t)})
	s = NewScript(c, seed(t), t.Logf)
	must(t, s.op.CreateService(t.Context(), s.spec("agent", 0, lab.Global)))
	must(t, s.AtRest(t.Context()))
	survivor, lost = c.hosts[0], c.hosts[1:3]
	c.watch.fork()
	for _, h := range lost {
		h.PowerCut()
	}
	request := swarm.InitRequest{ListenAddr: survivor.control(), ForceNewCluster: true}
	must(t, s.until(t.Context(), "the survivor rejects the recovery", func() bool {
		return survivor.call(t.Context(), http.MethodPost, "/swarm/init", request, nil) == nil
	}))
	if tokens := managerView(survivor).Cluster().JoinTokens; tokens.Manager == c.tokens.Manager ||
		tokens.Worker == c.tokens.Worker {
		t.Error("the recovered cluster accepts the previous join tokens")
	}
	return s, survivor, lost
}

// returnApart starts the lost managers, and connects them to the cluster only when they have elected a leader.
func returnApart(t *testing.T, s *Script, lost []*Host) {
	s.c.underlay.Split(1, lost[0].addr, lost[1].addr)
	must(t, start(lost...)(t.Context()))
	must(t, s.until(t.Context(), "the lost managers have no leader of their own", func() bool {
		return slices.ContainsFunc(lost, func(h *Host) bool { return managerOf(h) != nil && managerOf(h).Leads() })
	}))
	s.c.underlay.Heal()
}

func TestFormerManagersWithAQuorumBecomeWorkers(t *testing.T) {
	parallel(t)
	s, survivor, lost := recoverQuorum(t)
	returnApart(t, s, lost)
	must(t, s.until(t.Context(), "a second cluster remains", func() bool {
		return !slices.ContainsFunc(lost, func(h *Host) bool { return managerOf(h) != nil })
	}))
	must(t, commitNothing(t.Context(), survivor))
}

// TestRemovedManagersStop checks that at most one cluster accepts writes once the machines can reach each other.
func TestRemovedManagersStop(t *testing.T) {
	parallel(t)
	s, survivor, lost := recoverQuorum(t)
	ctx := t.Context()
	for _, h := range lost {
		must(t, s.op.RemoveNode(ctx, h.nodeID()))
	}
	returnApart(t, s, lost)
	for _, h := range lost {
		must(t, s.expelled(ctx, h, "was removed"))
	}
	must(t, commitNothing(ctx, survivor))

	s.c.underlay.Split(1, lost[0].addr, lost[1].addr)
	for _, h := range lost {
		must(t, errors.Join(h.Stop(), h.Start()))
		if h.state() != swarm.LocalNodeStateError {
			t.Errorf("%s is %s after a restart without a connection to the cluster", h.name, h.state())
		}
		var snapshots []struct{ Name string }
		if err := h.call(ctx, http.MethodGet, "/shoal/snapshots", nil, &snapshots); len(snapshots) == 0 {
			t.Errorf("%s has lost its snapshots: %v", h.name, err)
		}
	}
}

// TestCloneWithoutNetworkStops checks a clone that cannot ask a manager before it starts.
func TestCloneWithoutNetworkStops(t *testing.T) {
	parallel(t)
	c := newCluster(t, Config{
		Managers: 1, Workers: 1, Election: time.Second, Heartbeat: time.Second, GossipScale: 3, Seed: seed(t)})
	s, ctx := NewScript(c, seed(t), t.Logf), t.Context()
	must(t, s.op.CreateService(ctx, s.spec("agent", 0, lab.Global)))
	must(t, s.AtRest(ctx))
	clone, err := c.clone(c.hosts[1])
	must(t, err)
	defer func() { must(t, clone.Stop()) }()
	must(t, s.AtRest(ctx))
	c.underlay.Split(1, clone.addr)
	must(t, clone.Start())
	if clone.state() != swarm.LocalNodeStateActive {
		t.Fatalf("the clone is %s before it has reached a manager", clone.state())
	}
	c.underlay.Heal()
	must(t, errors.Join(s.expelled(ctx, clone, "copy of the node"), s.reported(ctx, problem.NodeCloned), s.AtRest(ctx)))
	if n := managerView(c.hosts[0]).Node(c.hosts[1].nodeID()); n.Description.Hostname != c.hosts[1].name {
		t.Errorf("the node is now called %s", n.Description.Hostname)
	}
}

// restore sends a snapshot to a host outside the cluster.
func restore(t *testing.T, h *Host, saved []byte) error {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
		"http://shoal/shoal/snapshot?advertise="+h.control()+"&listen="+h.control(), bytes.NewReader(saved))
	must(t, err)
	response, err := h.api().Client().Do(request)
	must(t, err)
	defer response.Body.Close()
	var body bytes.Buffer
	if _, err := body.ReadFrom(response.Body); err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	return errors.New(body.String())
}

// TestRestoredClusterOutlivesReturningManagers restores a snapshot at the address of a lost manager.
func TestRestoredClusterOutlivesReturningManagers(t *testing.T) {
	parallel(t)
	c := newCluster(t, Config{
		Managers: 3, Election: time.Second, Heartbeat: time.Second, GossipScale: 3, Seed: seed(t)})
	s, ctx := NewScript(c, seed(t), t.Logf), t.Context()
	must(t, s.AtRest(ctx))
	rebuilt, others := c.hosts[0], c.hosts[1:]
	var saved bytes.Buffer
	must(t, backup.Write(&saved, managerView(rebuilt)))
	c.watch.fork()
	rebuilt.PowerCut()
	must(t, errors.Join(rebuilt.wipeDisk(ctx), rebuilt.Start(), s.canWrite(ctx)))
	if err := restore(t, rebuilt, saved.Bytes()); err == nil || !strings.Contains(err.Error(), "still has a leader") {
		t.Fatalf("a restore next to a working cluster: %v", err)
	}

	for _, h := range others {
		h.PowerCut()
	}
	must(t, restore(t, rebuilt, saved.Bytes()))
	if managerView(rebuilt).Cluster().JoinTokens.Manager == c.tokens.Manager {
		t.Error("the restored cluster accepts the previous manager token")
	}
	must(t, start(others...)(ctx))
	must(t, s.until(ctx, "the former managers have not become workers", func() bool {
		return len(c.Managers()) == 1 && c.known(c.hosts...)
	}))
	must(t, commitNothing(ctx, rebuilt))
}
