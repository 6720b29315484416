package gossip

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

// Gossip is one node's member of the gossip. It is safe for concurrent use.
type Gossip struct {
	cfg       Config
	pace      Profile
	table     *endpoint.Table
	net       *transport
	admission *admission
	serf      lazySerf
	keyring   *memberlist.Keyring
	keysMu    sync.Mutex
	events    chan serf.Event
	// eventsEnd stops eventLoop after Serf has shut down.
	eventsEnd chan struct{}
	peers     *peers

	// Each of these channels holds at most one wake-up.
	membersKick, gapKick, publishKick, joinKick chan struct{}

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	probes probeLog
	sums   digestSums

	// Joins hold joinMu for reading. Once leaving is set, no further join starts.
	joinMu  sync.RWMutex
	leaving bool

	mu sync.Mutex
	// seeds holds all addresses ever given to Join.
	seeds map[string]bool
	// missedSince holds since when addresses that should be members are none.
	missedSince map[string]time.Time
	// known holds the addresses of all members ever seen, by node id.
	known map[string]string
	// alive holds the addresses of the live members at the last look, by node id.
	alive map[string]string
	// members holds the other members at the last look, in any state, by node id.
	members map[string]Member
	// relays holds the live members that can be relays, and group those of this node's group.
	relays map[string]bool
	group  []string
	// down is the last list given to table.SetDown.
	down []string
	// epochs holds the epochs that the live members announced.
	epochs map[string]uint64
	// seenSince has the time since which this node and each live member have run with their current epoch.
	seenSince map[string]time.Time
	// initialSync holds new members whose tables are still to be compared.
	initialSync map[string]struct{}
	// urgent holds the owners to pull without the first wait; see gapPlan.
	urgent map[string]bool
	// queue holds own records that Publish has not sent yet.
	queue     []endpoint.Record
	published endpoint.Position
	hinted    endpoint.Position

	// applied is the view that the kernel follows, except on laggingNetworks, where it follows older views.
	// appliedWake is closed when that changes.
	applied         *endpoint.View
	laggingNetworks map[string]*endpoint.View
	appliedWake     chan struct{}
	// unseenOwners holds the owners that the table has from an earlier run and that have not been seen as members in
	// this one; see unseenOwnerGrace.
	unseenOwners map[string]bool
	// reached caches the answers to askReached.
	reached map[appliedKey]*remoteApplied
	// pings caches the results of pings for LastAnswer.
	pings map[string]*pingState
	// suspects contains the members that Suspect is checking. The value is true while the member's machine is silent.
	suspects map[string]bool

	// compared is closed after the first full comparison with another node's table.
	compared     chan struct{}
	comparedOnce sync.Once

	// large limits the long requests that are read at the same time.
	large largeRequests

	stats  counters
	closed atomic.Bool
}

const (
	// eventsQueued bounds the events that wait between Serf and the table.
	eventsQueued = 4096
	// eventBytesMax is the largest payload of an event. With its headers it fits into a packet of packetBytes.
	eventBytesMax = 1000
	packetBytes   = 1400
	// suspicionMaxMult multiplies the time that a suspected member has while no other member confirms the suspicion.
	// It is low because a small cluster may have no other member to confirm.
	suspicionMaxMult = 2
	// unseenOwnerGrace is the time for which an owner from an earlier run counts as alive although this run has not
	// seen it as a member. Until then its absence proves nothing. The managers declare dead nodes down sooner.
	unseenOwnerGrace = 30 * time.Second
	// broadcastsMax bounds the broadcasts that wait to be sent. Serf drops the oldest beyond it; comparisons of
	// digests make up for them.
	broadcastsMax = 4096
)

// Start listens and starts the gossip. The node is alone until Join.
func Start(cfg Config) (*Gossip, error) {
	if err := cfg.check(); err != nil {
		return nil, fmt.Errorf("start gossip: %w", err)
	}
	cfg.fill()
	g := &Gossip{
		cfg: cfg, pace: cfg.Profile, table: cfg.Table, admission: newAdmission(cfg.NodeID, cfg.Admit),
		events: make(chan serf.Event, eventsQueued), eventsEnd: make(chan struct{}),
		membersKick: make(chan struct{}, 1), gapKick: make(chan struct{}, 1),
		publishKick: make(chan struct{}, 1), joinKick: make(chan struct{}, 1),
		known: map[string]string{}, alive: map[string]string{}, initialSync: map[string]struct{}{},
		urgent: map[string]bool{}, reached: map[appliedKey]*remoteApplied{}, pings: map[string]*pingState{},
		appliedWake: make(chan struct{}), compared: make(chan struct{}), seeds: map[string]bool{},
		suspects: map[string]bool{}, seenSince: map[string]time.Time{cfg.NodeID: time.Now()},
	}
	g.unseenOwners = map[string]bool{}
	restored := cfg.Table.View()
	for _, id := range restored.Owners() {
		if restored.Down(id) {
			g.down = append(g.down, id)
		} else {
			g.unseenOwners[id] = true
		}
	}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	if err := g.open(); err != nil {
		g.cancel()
		return nil, fmt.Errorf("start gossip of node %s: %w", cfg.NodeID, err)
	}
	for _, loop := range []func(){
		g.startSerfOnContact, g.publishLoop, g.membersLoop, g.rejoinLoop, g.syncLoop, g.gapLoop, g.expireUnseenOwners,
		g.healthLoop, g.roundsLoop, g.pushPullLoop,
	} {
		g.wg.Go(loop)
	}
	wait.Wake(g.membersKick)
	return g, nil
}

func (g *Gossip) open() error {
	ring := make([][]byte, 0, len(g.cfg.Keys))
	for _, key := range g.cfg.Keys {
		ring = append(ring, slices.Clone(key))
	}
	var err error
	if g.keyring, err = memberlist.NewKeyring(ring, ring[0]); err != nil {
		return fmt.Errorf("create the gossip keyring: %w", err)
	}
	if g.net, err = newTransport(&g.cfg, g.admission, g.keyring, g.serve); err != nil {
		return err
	}
	g.peers = newPeers(g.net)
	g.serf.config = g.serfConfig()
	// Serf blocks on a full event channel while it holds its locks. So the reader starts before Serf, ends after it,
	// and takes none of Serf's locks.
	g.wg.Go(g.eventLoop)
	return nil
}

// Addr returns the address that the node advertises.
func (g *Gossip) Addr() netip.AddrPort { return g.net.addr }

func (g *Gossip) serfConfig() *serf.Config {
	p := g.pace
	ml := memberlist.DefaultLANConfig()
	ml.Transport, ml.Ping = probingTransport{g.net, g}, pingObserver{g}
	ml.BindAddr, ml.BindPort = g.net.addr.Addr().String(), int(g.net.addr.Port())
	ml.AdvertiseAddr, ml.AdvertisePort = ml.BindAddr, ml.BindPort
	ml.Keyring = g.keyring
	ml.GossipVerifyIncoming, ml.GossipVerifyOutgoing = true, true
	ml.ProbeInterval, ml.ProbeTimeout = p.ProbeInterval, p.ProbeTimeout
	ml.SuspicionMult, ml.SuspicionMaxTimeoutMult = p.SuspicionMult, suspicionMaxMult
	ml.AwarenessMaxMultiplier = 4
	ml.GossipInterval, ml.PushPullInterval = 0, 0 // see rounds.go
	ml.TCPTimeout = p.StreamTimeout
	ml.UDPBufferSize = packetBytes
	// Ids, keys and signatures do not shrink, and trying took a seventh of the gossip's time. Members that compress are
	// understood all the same.
	ml.EnableCompression = false
	ml.HandoffQueueDepth = packetsQueued
	// Accept a restarted node with a new address at once.
	ml.DeadNodeReclaimTime = time.Nanosecond
	// This is an alive delegate and not a merge delegate: a merge delegate can only refuse another node's whole
	// member list, so one node that is not known here yet would keep two sides apart.
	ml.Alive = g.admission
	ml.Logger = newLogAdapter(g.cfg.Logger)

	conf := serf.DefaultConfig()
	conf.NodeName = g.cfg.NodeID
	conf.Tags = map[string]string{nameTag: g.cfg.Name, epochTag: strconv.FormatUint(g.table.At().Epoch, 10),
		relayTag: "1", probeTag: "1"}
	conf.MemberlistConfig = ml
	conf.EventCh = g.events
	conf.Logger = ml.Logger
	conf.UserEventSizeLimit = eventBytesMax + 200
	conf.MaxQueueDepth = broadcastsMax
	conf.QueueDepthWarning = broadcastsMax / 2
	conf.QueueCheckInterval = p.SyncInterval
	conf.ReconnectInterval = p.RejoinInterval * 10
	conf.LeavePropagateDelay = p.ProbeInterval * 2
	conf.BroadcastTimeout = p.StreamTimeout
	// Serf must not shut this daemon's membership down after a vote about its name; node ids are unique.
	conf.EnableNameConflictResolution = false
	conf.DisableCoordinates = true
	return conf
}

// Leave announces to the other members that the node leaves on purpose. Afterwards only Shutdown may be called.
func (g *Gossip) Leave(ctx context.Context) error {
	done := make(chan error, 1)
	g.wg.Go(func() {
		// A join that is still running would announce the node after its leave message, and the others would declare
		// it failed.
		g.joinMu.Lock()
		g.leaving = true
		g.joinMu.Unlock()
		g.serf.preventStart()
		done <- g.broadcast((*serf.Serf).Leave)
	})
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("leave gossip: %w", err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("leave gossip: %w", ctx.Err())
	}
}

// Shutdown stops at once and waits for all goroutines. The other members see a crash. It may be called again.
func (g *Gossip) Shutdown() error {
	if g.closed.Swap(true) {
		return nil
	}
	g.cancel()
	g.peers.close()
	g.serf.preventStart()
	err := g.serf.ifRunning((*serf.Serf).Shutdown)
	closeErr := g.net.Shutdown() // a running Serf has closed it already, unless it failed
	close(g.eventsEnd)
	g.wg.Wait()
	if err == nil {
		err = closeErr
	}
	if err != nil {
		return fmt.Errorf("shut down gossip: %w", err)
	}
	return nil
}

// eventLoop merges Serf's events into the table. It must not call Serf; see open.
func (g *Gossip) eventLoop() {
	for {
		select {
		case ev := <-g.events:
			g.handle(ev)
		case <-g.eventsEnd:
			return
		}
	}
}

func (g *Gossip) handle(ev serf.Event) {
	g.net.activity.signal() // Serf forwards what it has learned
	switch ev := ev.(type) {
	case serf.MemberEvent:
		if ev.Type == serf.EventMemberJoin {
			g.mu.Lock()
			for _, m := range ev.Members {
				if m.Name != g.cfg.NodeID {
					g.initialSync[m.Name] = struct{}{}
				}
			}
			g.mu.Unlock()
		}
		wait.Wake(g.membersKick)
	case serf.UserEvent:
		g.stats.eventsIn.Add(1)
		g.handleUserEvent(ev)
	}
}

// The names of events. The previous version ignores names that it does not have.
const (
	eventDelta = "d"
	// eventHint announces how far an owner has written, without a signature. Nodes of the previous version send and
	// expect it.
	eventHint = "h"
	// eventSignedHint announces the same with the owner's signed state.
	eventSignedHint = "s"
)

// handleUserEvent processes a user event. It only counts an event that it cannot decode; the comparison of digests
// makes up for it.
func (g *Gossip) handleUserEvent(ev serf.UserEvent) {
	var err error
	switch ev.Name {
	case eventDelta:
		err = g.handleDelta(ev.Payload)
	case eventHint:
		var owner string
		var at endpoint.Position
		if owner, at, err = decodeHint(ev.Payload); err == nil && !g.table.Signs(owner) {
			g.hint(owner, at)
		}
	case eventSignedHint:
		err = g.handleSignedHint(ev.Payload)
	}
	if err != nil {
		g.stats.corrupt.Add(1)
		return
	}
	wait.Wake(g.gapKick)
}

func (g *Gossip) handleDelta(payload []byte) error {
	d, err := endpoint.DecodeDelta(payload)
	if err != nil {
		return err
	}
	d.Records = admitted(g.admission, d.Records, func(r endpoint.Record) string { return r.Owner })
	if len(d.Records) == 0 {
		return nil
	}
	news, refused := g.table.Merge(d)
	g.noteEvent(refused)
	g.merged(news)
	return nil
}

// noteEvent counts refused data of an event. It counts nothing before the first full comparison of tables, because
// Serf replays old events to a new member, also those from before their owner began to sign.
func (g *Gossip) noteEvent(refused []endpoint.Rejected) {
	if g.hasCompared() {
		g.stats.noteRefused(AnyNode, refused)
	}
}

func (g *Gossip) hasCompared() bool {
	select {
	case <-g.compared:
		return true
	default:
		return false
	}
}

func (g *Gossip) handleSignedHint(payload []byte) error {
	owner, at, by, err := decodeSignedHint(payload)
	if err != nil || g.admission.refusal(owner) != nil {
		return err
	}
	behind, refused := g.table.HintSigned(owner, at, by)
	g.noteEvent(refused)
	if behind {
		g.markUrgent(owner)
	}
	return nil
}

// merged counts new records. If one is of an owner that is not a live member, it wakes membersLoop, which marks the
// owner as down.
func (g *Gossip) merged(news []endpoint.Record) {
	g.stats.recordsIn.Add(uint64(len(news)))
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range news {
		if _, ok := g.alive[r.Owner]; !ok {
			wait.Wake(g.membersKick)
			return
		}
	}
}

// wait returns true after d, and false if the gossip shuts down first.
func (g *Gossip) wait(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-g.ctx.Done():
		return false
	}
}
