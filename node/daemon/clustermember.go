package daemon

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
	"shoal/node/membership"
	"shoal/node/usage"
)

// member is a running node's part in its cluster.
type member struct {
	d      *Daemon
	state  *joinState
	source *ca.Source
	client *rpc.Client
	// session is the connection to the leader. endSession closes it and waits for its end.
	session    *dispatch.Client
	endSession func()
	part       atomic.Pointer[managerPart] // nil on a worker
	// sampler is nil before the first assignment.
	sampler atomic.Pointer[usage.Sampler]
	// endpointKey signs the node's endpoint records.
	endpointKey ed25519.PrivateKey

	ctx    context.Context // context of the loops, set by run
	cancel context.CancelFunc
	wg     sync.WaitGroup
	// desiredRole has the newest role that the managers assigned to this node.
	desiredRole latest[swarm.NodeRole]
	// authority has the newest cluster object, for changes of the certificate authority.
	authority latest[*api.Cluster]
	// changing is held while the node changes its role, its certificate or its cluster.
	changing sync.Mutex
	// relocking is held while the unlock key of the node's disk changes.
	relocking sync.Mutex
	leaving   bool // the node leaves its cluster, and its role stays as it is

	mu    sync.Mutex
	net   *clusterNetwork // nil until the first assignment
	agent *agent.Agent    // likewise
	ready chan struct{}
	// obstacle gets the reason why the node's network has not started. The node keeps trying.
	obstacle chan error
}

// run starts the loops. Before it connects to the leader, it restores the assignments and tasks of the earlier run.
func (m *member) run() error {
	ctx, cancel := context.WithCancel(m.d.base)
	m.ctx, m.cancel = ctx, cancel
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
		return m.session.Run(talk, func(a api.Assignment) error { return m.assign(ctx, a) }, source{m})
	})
}

// goRun runs a loop. If the loop fails, the daemon ends, because a node does not work with some of its loops missing.
func (m *member) goRun(loop func() error) {
	m.wg.Add(1)
	go func() {
		defer m.wg.Done()
		if err := loop(); err != nil && !errors.Is(err, context.Canceled) {
			m.d.fail(err)
		}
	}()
}

// resume restores the tasks of an earlier run from the stored assignments.
func (m *member) resume(ctx context.Context) error {
	known, err := agent.LoadAssigned(m.d.path("agent"))
	if err != nil {
		m.d.cfg.Logger.Warn("the managers must tell this node again what it runs", "error", err)
	}
	if known.Cluster == nil || known.Nodes[m.state.NodeID] == nil {
		return nil
	}
	return m.bringUp(ctx, known.Cluster, known.Nodes[m.state.NodeID])
}

// assign applies one assignment of the leader. The first one also starts network and agent.
func (m *member) assign(ctx context.Context, a api.Assignment) error {
	m.mu.Lock()
	up := m.agent
	m.mu.Unlock()
	if up == nil {
		cluster, self, err := membership.SelfOf(a, m.state.NodeID)
		if err != nil {
			return err
		}
		if err := m.bringUp(ctx, cluster, self); err != nil {
			m.d.cfg.Logger.Error("this node cannot take part in its cluster yet", "error", err)
			select {
			case m.obstacle <- err:
			default:
			}
			return err
		}
	}
	if err := m.agent.Apply(a); err != nil {
		return err
	}
	m.followAssignment(a)
	return nil
}

// followAssignment passes on what an assignment contains besides tasks: keys, the certificate authority, the other
// nodes, the managers' addresses, and this node's role.
func (m *member) followAssignment(a api.Assignment) {
	for _, op := range a.Ops {
		if c, ok := op.Object.(*api.Cluster); ok {
			m.net.setEpochs(c.TunnelKeys)
			m.authority.put(c)
		}
	}
	m.net.ApplyAssignment(a)
	known := m.agent.Assigned()
	m.d.clusterVolumes.Assign(m.ctx, m.state.NodeID, known.ClusterVolumes, known.Secrets)
	nodes := known.Nodes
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
	state := *m.state
	m.mu.Unlock()
	if same || len(managers) == 0 {
		return
	}
	if err := m.d.saveJoinState(&state); err != nil {
		m.d.cfg.Logger.Error("the managers' addresses are not on disk", "error", err)
	}
}

// joinState returns a copy of the stored state.
func (m *member) joinState() joinState {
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
	if n := m.network(); n != nil {
		return n.Liveness(nodeID)
	}
	return dispatch.Unknown
}

// network returns the node's network, nil before the first assignment.
func (m *member) network() *clusterNetwork {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.net
}

// bringUp starts the network and the agent.
func (m *member) bringUp(ctx context.Context, cluster *api.Cluster, self *api.Node) error {
	m.mu.Lock()
	m.state.Epoch++
	state := *m.state
	m.mu.Unlock()
	if err := m.d.saveJoinState(&state); err != nil {
		return err
	}
	m.d.switching.Lock()
	defer m.d.switching.Unlock()
	m.d.stopAlone()
	n, err := m.startNetwork(cluster, self, state.Epoch)
	if err != nil {
		return err
	}
	a, err := m.d.newAgent(n.self, n.Syncer(), n.Membership, false)
	if err != nil {
		return errors.Join(err, n.close())
	}
	m.mu.Lock()
	m.net, m.agent = n, a
	m.mu.Unlock()
	n.SetAgent(a)
	started := make(chan struct{})
	m.goRun(func() error { return a.Run(ctx, started) })
	<-started
	m.d.running.Store(&running{agent: a, syncer: n.Syncer(), membership: n.Membership, meter: n.meter})
	a.Refresh() // a container may have started since the agent has looked
	m.goRun(func() error { n.Run(ctx, n.prober.Run); return nil })
	if sampler := m.d.newSampler(a, n.Syncer()); sampler != nil {
		m.sampler.Store(sampler)
		m.goRun(func() error { sampler.Run(ctx); return nil })
	}
	select {
	case <-m.obstacle: // of an earlier attempt, which nobody has read
	default:
	}
	close(m.ready)
	return nil
}

// close ends the loops and closes all components. Tasks keep running.
func (m *member) close() error {
	if m.cancel != nil {
		m.cancel()
	}
	m.wg.Wait()
	var errs []error
	if m.net != nil {
		m.d.running.Store(nil)
		errs = append(errs, m.net.close())
	}
	errs = append(errs, m.closeManager())
	m.client.Close()
	return errors.Join(errs...)
}
