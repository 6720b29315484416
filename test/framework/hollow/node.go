package hollow

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/dispatch"
	"shoal/control/join"
	"shoal/control/rpc"
	"shoal/internal/wait"
	"shoal/overlay/endpoint"
	"shoal/overlay/gossip"
)

// node is one hollow node. It implements dispatch.Source.
type node struct {
	fleet    *Fleet
	name, id string
	addr     netip.Addr
	sockets  gossip.Sockets
	source   *ca.Source
	key      ed25519.PrivateKey
	table    *endpoint.Table
	gossip   atomic.Pointer[gossip.Gossip]
	wake     chan struct{}

	mu         sync.Mutex
	began      time.Time // the last session
	revision   uint64
	gossipStep uint64
	tasks      map[string]swarm.TaskStatus
	unreported map[string]bool
	signers    map[string]ed25519.PublicKey // of all nodes
	managers   map[string]string            // control addresses by node id
}

func newNode(f *Fleet, addr netip.Addr) *node {
	return &node{fleet: f, name: "hollow-" + strings.ReplaceAll(addr.String(), ".", "-"), addr: addr,
		sockets: f.cfg.Sockets(addr), wake: make(chan struct{}, 1), tasks: map[string]swarm.TaskStatus{},
		unreported: map[string]bool{}}
}

func (n *node) dialManager(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := n.sockets.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return countedConn{c, &n.fleet.Received}, nil
}

// join makes the node a member, and keeps its session until the fleet closes.
func (n *node) join(ctx context.Context) error {
	f := n.fleet
	creds, err := join.Join(ctx, join.Request{Remotes: f.cfg.Managers, Token: f.cfg.Token, Hostname: n.name,
		DataPathAddr: n.addr, Dial: n.dialManager})
	if err != nil {
		return err
	}
	identity, err := ca.IdentityOf(creds.Leaf)
	if err != nil {
		return err
	}
	if _, n.key, err = ed25519.GenerateKey(nil); err != nil {
		return err
	}
	n.id, n.source, n.table = identity.NodeID, ca.NewSource(creds.Credentials), endpoint.New(identity.NodeID, 1)
	n.table.Sign(n.key)
	session := &dispatch.Client{RPC: rpc.NewClient(n.source, n.dialManager), NodeID: n.id, Managers: n.knownManagers,
		HeartbeatOffset: rand.N(time.Minute).Truncate(wait.TickSlot),
		Decode:          f.decode, Logger: slog.New(slog.DiscardHandler)}
	f.wg.Go(func() {
		defer session.RPC.Close()
		_ = session.Run(f.ctx, n.assign, n) // it ends only with the fleet
		if g := n.gossip.Load(); g != nil {
			_ = g.Shutdown() // nothing is left to do about an error
		}
	})
	return nil
}

func (n *node) knownManagers() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.managers) == 0 {
		return n.fleet.cfg.Managers
	}
	return slices.Sorted(maps.Values(n.managers))
}

// Node implements dispatch.Source.
func (n *node) Node() api.NodeReport {
	n.mu.Lock()
	defer n.mu.Unlock()
	return api.NodeReport{Addr: n.addr.String(), DataPathAddr: n.addr.String(),
		ReportedState: api.ReportedState{GossipStep: n.gossipStep, EndpointKey: n.key.Public().(ed25519.PublicKey)},
		Description: swarm.NodeDescription{
			Hostname: n.name, Platform: swarm.Platform{Architecture: "x86_64", OS: "linux"},
			Resources: swarm.Resources{NanoCPUs: 64e9, MemoryBytes: 64 << 30},
			Engine:    swarm.EngineDescription{Labels: map[string]string{"hollow": "yes"}},
			TLSInfo:   n.source.Current().TLSInfo(),
		}}
}

// All implements dispatch.Source.
func (n *node) All() []api.TaskReport {
	n.mu.Lock()
	for id := range n.tasks {
		n.unreported[id] = true
	}
	n.mu.Unlock()
	return n.Unreported()
}

// Unreported implements dispatch.Source.
func (n *node) Unreported() (out []api.TaskReport) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id := range n.unreported {
		if status, has := n.tasks[id]; has && status.State != swarm.TaskStateStarting {
			out = append(out, api.TaskReport{TaskID: id, Status: status})
		}
	}
	clear(n.unreported)
	return out
}

// Requeue implements dispatch.Source.
func (n *node) Requeue(reports []api.TaskReport) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range reports {
		n.unreported[r.TaskID] = true
	}
}

// AppliedRevision implements dispatch.Source.
func (n *node) AppliedRevision() api.AppliedRevision {
	n.mu.Lock()
	defer n.mu.Unlock()
	return api.AppliedRevision{Complete: n.revision}
}

// Wake implements dispatch.Source.
func (n *node) Wake() <-chan struct{} { return n.wake }

func (n *node) requestReport() {
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// assign takes an assignment.
func (n *node) assign(a api.Assignment) error {
	cluster, peers := n.noteCluster(a)
	if n.fleet.cfg.Gossip {
		if err := n.followInGossip(cluster, peers); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	listed := map[string]bool{}
	for _, op := range a.Ops {
		if t, is := op.Object.(*api.Task); is {
			listed[t.ID] = true
			n.follow(t, op.Action == api.ActionDelete)
		}
	}
	if a.Full {
		maps.DeleteFunc(n.tasks, func(id string, _ swarm.TaskStatus) bool { return !listed[id] })
	}
	if n.revision = a.Revision; a.Confirm || cluster != nil {
		n.requestReport()
	}
	return nil
}

// noteCluster takes the cluster and the nodes from an assignment. It returns the former, and the addresses of the
// latter.
func (n *node) noteCluster(a api.Assignment) (cluster *api.Cluster, peers []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if a.Full {
		n.began, n.signers, n.managers = time.Now(), map[string]ed25519.PublicKey{}, map[string]string{}
	}
	for _, op := range a.Ops {
		switch o := op.Object.(type) {
		case *api.Cluster:
			cluster, n.gossipStep = o, o.GossipKeyRotation.Step
		case *api.Node:
			if op.Action == api.ActionDelete {
				delete(n.signers, o.ID)
				delete(n.managers, o.ID)
				continue
			}
			if n.signers[o.ID] = o.EndpointKey; o.RaftAddr != "" {
				n.managers[o.ID] = o.RaftAddr
			}
			if o.Status.Addr != "" {
				peers = append(peers, o.Status.Addr)
			}
		}
	}
	return cluster, peers
}

// follow brings a task into the state that the managers want. The caller holds mu.
func (n *node) follow(t *api.Task, gone bool) {
	before, known := n.tasks[t.ID]
	if !known && !gone {
		n.fleet.Assigned.Add(1)
	}
	switch g := n.gossip.Load(); {
	case gone || !t.ShouldRun():
		if r, had := n.table.Remove(t.ID); had {
			g.Publish([]endpoint.Record{r})
		}
		if n.setState(t.ID, swarm.TaskStateShutdown); gone {
			delete(n.tasks, t.ID)
		}
	case t.DesiredState == swarm.TaskStateReady:
		n.setState(t.ID, swarm.TaskStateReady)
	case g == nil:
		n.setState(t.ID, swarm.TaskStateRunning)
	case api.Rank(before.State) < api.Rank(swarm.TaskStateStarting):
		n.tasks[t.ID] = swarm.TaskStatus{State: swarm.TaskStateStarting}
		r := n.publish(t.ID, n.endpointOf(t))
		n.fleet.wg.Go(func() { n.awaitConfirmed(r) })
	}
}

// setState is called with mu held.
func (n *node) setState(taskID string, to swarm.TaskState) {
	if n.tasks[taskID].State != to {
		n.tasks[taskID] = swarm.TaskStatus{State: to, Timestamp: time.Now().UTC(), Message: string(to)}
		n.unreported[taskID] = true
		n.requestReport()
	}
}
