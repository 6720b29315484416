package manager

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/control/bootstrap"
	"shoal/control/ca"
	"shoal/control/dispatch"
	"shoal/control/rpc"
	"shoal/test/framework/stall"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const clusterID = "cluster"

// group is a cluster of a few managers on loopback, with real certificates.
type group struct {
	*testing.T
	root *ca.Root
	dir  string
	mu   sync.Mutex
	all  map[string]*one
}

// one is one manager with its certificate and client.
type one struct {
	*Manager
	addr   string
	others []string // addresses of the managers that it asks to become a voter
	source *ca.Source
	client *rpc.Client
	stop   func()
	g      *group
	// superseded gets the address of a manager in a newer group.
	superseded chan<- string
}

// Managers implements Node.
func (m *one) Managers() []string {
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	return m.others
}

// Liveness implements Node.
func (*one) Liveness(string) dispatch.Liveness { return dispatch.Unknown }

// Superseded implements Node.
func (m *one) Superseded(by string) {
	select {
	case m.superseded <- by:
	default:
	}
}

// Expel implements Node.
func (m *one) Expel(rejection *rpc.RejectedError) {
	m.g.Errorf("%s was expelled: %v", m.addr, rejection)
}

// RunsAt implements Node.
func (*one) RunsAt(context.Context, string, netip.AddrPort) bool { return false }

func (g *group) ctx(limit time.Duration) context.Context {
	withTimeout := stall.WithTimeout
	if limit <= time.Second { // the caller expects the timeout
		withTimeout = context.WithTimeout
	}
	ctx, cancel := withTimeout(context.Background(), limit)
	g.Cleanup(cancel)
	return ctx
}

func newGroup(t *testing.T, ids ...string) *group {
	t.Helper()
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	g := &group{T: t, root: root, dir: t.TempDir(), all: map[string]*one{}}
	t.Cleanup(func() {
		for _, m := range g.all {
			m.stop()
		}
	})
	for _, id := range ids {
		g.start(id)
	}
	if err := g.all[ids[0]].Bootstrap(g.ctx(10*time.Second), g.founding(ids[0])); err != nil {
		t.Fatal(err)
	}
	for _, id := range ids[1:] {
		g.join(id, ids[0])
	}
	return g
}

func (g *group) founding(id string) []api.Op {
	g.Helper()
	key, err := g.root.KeyPEM()
	if err != nil {
		g.Fatal(err)
	}
	ops, err := bootstrap.InitialOps(swarm.InitRequest{}, bootstrap.Params{
		ClusterID: clusterID, NodeID: id, IngressID: "ingress", RootCertPEM: g.root.CertPEM(), RootKeyPEM: key,
		Tokens: swarm.JoinTokens{
			Worker: ca.NewToken(g.root.Cert).Reveal(), Manager: ca.NewToken(g.root.Cert).Reveal()},
		GossipKey: make([]byte, 32), Report: api.NodeReport{DataPathAddr: "127.0.0.1", RaftAddr: g.all[id].addr},
	})
	if err != nil {
		g.Fatal(err)
	}
	return ops
}

// start starts a manager, or restarts it with the same directory and address.
func (g *group) start(id string) *one { return g.startWith(id, func(*Config) {}) }

func (g *group) startWith(id string, change func(*Config)) *one {
	g.Helper()
	m := g.all[id]
	returns := m != nil
	if !returns {
		// The address is this process's own, so that its port stays free while the manager is stopped.
		pid := os.Getpid()
		addr := fmt.Sprintf("127.%d.%d.%d:0", pid>>16, pid>>8&0xff, pid&0xff)
		m = &one{g: g, addr: addr, source: ca.NewSource(g.credentials(id))}
	}
	listener, err := net.Listen("tcp", m.addr)
	if err != nil {
		g.Fatal(err)
	}
	m.addr, m.client = listener.Addr().String(), rpc.NewClient(m.source, nil)
	cfg := Config{
		NodeID: id, Dir: filepath.Join(g.dir, id), Listener: listener, Advertise: m.addr, Source: m.source,
		Client:    m.client,
		Node:      m,
		WasMember: returns, Election: 200 * time.Millisecond,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
	change(&cfg)
	m.Manager, err = Start(cfg)
	if err != nil {
		g.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	manager, client := m.Manager, m.client
	go func() { done <- manager.Run(ctx) }()
	m.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			g.Errorf("manager %s ended with %v", id, err)
		}
		if err := manager.Close(); err != nil {
			g.Errorf("manager %s: %v", id, err)
		}
		client.Close()
	})
	g.all[id] = m
	return m
}

func (g *group) credentials(id string) *ca.Credentials {
	return g.credentialsOf(id, swarm.NodeRoleManager)
}

func (g *group) credentialsOf(id string, role swarm.NodeRole) *ca.Credentials {
	g.Helper()
	csr, key, err := ca.NewRequest()
	if err != nil {
		g.Fatal(err)
	}
	identity := ca.Identity{NodeID: id, Role: role, ClusterID: clusterID}
	cert, err := g.root.Issue(csr, identity, time.Now(), 24*time.Hour)
	if err != nil {
		g.Fatal(err)
	}
	creds, err := ca.NewCredentials(key, cert, g.root.CertPEM())
	if err != nil {
		g.Fatal(err)
	}
	return creds
}

// join adds a running manager to the cluster.
func (g *group) join(id, founder string) {
	g.Helper()
	n := &api.Node{Number: uint32(len(g.all[founder].View().Nodes()) + 1), RaftAddr: g.all[id].addr}
	n.ID, n.Spec.Role, n.Spec.Availability = id, swarm.NodeRoleManager, swarm.NodeAvailabilityActive
	n.Status.State = swarm.NodeStateReady
	ctx := g.ctx(10 * time.Second)
	if err := g.all[founder].Propose(ctx, []api.Op{api.Create(n)}); err != nil {
		g.Fatal(err)
	}
	g.mu.Lock()
	g.all[id].others = []string{g.all[founder].addr}
	g.mu.Unlock()
	if err := g.all[id].Joined(ctx); err != nil {
		g.Fatal(err)
	}
}

func (g *group) until(what string, cond func() bool) {
	g.Helper()
	for timeout := stall.After(15 * time.Second); !cond(); time.Sleep(5 * time.Millisecond) {
		if timeout.Expired() {
			g.Fatalf("waited in vain for: %s", what)
		}
	}
}

// leader waits until one of the managers leads, and returns its id.
func (g *group) leader(of ...string) (id string) {
	g.Helper()
	g.until("a leader", func() bool {
		for _, id = range of {
			if g.all[id].Leads() {
				return true
			}
		}
		return false
	})
	return id
}

func others(of []string, not string) (out []string) {
	for _, id := range of {
		if id != not {
			out = append(out, id)
		}
	}
	return out
}

func aNetwork(name string) []api.Op {
	n := &api.Network{}
	n.ID, n.Spec.Name = api.NewID(), name
	n.Spec.DriverConfiguration = &swarm.Driver{Name: "overlay"}
	return []api.Op{api.Create(n)}
}

func (m *one) knows(name string) bool {
	for _, n := range m.View().Networks() {
		if n.Spec.Name == name {
			return true
		}
	}
	return false
}

func TestThreeManagers(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	follower := others(ids, leader)[0]

	if err := g.all[follower].Propose(g.ctx(5*time.Second), aNetwork("through-a-follower")); err != nil {
		t.Fatal(err)
	}
	if !g.all[follower].knows("through-a-follower") {
		t.Error("a follower does not know what it has proposed")
	}
	err := g.all[follower].Propose(g.ctx(5*time.Second), aNetwork("through-a-follower"))
	own := g.all[leader].Propose(g.ctx(5*time.Second), aNetwork("through-a-follower"))
	if err == nil || own == nil || err.Error() != own.Error() || api.KindOf(err) != api.KindOf(own) {
		t.Errorf("refused by the follower with %v, by the leader with %v", err, own)
	}
	for _, id := range ids {
		if err := g.all[id].AwaitCaughtUp(g.ctx(5 * time.Second)); err != nil {
			t.Errorf("%s: %v", id, err)
		}
		g.until(id+" knows who manages", func() bool { return statusOf(g.all[id], ids) })
	}
	old := aNetwork("of-an-earlier-version")
	// Any limit will do. A label above the limit of a whole object takes seconds to replicate under the race detector.
	old[0].Object.(*api.Network).Spec.Labels = map[string]string{"a": strings.Repeat("x", int(api.LimitText.Most)+1)}
	if err := g.all[follower].Propose(g.ctx(5*time.Second), old); api.KindOf(err) != api.Invalid {
		t.Errorf("a new object beyond the leader's limits: %v", err)
	}
	if err := g.all[follower].Restore(g.ctx(5*time.Second), old); err != nil {
		t.Errorf("the same from a snapshot: %v", err)
	}
	var elsewhere *rpc.NotLeaderError
	if err := g.all[leader].client.Call(g.ctx(5*time.Second), g.all[follower].addr, "POST", proposePath, "unreadable",
		nil); !errors.As(err, &elsewhere) {
		t.Errorf("a follower reads a proposal before it refuses it: %v", err)
	}
	if peers := g.all[follower].Peers(); len(peers) != 3 {
		t.Errorf("peers are %+v", peers)
	}

	g.all[leader].stop()
	began := time.Now()
	// A proposal on a connection that has just broken may have been committed, so the follower would not repeat it.
	g.until("the follower has no connection to the old leader", func() bool {
		err := g.all[follower].client.Call(g.ctx(5*time.Second), g.all[leader].addr, "POST", groupPath, nil, nil)
		return errors.As(err, new(*rpc.NotSentError))
	})
	if err := g.all[follower].Propose(g.ctx(10*time.Second), aNetwork("without-the-old-leader")); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("it took %s to find another leader", took)
	}
	if g.all[leader].knows("without-the-old-leader") {
		t.Error("a manager that is stopped goes on learning")
	}

	again := g.start(leader)
	if err := again.AwaitCaughtUp(g.ctx(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if !again.knows("without-the-old-leader") {
		t.Error("caught up without what was committed before the start")
	}
}

// statusOf reports whether the manager's state shows all managers as reachable and exactly one as the leader.
func statusOf(m *one, ids []string) bool {
	leading := 0
	for _, id := range ids {
		n := m.View().Node(id)
		if n == nil || n.ManagerStatus == nil || n.ManagerStatus.Reachability != swarm.ReachabilityReachable {
			return false
		}
		if n.ManagerStatus.Leader {
			leading++
		}
	}
	return leading == 1
}

func TestQuorumLost(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	gone := others(ids, leader)
	var wg sync.WaitGroup
	for _, id := range gone {
		wg.Go(g.all[id].stop)
	}
	wg.Wait()
	var err error
	g.until("the loss is noticed", func() bool {
		err = g.all[leader].Propose(g.ctx(time.Second), aNetwork("nobody-hears"))
		return err != nil && strings.Contains(err.Error(), "no quorum")
	})
	if api.KindOf(err) != api.Unavailable || !strings.Contains(err.Error(), "1 of 3 managers are reachable") {
		t.Errorf("says %v", err)
	}
	g.all[leader].stop()
	alone := g.start(leader)
	if err := alone.AwaitCaughtUp(g.ctx(300 * time.Millisecond)); api.KindOf(err) != api.Unavailable {
		t.Errorf("caught up with nobody: %v", err)
	}
}

func TestDemotedManagerIsDismissed(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	stays := others(ids, leader)
	n := g.all[leader].View().Node(leader).Copy() // demote the leader itself
	n.Spec.Role = swarm.NodeRoleWorker
	if err := g.all[leader].Propose(g.ctx(5*time.Second), []api.Op{api.Update(n)}); err != nil {
		t.Fatal(err)
	}
	next := g.leader(stays...)
	g.until("it is out of the group", func() bool { return len(g.all[next].Members()) == 2 })
	g.until("its status says so", func() bool { return g.all[next].View().Node(leader).ManagerStatus == nil })
	var reply accepted
	err := g.all[leader].client.Call(g.ctx(5*time.Second), g.all[next].addr, "POST", indexPath, struct{}{}, &reply)
	if want := fmt.Sprintf("node %s is no longer a manager", leader); api.KindOf(err) != api.Forbidden ||
		err.Error() != want {
		t.Errorf("a demoted manager is told %v", err)
	}
}

// TestProposalOfAManagerThatIsOut proposes through a manager that was just removed from Raft. It never receives the
// commit, but must return success all the same.
func TestProposalOfAManagerThatIsOut(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	out := g.all[others(ids, leader)[0]]
	out.StopEnrolment() // otherwise it would ask to be added again
	if err := g.all[leader].raft.RemoveServer(g.ctx(5*time.Second), out.cfg.NodeID); err != nil {
		t.Fatal(err)
	}
	if err := out.Propose(g.ctx(appliedWait+5*time.Second), aNetwork("from-outside")); err != nil {
		t.Error(err)
	}
	if !g.all[leader].knows("from-outside") || out.knows("from-outside") {
		t.Error("the leader has committed nothing, or the manager that is out has heard of it")
	}
}

// TestTheLastVoterHandsOver removes one of two managers from Raft while it restarts. The last voter must not leave
// before the other manager has the state.
func TestTheLastVoterHandsOver(t *testing.T) {
	ids := []string{"m1", "m2"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	heir := others(ids, leader)[0]
	g.all[heir].StopEnrolment()
	if err := g.all[leader].raft.RemoveServer(g.ctx(5*time.Second), heir); err != nil {
		t.Fatal(err)
	}
	g.all[heir].stop()
	if err := g.all[leader].LeaveRaft(g.ctx(300*time.Millisecond), true); api.KindOf(err) != api.Unavailable {
		t.Errorf("the last voter left with all that it knew: %v", err)
	}
	back := g.start(heir)
	if err := g.all[leader].LeaveRaft(g.ctx(10*time.Second), true); err != nil {
		t.Fatal(err)
	}
	g.all[leader].stop()
	if err := back.Propose(g.ctx(10*time.Second), aNetwork("alone")); err != nil {
		t.Error(err)
	}
}

// TestNobodyCountsOnAManagerThatLeaves: one of two managers leaves, and the other one is demoted at the same time. The
// demotion was decided while both took part, and must fail.
func TestNobodyCountsOnAManagerThatLeaves(t *testing.T) {
	ids := []string{"m1", "m2"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	leaves := others(ids, leader)[0]
	before := g.all[leader].View()
	if err := g.all[leaves].LeaveRaft(g.ctx(10*time.Second), false); err != nil {
		t.Fatal(err)
	}
	st := g.all[leader].View().Node(leaves).Status
	if st.State != swarm.NodeStateDown || st.Message != api.MessageLeft {
		t.Errorf("the node that left is %+v", st)
	}
	demoted := before.Node(leader).Copy()
	demoted.Spec.Role = swarm.NodeRoleWorker
	demotion := []api.Op{api.Update(demoted), api.Update(before.Cluster().Copy())}
	err := g.all[leader].Propose(g.ctx(5*time.Second), demotion)
	if api.KindOf(err) != api.OutOfSequence {
		t.Errorf("the last manager was demoted: %v", err)
	}
}

func TestLeaveRaft(t *testing.T) {
	ids := []string{"m1", "m2", "m3"}
	g := newGroup(t, ids...)
	leader := g.leader(ids...)
	follower := others(ids, leader)[0]
	if err := g.all[follower].LeaveRaft(g.ctx(5*time.Second), false); err != nil {
		t.Fatal(err)
	}
	g.until("the follower is gone", func() bool { return len(g.all[leader].Members()) == 2 })
	if err := g.all[leader].Propose(g.ctx(5*time.Second), aNetwork("with-two")); err != nil {
		t.Error(err)
	}
}

// TestATermEnds checks that a leader which regained the leadership before it noticed the loss begins a new term.
func TestATermEnds(t *testing.T) {
	for leads, want := range map[bool]error{false: nil, true: errRegained} {
		changes := make(chan bool, 1)
		changes <- leads
		if err := endOfTerm(t.Context(), changes, nil); !errors.Is(err, want) {
			t.Errorf("it leads %v: %v", leads, err)
		}
	}
	if api.KindOf(errRegained) != api.Unavailable {
		t.Error("keepLeading does not begin anew")
	}
}

// TestAChangeEndsOneTerm checks that a change which came while a term ended does not end the next one too.
func TestAChangeEndsOneTerm(t *testing.T) {
	for _, leads := range []bool{false, true} {
		changes := make(chan bool, 1)
		changes <- leads
		if leadsAfterPause(t.Context(), changes) != leads || len(changes) > 0 {
			t.Errorf("it leads %v, %d changes are left", leads, len(changes))
		}
	}
	if !leadsAfterPause(t.Context(), nil) {
		t.Error("without a change, another term does not begin")
	}
}
