package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
	"shoal/control/store"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// cluster is a group of managers on loopback that share one store.
type cluster struct {
	root            *ca.Root
	store           *store.Store
	worker, manager ca.Token
	mu              sync.Mutex
	index           uint64
	leader          string
	voters          map[string]string
	strangers       int         // how many more calls are refused, as by a manager that does not have the new node yet
	counted         atomic.Bool // every node counts as a Raft member
}

func newCluster() *cluster {
	root := must(ca.NewRoot(time.Now()))
	c := &cluster{
		root:    root,
		store:   store.New(),
		worker:  ca.NewToken(root.Cert),
		manager: ca.NewToken(root.Cert),
		voters:  map[string]string{},
	}
	obj := &api.Cluster{CACert: root.CertPEM(), CAKey: must(root.KeyPEM()), NextNodeNumber: 2}
	obj.ID, obj.Spec.Name = "c1", "default"
	obj.JoinTokens = swarm.JoinTokens{Worker: c.worker.Reveal(), Manager: c.manager.Reveal()}
	if err := c.Propose(context.Background(), []api.Op{api.Create(obj)}); err != nil {
		panic(err)
	}
	return c
}

func (c *cluster) Propose(_ context.Context, ops []api.Op) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index++
	return c.store.Commit(c.index, time.Now(), ops)
}

// member is the manager at an address.
type member struct {
	*cluster
	addr string
}

// RequireReadyLeader implements Manager.
func (m member) RequireReadyLeader() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.leader == m.addr {
		return nil
	}
	return &rpc.NotLeaderError{Leader: m.leader}
}

// AwaitRemoval implements Manager.
func (m member) AwaitRemoval(context.Context, string) error {
	if m.counted.Swap(false) {
		return api.Errorf(api.Unavailable, "still a voter")
	}
	return nil
}

// AdmitVoter implements Manager.
func (m member) AdmitVoter(_ context.Context, nodeID, addr string, _ *uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.voters[nodeID] = addr
	return nil
}

// serve starts a manager, which leads while its address equals c.leader.
func (c *cluster) serve(t *testing.T, nodeID string) string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	addr := l.Addr().String()
	mux := rpc.NewMux(func(ca.Identity, string) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.strangers > 0 {
			c.strangers--
			return api.Errorf(api.Forbidden, "node not known yet")
		}
		return nil
	})
	csr, key, err := ca.NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	cert := must(
		c.root.Issue(csr, ca.Identity{NodeID: nodeID, Role: swarm.NodeRoleManager, ClusterID: "c1"}, time.Now(), 0))
	src := ca.NewSource(must(ca.NewCredentials(key, cert, c.root.CertPEM())))
	client := rpc.NewClient(src, nil)
	t.Cleanup(client.Close)
	(&Server{Store: c.store, Manager: member{c, addr}, Source: src, Client: client}).Register(mux)
	s := rpc.New(rpc.Config{Listener: l, Advertise: addr, Source: src, Handler: mux})
	t.Cleanup(func() { s.Close() })
	return addr
}

func TestJoinRenewVote(t *testing.T) {
	c := newCluster()
	c.leader = c.serve(t, "m1")
	follower := c.serve(t, "m2")
	ctx := t.Context()
	worker := must(
		Join(
			ctx,
			Request{
				Remotes:      []string{follower},
				Token:        c.worker.Reveal(),
				Hostname:     "h2",
				Availability: swarm.NodeAvailabilityDrain,
			},
		),
	).Credentials
	manager := must(Join(ctx,
		Request{Remotes: []string{c.leader}, Token: c.manager.Reveal(), Hostname: "h3"})).Credentials
	for i, creds := range []*ca.Credentials{worker, manager} {
		role := []swarm.NodeRole{swarm.NodeRoleWorker, swarm.NodeRoleManager}[i]
		node := c.store.View().Node(creds.Identity.NodeID)
		if node == nil || node.Number != uint32(2+i) || node.Spec.Role != role || creds.Identity.Role != role ||
			creds.Identity.ClusterID != "c1" {
			t.Fatalf("%v is node %+v", creds, node)
		}
		if hostname := fmt.Sprint("h", 2+i); node.Description.Hostname != hostname || len(node.ID) != 25 {
			t.Errorf("node %s is called %s", node.ID, node.Description.Hostname)
		}
	}
	if a := c.store.View().Node(worker.Identity.NodeID).Spec.Availability; a != swarm.NodeAvailabilityDrain {
		t.Errorf("availability %s", a)
	}

	workerClient, managerClient := rpc.NewClient(ca.NewSource(worker), nil), rpc.NewClient(ca.NewSource(manager), nil)
	defer workerClient.Close()
	defer managerClient.Close()
	refused := AskToBeVoter(ctx, workerClient, []string{follower}, "10.0.0.2:2377", 7)
	if api.KindOf(refused) != api.Forbidden {
		t.Errorf("a worker votes: %v", refused)
	}
	for _, bad := range []string{"", "x", ":1", "h:99999"} {
		if err := AskToBeVoter(ctx, managerClient, []string{c.leader}, bad, 7); api.KindOf(err) != api.Invalid {
			t.Errorf("address %q: %v", bad, err)
		}
	}
	if err := AskToBeVoter(ctx, managerClient, []string{follower}, "10.0.0.3:2377", 7); err != nil ||
		c.voters[manager.Identity.NodeID] != "10.0.0.3:2377" {
		t.Errorf("voters %v, %v", c.voters, err)
	}

	c.voters, c.strangers = map[string]string{}, 2
	if err := AskToBeVoter(ctx, managerClient, []string{follower, c.leader}, "10.0.0.3:2377", 7); err != nil ||
		len(c.voters) != 1 {
		t.Errorf("at managers that lag behind: %v, %v", c.voters, err)
	}

	c.counted.Store(true)
	must(Renew(ctx, workerClient, []string{follower}, worker.RootsPEM()))
	if c.counted.Load() {
		t.Error("a worker's certificate is issued to a node that Raft counts")
	}
	node := c.store.View().Node(worker.Identity.NodeID).Copy()
	node.Spec.Role = swarm.NodeRoleManager
	if err := c.Propose(ctx, []api.Op{api.Update(node)}); err != nil {
		t.Fatal(err)
	}
	renewed := must(Renew(ctx, workerClient, []string{follower}, worker.RootsPEM()))
	if renewed.Identity.Role != swarm.NodeRoleManager || renewed.Identity.NodeID != worker.Identity.NodeID {
		t.Errorf("renewed as %v", renewed)
	}
	if err := c.Propose(ctx, []api.Op{api.Delete(node)}); err != nil {
		t.Fatal(err)
	}
	if _, err := Renew(ctx, workerClient, []string{follower}, worker.RootsPEM()); api.KindOf(err) != api.Forbidden {
		t.Errorf("a removed node renews: %v", err)
	}
}

func TestJoinRefusals(t *testing.T) {
	c, other := newCluster(), newCluster()
	c.leader = c.serve(t, "m1")
	ctx := t.Context()
	for name, r := range map[string]struct {
		token string
		text  string
	}{
		"malformed":       {"SWMTKN-1-x", "invalid join token"},
		"rotated":         {ca.NewToken(c.root.Cert).Reveal(), "invalid join token"},
		"another cluster": {other.worker.Reveal(), ""},
	} {
		start := time.Now()
		_, err := Join(ctx, Request{Remotes: []string{c.leader}, Token: r.token})
		if err == nil || r.text != "" && err.Error() != r.text || r.text == "" && !errors.Is(err, ca.ErrWrongRoot) {
			t.Errorf("%s: %v", name, err)
		}
		if time.Since(start) > 3*time.Second {
			t.Errorf("%s: took %s", name, time.Since(start))
		}
	}
	if _, err := Join(ctx, Request{
		Remotes: []string{c.leader}, Token: c.worker.Reveal(), Availability: "asleep"}); api.KindOf(
		err,
	) != api.Invalid {
		t.Errorf("availability: %v", err)
	}
	closed := c.store.View().Cluster().Copy()
	closed.Spec.CAConfig.ExternalCAs = []*swarm.ExternalCA{{Protocol: "cfssl", URL: "https://127.0.0.1:1"}}
	if err := c.Propose(ctx, []api.Op{api.Update(closed)}); err != nil {
		t.Fatal(err)
	}
	if _, err := Join(ctx, Request{Remotes: []string{c.leader}, Token: c.worker.Reveal()}); err == nil ||
		!strings.Contains(err.Error(), "no external CA could issue") {
		t.Errorf("without a certificate: %v", err)
	}
	if n := len(c.store.View().Nodes()); n != 0 {
		t.Errorf("%d nodes were made", n)
	}
}

func TestJoinWaitsForALeaderAndGivesUp(t *testing.T) {
	c := newCluster()
	follower := c.serve(t, "m1")
	for remote, why := range map[string]string{follower: "the cluster has no leader at the moment",
		"127.0.0.1:1": "127.0.0.1:1: connect: connection refused"} {
		ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond)
		defer cancel()
		_, err := Join(ctx, Request{Remotes: []string{remote}, Token: c.worker.Reveal()})
		if api.KindOf(err) != api.Unavailable || !strings.HasSuffix(err.Error(), why) {
			t.Errorf("%s: %v", remote, err)
		}
	}
	go func() {
		time.Sleep(300 * time.Millisecond) // as long as an election takes
		c.mu.Lock()
		c.leader = follower
		c.mu.Unlock()
	}()
	if _, err := Join(t.Context(),
		Request{Remotes: []string{"127.0.0.1:1", follower}, Token: c.worker.Reveal()}); err != nil {
		t.Error(err)
	}
}

// TestRefusalsAfterAnElection: a follower that does not know the new node yet does not end the request, even if the
// managers needed long to agree on a leader before, and are busy now.
func TestRefusalsAfterAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		again := tryAgain()
		if !again(&rpc.NotLeaderError{}) {
			t.Fatal("a manager without a leader ends the request")
		}
		refusal, tries := api.Errorf(api.Forbidden, "node not known yet"), 1
		for time.Sleep(joinTimeout / 2); again(refusal); tries++ {
			time.Sleep(time.Second)
		}
		if tries != refusalTries {
			t.Errorf("%d refusals end the request", tries)
		}
		if again(api.Errorf(api.Invalid, "no such availability")) {
			t.Error("an invalid request is repeated")
		}
	})
}

// Machines that join at the same time must get different numbers. A machine that asks again must get the same id and
// number.
func TestNumbersAreUnique(t *testing.T) {
	c := newCluster()
	s := &Server{Store: c.store, Manager: member{cluster: c}}
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			csr, _, err := ca.NewRequest()
			if err != nil {
				t.Error(err)
			}
			for range 2 {
				if _, err := s.join(context.Background(), "",
					joinRequest{Token: c.worker.Reveal(), CSR: string(csr)}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	nodes := c.store.View().Nodes()
	numbers := map[uint32]bool{}
	for _, n := range nodes {
		numbers[n.Number] = true
	}
	if len(nodes) != 8 || len(numbers) != 8 {
		t.Errorf("%d nodes with %d numbers", len(nodes), len(numbers))
	}
}

// TestNumbersAreUsedAgain checks that, once all numbers have been given, a new node gets the number of a removed
// node, but only after the nodes have confirmed the removal.
func TestNumbersAreUsedAgain(t *testing.T) {
	c := newCluster()
	s := &Server{Store: c.store, Manager: member{cluster: c}}
	enter := func() (*api.Node, error) {
		t.Helper()
		csr, _, err := ca.NewRequest()
		if err != nil {
			t.Fatal(err)
		}
		id, err := ca.NodeIDOf(csr)
		if err != nil {
			t.Fatal(err)
		}
		_, err = s.join(t.Context(), "", joinRequest{Token: c.worker.Reveal(), CSR: string(csr)})
		return c.store.View().Node(id), err
	}
	first, err := enter()
	if err != nil {
		t.Fatal(err)
	}
	full := c.store.View().Cluster().Copy()
	full.NextNodeNumber = api.NodeNumberMax + 1
	ops := []api.Op{api.Update(full)}
	for number := uint32(1); number <= api.NodeNumberMax; number++ {
		if number != first.Number {
			n := &api.Node{Number: number}
			n.ID = fmt.Sprint("n", number)
			ops = append(ops, api.Create(n))
		}
	}
	must := func(ops ...api.Op) {
		t.Helper()
		if err := c.Propose(t.Context(), ops); err != nil {
			t.Fatal(err)
		}
	}
	must(ops...)
	refused := func(when string) {
		t.Helper()
		if _, err := enter(); api.KindOf(err) != api.Unavailable {
			t.Errorf("%s: %v", when, err)
		}
	}
	refused("all are in use")
	must(api.Delete(c.store.View().Node("n500")), api.Delete(c.store.View().Node("n70")))
	refused("nodes may know the number of the removed ones")
	must(api.ReleaseUpTo(c.store.View().Index()))
	for _, want := range []uint32{70, 500} {
		if n, err := enter(); err != nil || n.Number != want {
			t.Errorf("number %v instead of %d: %v", n, want, err)
		}
	}
	refused("all are in use again")
}

// TestDataPathsOfOneFamily checks that a machine is refused before it becomes a node if the tasks' traffic could not
// reach it from the other nodes.
func TestDataPathsOfOneFamily(t *testing.T) {
	c := newCluster()
	c.leader = c.serve(t, "m1")
	first := &api.Node{Number: 1, DataPathAddr: netip.MustParseAddr("10.0.0.1")}
	first.ID, first.Description.Hostname = "m1", "h1"
	if err := c.Propose(t.Context(), []api.Op{api.Create(first)}); err != nil {
		t.Fatal(err)
	}
	for addr, refused := range map[string]bool{"10.0.0.2": false, "::ffff:10.0.0.3": false, "fd00::2": true} {
		_, err := Join(t.Context(),
			Request{Remotes: []string{c.leader}, Token: c.worker.Reveal(), DataPathAddr: netip.MustParseAddr(addr)})
		if refused != (api.KindOf(err) == api.Invalid) || !refused && err != nil {
			t.Errorf("%s: %v", addr, err)
		}
	}
	if _, err := Join(t.Context(), Request{Remotes: []string{c.leader}, Token: c.worker.Reveal()}); err != nil {
		t.Errorf("one that does not say: %v", err)
	}
}
