package cluster

import (
	"context"
	"crypto/ed25519"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/dispatch"
	"shoal/control/rpc"
	"shoal/node/agent"
	"shoal/node/discovery"
	"shoal/node/snapshots"
)

// member is a running node's part in its cluster.
type member struct {
	node   *Node
	state  *State
	age    *age
	source *ca.Source
	client *rpc.Client
	// session is the connection to the leader. endSession closes it and waits for its end.
	session    *dispatch.Client
	endSession func()
	part       atomic.Pointer[managerPart] // nil on a worker
	// endpointKey signs the node's endpoint records.
	endpointKey ed25519.PrivateKey
	tunnel      memberTunnel
	snapshots   *snapshots.Keeper
	// snapshotProblem is nil unless the last update of the automatic snapshots failed.
	snapshotProblem atomic.Pointer[api.Condition]

	ctx    context.Context // context of the loops, set by run
	cancel context.CancelFunc
	wg     sync.WaitGroup
	// desiredRole has the newest role that the managers assigned to this node.
	desiredRole latest[swarm.NodeRole]
	// recoveredAt is the address of the manager that has superseded this manager, until the next certificate request.
	recoveredAt atomic.Pointer[string]
	// authority has the newest cluster object, for changes of the certificate authority.
	authority latest[*api.Cluster]
	// changing is held while the node changes its role, its certificate or its cluster.
	changing sync.Mutex
	// saving is held while the state is written.
	saving sync.Mutex
	// relocking is held while the unlock key of the node's disk changes.
	relocking sync.Mutex
	leaving   bool // the node leaves its cluster, and its role stays as it is

	mu          sync.Mutex
	memberAgent MemberAgent // nil until the first assignment
	ready       chan struct{}
	// hasNetworks receives a value after each assignment that leaves the agent with no unallocated ingress network.
	hasNetworks chan struct{}
	// obstacle gets the reason why the node's network has not started. The node keeps trying.
	obstacle chan error
}

// run starts the loops. Before it connects to the leader, it restores the assignments and tasks of the earlier run.
func (m *member) run() error {
	ctx, cancel := context.WithCancel(m.node.base)
	m.ctx, m.cancel = ctx, cancel
	m.node.hasRun.Store(true)
	if mgr := m.manager(); mgr != nil {
		m.runManager(ctx)
		if mgr.LostLog() {
			m.goRun(func() error { return mgr.Rejoin(ctx) })
		}
	}
	if err := m.resume(ctx); err != nil {
		return err
	}
	m.runSession(ctx)
	m.goRun(func() error { return m.renew(ctx) })
	m.goRun(func() error { return m.keepRole(ctx) })
	m.goRun(func() error { return m.keepCA(ctx) })
	return nil
}

// runSession keeps the session with the leader until ctx ends or endSession is called.
func (m *member) runSession(ctx context.Context) {
	talk, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	m.endSession = func() { cancel(); <-done }
	m.goRun(func() error {
		defer close(done)
		err := m.session.Run(talk, func(a api.Assignment) error { return m.assign(ctx, a) }, source{m})
		if rejection := rpc.FinalRejection(err); rejection != nil {
			m.Expel(rejection)
			return nil
		}
		return err
	})
}

// goRun runs a loop. If the loop fails, the daemon ends, because a node does not work with some of its loops missing.
func (m *member) goRun(loop func() error) {
	m.wg.Add(1)
	go func() {
		defer m.wg.Done()
		if err := loop(); err != nil && !errors.Is(err, context.Canceled) {
			m.node.fail(err)
		}
	}()
}

// resume restores the tasks of an earlier run from the stored assignments.
func (m *member) resume(ctx context.Context) error {
	known, err := agent.LoadAssigned(m.node.path("agent"))
	if err != nil {
		m.node.cfg.Logger.Warn("failed to load the saved assignments, waiting for a manager to resend them", "error",
			err)
	}
	m.age.resume(known.Revision)
	m.startTunnel(ctx, known.Cluster, known.Nodes)
	if known.Cluster == nil || known.Nodes[m.state.NodeID] == nil {
		return nil
	}
	return m.bringUp(ctx, known.Cluster, known.Nodes[m.state.NodeID])
}

// assign applies one assignment of the leader. The first one also starts network and agent.
func (m *member) assign(ctx context.Context, a api.Assignment) error {
	m.age.follow(a)
	if a.Disk != nil && !a.Full { // a session starts with a report anyway
		m.reportSoon()
	}
	m.followTunnel(ctx, a)
	if m.currentAgent() == nil {
		cluster, self, err := discovery.SelfOf(a, m.state.NodeID)
		if err != nil {
			return err
		}
		if err := m.bringUp(ctx, cluster, self); err != nil {
			m.node.cfg.Logger.Error("failed to start the node's network and agent, retrying", "error", err)
			select {
			case m.obstacle <- err:
			default:
			}
			return err
		}
	}
	if err := m.memberAgent.Agent().Apply(a); err != nil {
		return err
	}
	m.noteNetworks()
	m.followAssignment(a)
	return nil
}

// noteNetworks signals hasNetworks. The leader allocates the ingress network just after it has created the cluster.
func (m *member) noteNetworks() {
	for _, n := range m.memberAgent.Agent().Assigned().Networks {
		if n.Spec.Ingress && n.VNI == 0 {
			return
		}
	}
	select {
	case m.hasNetworks <- struct{}{}:
	default:
	}
}

// followAssignment passes on what an assignment contains besides tasks: keys, the certificate authority, the other
// nodes, the managers' addresses, and this node's role.
func (m *member) followAssignment(a api.Assignment) {
	for _, op := range a.Ops {
		if c, ok := op.Object.(*api.Cluster); ok {
			m.authority.put(c)
		}
	}
	m.memberAgent.Follow(m.ctx, a)
	nodes := m.memberAgent.Agent().Assigned().Nodes
	var managers []string
	for _, n := range agent.List(nodes) {
		if n.Spec.Role == swarm.NodeRoleManager && n.RaftAddr != "" {
			managers = append(managers, n.RaftAddr)
		}
	}
	m.rememberManagers(managers)
	m.wantRole(nodes[m.state.NodeID])
}

func (m *member) rememberManagers(managers []string) {
	slices.Sort(managers)
	m.mu.Lock()
	same := slices.Equal(m.state.Managers, managers)
	if !same && len(managers) > 0 {
		m.state.Managers = managers
	}
	m.mu.Unlock()
	if same || len(managers) == 0 {
		return
	}
	if err := m.saveState(); err != nil {
		m.node.cfg.Logger.Error("failed to save the manager addresses", "error", err)
	}
}

// saveState writes the current state. Concurrent calls cannot replace a newer state with an older state.
func (m *member) saveState() error {
	m.saving.Lock()
	defer m.saving.Unlock()
	state := m.joinState()
	return m.node.saveJoinState(&state)
}

// joinState returns a copy of the stored state.
func (m *member) joinState() State {
	m.mu.Lock()
	defer m.mu.Unlock()
	return *m.state
}

// Managers implements manager.Node and returns the control addresses of the known managers.
func (m *member) Managers() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := slices.Clone(m.state.Managers)
	if m.manager() != nil && !slices.Contains(out, m.state.AdvertiseAddr) {
		out = append(out, m.state.AdvertiseAddr)
	}
	return out
}

// Liveness implements manager.Node. It returns what gossip knows of a node whose heartbeats this manager misses.
func (m *member) Liveness(nodeID string) dispatch.Liveness {
	if w := m.currentAgent(); w != nil {
		return w.Network().Liveness(nodeID)
	}
	return dispatch.Unknown
}

// currentAgent returns nil before the first assignment.
func (m *member) currentAgent() MemberAgent {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.memberAgent
}

// agent returns nil before the first assignment.
func (m *member) agent() *agent.Agent {
	if w := m.currentAgent(); w != nil {
		return w.Agent()
	}
	return nil
}

func (m *member) usage() []api.Usage {
	if w := m.currentAgent(); w != nil {
		return w.Usage()
	}
	return nil
}

// bringUp starts the network and the agent.
func (m *member) bringUp(ctx context.Context, cluster *api.Cluster, self *api.Node) error {
	m.mu.Lock()
	m.state.Epoch++
	state := *m.state
	m.mu.Unlock()
	if err := m.saveState(); err != nil {
		return err
	}
	return m.node.daemon.ReplaceStandalone(func() error {
		w, err := m.node.daemon.NewMemberAgent(MemberConfig{
			State: state, Cluster: cluster, Self: self, Credentials: m.source, EndpointKey: m.endpointKey,
			Session: m.session,
		})
		if err != nil {
			return err
		}
		m.mu.Lock()
		m.memberAgent = w
		m.mu.Unlock()
		w.Start(ctx, m.wg.Go)
		select {
		case <-m.obstacle: //nolint:errcheck // discards the unread error of an earlier attempt
		default:
		}
		close(m.ready)
		return nil
	})
}

// close ends the loops and closes all components. Tasks keep running.
func (m *member) close() error {
	if m.cancel != nil {
		m.cancel()
	}
	m.wg.Wait()
	var errs []error
	if m.memberAgent != nil {
		errs = append(errs, m.memberAgent.Close())
	}
	errs = append(errs, m.closeManager(), m.tunnel.Close())
	m.client.Close()
	return errors.Join(errs...)
}

// newMember creates the member and, on a manager, starts the manager. Both need no answer of another node.
func (n *Node) newMember(state *State, creds *ca.Credentials) (*member, error) {
	key, err := discovery.Key(n.path("network"), n.cfg.Logger)
	if err != nil {
		return nil, err
	}
	m := &member{
		node: n, state: state, source: ca.NewSource(creds), endpointKey: key, ready: make(chan struct{}),
		obstacle: make(chan error, 1), hasNetworks: make(chan struct{}, 1),
		desiredRole: newLatest[swarm.NodeRole](), authority: newLatest[*api.Cluster](), age: n.loadAge(state.NodeID),
	}
	if err := m.newTunnel(); err != nil {
		return nil, err
	}
	m.snapshots = snapshots.NewKeeper(n.path(snapshotDir), creds.Identity.ClusterID, n.autolock.Key())
	m.client = rpc.NewClient(m.source, m.dial)
	m.session = &dispatch.Client{RPC: m.client, NodeID: state.NodeID, Managers: m.Managers, Logger: n.cfg.Logger,
		WhyNoLeader: m.whyNoLeader, Usage: m.usage, Host: state.advertisedHost(), Age: m.age}
	if state.Role != swarm.NodeRoleManager {
		err = errors.Join(n.forgetState(), m.snapshots.RemoveAll()) // files that only managers may have
	} else {
		err = m.startManager(false)
	}
	if err != nil {
		m.client.Close()
		return nil, err
	}
	return m, nil
}
