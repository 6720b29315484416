package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal/control/api"
	"shoal/control/autoscale"
	"shoal/control/rpc"
	"shoal/control/store"
	"shoal/internal/wait"
)

// Config configures a Dispatcher.
type Config struct {
	// Store is this manager's store.
	Store *store.Store
	// Propose commits operations and returns when Store holds them.
	Propose func(ctx context.Context, ops []api.Op) error
	// Heartbeat is how often nodes must report. 0 means the cluster's setting, or api.DefaultHeartbeat if that is not
	// set.
	Heartbeat time.Duration
	// Leader returns host:port of the leader's control listener, "" if it is not known. Nodes are redirected there
	// while this manager does not lead.
	Leader func() string
	// Liveness returns whether other nodes can reach a node that the leader does not hear from. The first call starts
	// to ask them, and may return Unknown. nil means Unknown for every node.
	Liveness func(nodeID string) Liveness
	// Self describes this manager to the nodes.
	Self api.Leader
	// CheckSession returns an error if the machine may not open the node's session, for a reason other than its disk
	// counter. It may be nil.
	CheckSession func(ctx context.Context, nodeID string, m api.Machine) error
	// RejectCopy reports that the machine at host has the identity of a node that runs at original, and returns the
	// error for that machine. It is required if nodes send their addresses.
	RejectCopy func(node *api.Node, host, original string) error
	// Logger logs nodes that go down and reports that are refused; nil means slog.Default().
	Logger *slog.Logger
}

// Dispatcher serves nodes while Run runs, that is, while this manager leads.
type Dispatcher struct {
	cfg      Config
	refusals wait.Repeats
	// attaching admits one request of each node at a time for the task of a standalone container.
	attaching *wait.Semaphores[string]

	mu         sync.Mutex
	leadership *leadership // nil while not leading
}

// New returns a Dispatcher that refuses every request until Run is called.
func New(cfg Config) *Dispatcher {
	if cfg.Liveness == nil {
		cfg.Liveness = func(string) Liveness { return Unknown }
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	return &Dispatcher{
		cfg: cfg, attaching: wait.NewSemaphores[string](1),
		refusals: wait.Repeats{Period: rejectionLogPause, Keys: api.NodeNumberMax},
	}
}

// leadership holds the state that a Dispatcher keeps only while this manager leads.
type leadership struct {
	*Dispatcher
	ctx        context.Context
	hub        *hub
	heartbeats *heartbeats
	incumbents *incumbents
	applied    *appliedRevisions
	reports    chan *pendingReport
	scaler     *autoscale.Scaler
	// turn is held while a first assignment is put together.
	turn chan struct{}
}

// Run serves nodes until ctx ends, and then returns nil. The caller must end ctx when this manager no longer leads.
// All sessions end with Run.
func (d *Dispatcher) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	t := d.begin(ctx)
	defer func() {
		d.mu.Lock()
		d.leadership = nil
		d.mu.Unlock()
	}()
	group.Go(t.hub.follow)
	group.Go(func() error { return t.batchReports(ctx) })
	group.Go(func() error { return t.watchHeartbeats(ctx) })
	group.Go(func() error { return t.watchSurvivors(ctx) })
	group.Go(func() error { return t.watchRelease(ctx) })
	group.Go(func() error { return t.watchDisks(ctx) })
	group.Go(func() error { return t.scaler.Run(ctx) })
	err := group.Wait()
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (d *Dispatcher) begin(ctx context.Context) *leadership {
	t := &leadership{
		Dispatcher: d, ctx: ctx, hub: newHub(ctx, d.cfg.Store), heartbeats: newHeartbeats(),
		applied: newAppliedRevisions(), reports: make(chan *pendingReport, reportQueue), turn: make(chan struct{}, 1),
		scaler: autoscale.New(d.cfg.Store, d.cfg.Propose, d.cfg.Logger), incumbents: newIncumbents(),
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leadership = t
	return t
}

// currentLeadership returns the state of the current leadership, or an rpc.NotLeaderError if this manager does not
// lead.
func (d *Dispatcher) currentLeadership() (*leadership, error) {
	d.mu.Lock()
	t := d.leadership
	d.mu.Unlock()
	if t == nil {
		return nil, d.notLeader()
	}
	return t, nil
}

func (d *Dispatcher) notLeader() error {
	leader := ""
	if d.cfg.Leader != nil {
		leader = d.cfg.Leader()
	}
	return &rpc.NotLeaderError{Leader: leader}
}

// heartbeat returns the current heartbeat period.
func (d *Dispatcher) heartbeat(view *store.View) time.Duration {
	if d.cfg.Heartbeat > 0 {
		return d.cfg.Heartbeat
	}
	if c := view.Cluster(); c != nil && c.Spec.Dispatcher.HeartbeatPeriod > 0 {
		return c.Spec.Dispatcher.HeartbeatPeriod
	}
	return api.DefaultHeartbeat
}

// member returns the node, or api.NotFound if the cluster does not have it.
func member(view *store.View, nodeID string) (*api.Node, error) {
	if n := view.Node(nodeID); n != nil {
		return n, nil
	}
	return nil, api.Errorf(api.NotFound, "node %s not found", nodeID)
}

// Routes on the control port.
const (
	sessionPath = "/dispatch/session"
	reportPath  = "/dispatch/report"
	attachPath  = "/dispatch/attach"
	detachPath  = "/dispatch/detach"
	haltedPath  = "/dispatch/halted"
)

// Register adds the routes to mux. The handlers take the caller's node id from its certificate.
func (d *Dispatcher) Register(mux *rpc.Mux) {
	mux.Handle("POST "+sessionPath, rpc.SmallLimits, d.serveSession, swarm.NodeRoleManager, swarm.NodeRoleWorker)
	mux.Handle("POST "+reportPath, rpc.Limits{Body: reportMax, Time: reportTime}, d.serveReport, swarm.NodeRoleManager,
		swarm.NodeRoleWorker)
	mux.Handle("POST "+attachPath, rpc.Limits{Body: attachMax, Time: reportTime}, rpc.JSON(d.Attach),
		swarm.NodeRoleManager, swarm.NodeRoleWorker)
	mux.Handle("POST "+detachPath, rpc.SmallLimits, rpc.Ack(d.Detach), swarm.NodeRoleManager, swarm.NodeRoleWorker)
	mux.Handle("POST "+haltedPath, rpc.SmallLimits, rpc.Ack(
		func(ctx context.Context, nodeID string, _ struct{}) error { return d.Halted(ctx, nodeID) },
	), swarm.NodeRoleManager, swarm.NodeRoleWorker)
}

// serveSession starts its response only once it has accepted the node, so that a refusal reaches it as an error.
func (d *Dispatcher) serveSession(w http.ResponseWriter, r *http.Request) error {
	peer, _ := rpc.PeerFrom(r.Context())
	var asked api.SessionRequest
	if r.ContentLength != 0 {
		if err := rpc.ReadJSON(r, &asked); err != nil {
			return err
		}
	}
	t, err := d.admit(peer.NodeID)
	if err == nil && d.cfg.CheckSession != nil {
		err = d.cfg.CheckSession(r.Context(), peer.NodeID, asked.Machine)
	}
	if err != nil {
		return err
	}
	first, err := t.awaitVerdict(r.Context(), peer.NodeID, asked.Machine, true)
	if err != nil {
		return err
	}
	lines, err := rpc.NewLineWriter(w)
	if err == nil && len(asked.Has) > 0 { // with this empty piece the node begins its heartbeats, before its turn
		err = lines.Write(api.Assignment{Full: true, More: true, Heartbeat: d.heartbeat(d.cfg.Store.View())})
	}
	if err != nil {
		return err
	}
	if asked.Disk == nil {
		first = nil
	}
	err = t.session(r.Context(), peer.NodeID, first, func(m message) error { return m.write(lines, asked) })
	if errors.Is(err, rpc.ErrTooLong) {
		d.cfg.Logger.Error("failed to send an assignment: it is too large for the node's version of shoald, upgrade "+
			"the node", "node", peer.NodeID, "error", err)
	}
	return err
}

// serveReport records the node as alive before it reads the report, which may take long.
func (d *Dispatcher) serveReport(w http.ResponseWriter, r *http.Request) error {
	peer, _ := rpc.PeerFrom(r.Context())
	d.heard(peer.NodeID)
	var report api.Report
	if err := rpc.ReadJSON(r, &report); err != nil {
		return err
	}
	if err := d.Report(r.Context(), peer.NodeID, report); err != nil {
		return err
	}
	return rpc.WriteJSON(w, struct{}{})
}
