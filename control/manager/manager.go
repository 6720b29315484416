// Package manager assembles a manager from the replicated store, its Raft member and the control port routes that other
// nodes call. While this manager is the leader, the package also runs the planning loop and the dispatcher, and keeps
// the Raft membership in line with the nodes' roles. It never makes scheduling or allocation decisions itself.
//
// A follower forwards each transaction to the leader. If the leader changes, the manager spends up to five seconds
// looking for the new leader. It sends the transaction again only when it is certain that no leader accepted the first
// attempt. It then waits until its own copy of the state includes the change. If the manager is cut off from the
// leader, it stops waiting after five seconds.
package manager

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/certs"
	"shoal/control/dispatch"
	"shoal/control/imageupdate"
	"shoal/control/join"
	"shoal/control/leader"
	"shoal/control/raftnode"
	"shoal/control/rpc"
	"shoal/control/seal"
	"shoal/control/store"
)

// Node is the node on which a Manager runs.
type Node interface {
	// Managers returns host:port of every manager that the node knows now.
	Managers() []string
	// Liveness returns whether other nodes can reach a node that this manager does not hear from.
	Liveness(nodeID string) dispatch.Liveness
	// Superseded is called repeatedly once the manager at addr was made the only member of a newer Raft group: this
	// manager must then become a worker there.
	Superseded(addr string)
	// Expel is called when another manager has rejected this node for good.
	Expel(*rpc.RejectedError)
	// RunsAt reports whether the machine at a gossip address proves that it is the node. It is used only for
	// nodes that have no disk counter.
	RunsAt(ctx context.Context, nodeID string, gossipAddr netip.AddrPort) bool
}

// Config configures a Manager. All fields are required except Autolock, Dial, Election, WasMember, Recover,
// History and Registry.
type Config struct {
	NodeID string
	Node   Node
	// Dir holds Raft's log and snapshots.
	Dir string
	// Autolock may encrypt the keys of that directory; nil stores them unencrypted.
	Autolock *seal.Autolock
	// Listener listens on the control port; the Manager closes it.
	Listener net.Listener
	// Advertise is the host:port at which other nodes reach the listener.
	Advertise string
	Source    *ca.Source
	// Client calls other managers; the Manager does not close it.
	Client *rpc.Client
	// Dial opens Raft's connections; nil uses the default dialer.
	Dial     rpc.DialFunc
	Election time.Duration
	// WasMember is set if the manager was a member of Raft before, see raftnode.Config.
	WasMember bool
	Logger    *slog.Logger
	// Recover makes this manager the only member of a new Raft group, with everything in its log. It is for a
	// majority that is lost for good. The caller must then call TakeOver.
	Recover bool
	// History is the result of Manager.History after the previous start.
	History History
	// Served records the connections of tunnel nodes. It may be nil.
	Served *join.Served
	// Registry queries registries for automatic image updates. nil disables these updates.
	Registry imageupdate.Registry
}

// Manager is a running manager.
type Manager struct {
	cfg        Config
	store      *store.Store
	raft       *raftnode.Node
	server     *rpc.Server
	client     *rpc.Client
	dispatcher *dispatch.Dispatcher
	caughtUp   chan struct{} // closed once the store holds everything that was committed before the start
	// set while this manager leads and its store holds everything that earlier leaders committed
	leaderReady atomic.Bool
	enrolment   enrolment
	// handingOver is set while this manager leaves the cluster.
	handingOver atomic.Bool
	// changing is held while the leader reads and changes Raft's members.
	changing   sync.Mutex
	lastKnown  sync.Once    // fills known
	known      *store.Store // the last state on disk at the start, see DisplayStore
	showsKnown atomic.Bool
	started    time.Time
	rejected   rejectedMachines
	history    History
}

// Start starts a manager with the state in its directory. It belongs to no cluster until Bootstrap is called or
// another manager has added it.
func Start(cfg Config) (*Manager, error) {
	m := &Manager{cfg: cfg, store: store.New(), client: cfg.Client, caughtUp: make(chan struct{}), started: time.Now()}
	if cfg.Recover {
		cfg.History = History{Recovery: nextRecovery(cfg.History.Recovery)}
	}
	m.dispatcher = dispatch.New(dispatch.Config{
		Store: m.store, Propose: m.proposeHere, Leader: m.leader, Liveness: cfg.Node.Liveness, Logger: cfg.Logger,
		Self:         api.Leader{NodeID: cfg.NodeID, Host: hostOf(cfg.Advertise), Recovery: cfg.History.Recovery},
		CheckSession: m.checkSession, RejectCopy: m.rejectCopy,
	})
	opened := make(chan struct{})
	m.server = rpc.New(rpc.Config{
		Listener: cfg.Listener, Advertise: cfg.Advertise, Source: cfg.Source, Handler: after(opened, m.routes()),
		Dial: cfg.Dial, Logger: cfg.Logger, Members: (&addresses{store: m.store}).count,
		Heartbeats: m.acceptHeartbeats(opened),
	})
	var err error
	m.raft, err = raftnode.Open(raftnode.Config{
		ID: cfg.NodeID, AdvertiseAddr: cfg.Advertise, Dir: cfg.Dir, Store: m.store, Stream: m.server.RaftStream(),
		AskSuspicion: m.peerMissesLeader, Name: m.hostname, Logger: cfg.Logger, ElectionTimeout: cfg.Election,
		WasMember: cfg.WasMember, Connect: m.connect,
		JoinGroup: m.server.JoinGroup, Recover: cfg.Recover, Autolock: cfg.Autolock,
	})
	if err != nil {
		return nil, errors.Join(err, m.server.Close())
	}
	m.history = cfg.History.started(hostOf(cfg.Advertise), m.raft.LastIndex(), m.raft.IsAlone())
	close(opened)
	return m, nil
}

// after delays requests until opened is closed: Raft needs the control port before it can open, and the routes need
// Raft.
func after(opened <-chan struct{}, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-opened:
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	})
}

// acceptHeartbeats returns the function that accepts heartbeat connections. Before opened is closed, the dispatcher
// cannot ask Raft for the leader, so the heartbeats are rejected here.
func (m *Manager) acceptHeartbeats(opened <-chan struct{}) func(string) rpc.HeartbeatReceiver {
	return func(nodeID string) rpc.HeartbeatReceiver {
		select {
		case <-opened:
			return m.dispatcher.AcceptHeartbeats(nodeID)
		default:
			return notStarted{}
		}
	}
}

// notStarted rejects the heartbeats that arrive while the manager starts.
type notStarted struct{}

// Receive implements rpc.HeartbeatReceiver.
func (notStarted) Receive(context.Context, []byte) error { return &rpc.NotLeaderError{} }

// routes returns the routes of the control port, with the roles that may call each.
func (m *Manager) routes() *rpc.Mux {
	mux := rpc.NewMux(m.admit)
	m.dispatcher.Register(mux)
	joins := &join.Server{Store: m.store, Manager: m, Source: m.cfg.Source, Client: m.client, Served: m.cfg.Served}
	joins.Register(mux)
	mux.Handle("POST "+proposePath, rpc.Limits{Body: proposalMax, Time: proposalTime}, m.servePropose,
		swarm.NodeRoleManager)
	mux.Handle("POST "+indexPath, rpc.SmallLimits, rpc.JSON(m.serveIndex), swarm.NodeRoleManager)
	// With the worker role, a manager that is being demoted may call this route too, see rpc.NewMux.
	mux.Handle("POST "+leavePath, rpc.SmallLimits, rpc.Ack(m.letLeave), swarm.NodeRoleManager, swarm.NodeRoleWorker)
	mux.Handle("POST "+missesPath, rpc.SmallLimits, rpc.JSON(m.serveMisses), swarm.NodeRoleManager)
	mux.Handle("POST "+groupPath, rpc.SmallLimits, rpc.JSON(m.serveGroup), swarm.NodeRoleManager, swarm.NodeRoleWorker)
	return mux
}

// requireLeader returns nil on the leader, elsewhere an error with the leader's address.
func (m *Manager) requireLeader() error {
	if m.raft.IsLeader() {
		return nil
	}
	return &rpc.NotLeaderError{Leader: m.leader()}
}

// RequireReadyLeader returns nil on a leader that has applied everything its predecessor committed, else an error on
// which callers retry. An earlier answer could, for example, give a certificate to a node whose removal this leader
// has not applied yet.
func (m *Manager) RequireReadyLeader() error {
	if err := m.requireLeader(); err != nil {
		return err
	}
	if !m.leaderReady.Load() {
		return &rpc.NotLeaderError{}
	}
	return nil
}

// hostname names a node in messages.
func (m *Manager) hostname(id string) string { return m.store.View().Hostname(id) }

// Run serves until ctx ends, and runs the planning loop and the dispatcher while this manager leads. It returns an
// error when the manager can no longer work.
func (m *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { m.catchUp(ctx) })
	m.seek(ctx)
	defer func() { _ = m.StopEnrolment() }() // for good
	for {
		select {
		case <-ctx.Done():
			return nil
		case leads := <-m.raft.LeadershipChanges():
			if !leads {
				continue
			}
			if err := m.keepLeading(ctx); err != nil {
				return fmt.Errorf("lead the cluster: %w", err)
			}
		}
	}
}

// leadPause is how long a leader waits before it starts over.
const leadPause = 50 * time.Millisecond

// keepLeading leads until another manager does. If the majority did not answer, or if this manager lost the
// leadership and regained it, it starts over from the committed state. Any other error is final.
func (m *Manager) keepLeading(ctx context.Context) error {
	for {
		err := m.lead(ctx)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if api.KindOf(err) != api.Unavailable {
			return err
		}
		m.cfg.Logger.Warn("failed to run the leader's control loops, restarting them", "error", err)
		if !leadsAfterPause(ctx, m.raft.LeadershipChanges()) {
			return nil
		}
	}
}

// leadsAfterPause waits for leadPause, and reports whether this manager still leads. It takes a change that raft has
// announced by then, which would end the next term as soon as it begins.
func leadsAfterPause(ctx context.Context, changes <-chan bool) bool {
	select {
	case leads := <-changes:
		return leads
	case <-time.After(leadPause):
		return true
	case <-ctx.Done():
		return false
	}
}

// lead does the leader's work until this manager no longer leads.
func (m *Manager) lead(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := m.raft.Barrier(ctx); err != nil {
		return m.unlessDeposed(err) // a new leader first applies what its predecessor committed
	}
	if err := m.awaitNotReplaced(ctx); err != nil {
		return err
	}
	m.leaderReady.Store(true)
	defer m.leaderReady.Store(false)
	loops := []func(context.Context) error{m.plan, m.dispatcher.Run, m.syncMembers, m.watchGroups,
		certs.NewIssuer(certs.Config{Store: m.store, Propose: m.proposeHere, Logger: m.cfg.Logger}).Run}
	if m.cfg.Registry != nil {
		loops = append(loops, imageupdate.New(imageupdate.Config{
			Store: m.store, Propose: m.proposeHere, Registry: m.cfg.Registry, Logger: m.cfg.Logger,
		}).Run)
	}
	errs := make(chan error, len(loops))
	var wg sync.WaitGroup
	for _, work := range loops {
		wg.Add(1)
		go func() { defer wg.Done(); errs <- work(ctx) }()
	}
	err := endOfTerm(ctx, m.raft.LeadershipChanges(), errs)
	cancel()
	wg.Wait()
	return m.unlessDeposed(err)
}

// errRegained is the end of a term after which this manager leads again. Another one may have led in between.
var errRegained = api.Errorf(api.Unavailable, "this manager lost and regained the leadership")

// endOfTerm waits until this manager has lost the leadership, one of the leader's loops has failed, or ctx ends. It
// returns the error of the loop, or errRegained.
func endOfTerm(ctx context.Context, changes <-chan bool, errs <-chan error) error {
	select {
	case leadsAgain := <-changes: // raft keeps only the newest change
		if leadsAgain {
			return errRegained
		}
		return nil
	case err := <-errs:
		return err
	case <-ctx.Done():
		return nil
	}
}

// unlessDeposed returns nil instead of an error that was only caused by the loss of leadership.
func (m *Manager) unlessDeposed(err error) error {
	if !m.raft.IsLeader() || errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (m *Manager) plan(ctx context.Context) error {
	return leader.Run(ctx, leader.Config{
		Store: m.store, Logger: m.cfg.Logger,
		Propose: func(ctx context.Context, now time.Time, ops []api.Op) error {
			_, err := m.raft.Propose(ctx, now, ops)
			return err
		},
	})
}

func (m *Manager) proposeHere(ctx context.Context, ops []api.Op) error {
	_, err := m.raft.Propose(ctx, time.Now(), ops)
	return err
}

// Bootstrap creates a cluster with this manager as its only one, and commits its first operations.
func (m *Manager) Bootstrap(ctx context.Context, ops []api.Op) error {
	if err := m.raft.Bootstrap(); err != nil {
		return err
	}
	return m.Propose(ctx, ops)
}

// NodeID returns the ID of this manager's node.
func (m *Manager) NodeID() string { return m.cfg.NodeID }

// View returns the current view of this manager's store.
func (m *Manager) View() *store.View { return m.store.View() }

// Store returns the replicated store, for watching.
func (m *Manager) Store() *store.Store { return m.store }

// Members lists Raft's members.
func (m *Manager) Members() []raftnode.Member { return m.raft.Members() }

// Peers lists the control addresses of all managers, for the nodes.
func (m *Manager) Peers() []swarm.Peer {
	var out []swarm.Peer
	for _, n := range m.store.View().Nodes() {
		if n.Spec.Role == swarm.NodeRoleManager && n.RaftAddr != "" {
			out = append(out, swarm.Peer{NodeID: n.ID, Addr: n.RaftAddr})
		}
	}
	return out
}

// Leads reports whether this manager considers itself the leader.
func (m *Manager) Leads() bool { return m.raft.IsLeader() }

// leader returns the leader's control address, "" while none is known.
func (m *Manager) leader() string {
	_, addr := m.raft.Leader()
	return addr
}

// Close stops the manager, which remains a member of its cluster.
func (m *Manager) Close() error {
	if m.raft.IsLeader() {
		ctx, cancel := context.WithTimeout(context.Background(), handOver)
		defer cancel()
		// If no other manager can take over, the remaining managers elect a leader.
		_ = m.raft.TransferLeadership(ctx, "")
	}
	return errors.Join(m.raft.Shutdown(), m.server.Close())
}

// handOver bounds how long a closing leader tries to transfer its leadership.
const handOver = time.Second
