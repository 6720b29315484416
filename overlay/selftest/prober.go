package selftest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/wait"
	"shoal/overlay/netns"
)

// port is the UDP port on which every node answers on the probe network.
const port = 7947

// Peer is another node of the cluster.
type Peer struct {
	ID, Name string
	// Addr is the node's address on the probe network, VTEP its address on the underlay.
	Addr, VTEP netip.Addr
	// Tunneled is set if this node or the peer is a tunnel node.
	Tunneled bool
}

// Targets holds this node's side of the probe network and the peers to test.
type Targets struct {
	// Namespace is the namespace of this node on the probe network, Addr its address there.
	Namespace string
	Addr      netip.Addr
	// VTEP is this node's address on the underlay.
	VTEP netip.Addr
	// MTU is the size in bytes that must pass. Overhead is the number of bytes that the tunnel adds.
	MTU, Overhead int
	// TunnelMTU is the MTU of the interface to tunneled peers, or 0 if that interface is missing.
	TunnelMTU int
	// Port is the tunnel's UDP port.
	Port uint16
	// SoftwareChecksums is set if the kernel already fills in the checksums.
	SoftwareChecksums bool
	// DroppedBy names the rule of this node's own firewall that drops the peers' datagrams, "" if there is none.
	DroppedBy string
	Direct    Direct
	Peers     []Peer
}

// Config configures a Prober. Every field except RoundTrip is required.
type Config struct {
	// Targets is called before every round. It leaves out peers that are known to be down.
	Targets func() Targets
	// RoundTrip returns the round-trip time to a peer on the underlay, or 0 if it is unknown.
	RoundTrip func(peerID string) time.Duration
	// UseSoftwareChecksums makes the kernel fill in the checksums of tunnelled packets.
	UseSoftwareChecksums func()
	// UseDirect receives the VTEPs of the peers that may use direct return, after every round.
	UseDirect func(vteps []netip.Addr)
	// Report receives the complete list of problems whenever it changes.
	Report func(Findings)
	Logger *slog.Logger
}

// roundInterval is the time between two rounds, and idleInterval replaces it while no test is due. The other intervals
// are the times until a path is tested again: after a good result, after the first bad one, and after further bad ones.
const (
	roundInterval     = time.Second
	idleInterval      = 2 * time.Second
	retestGood        = 10 * time.Minute
	retestUnconfirmed = time.Second
	retestBad         = 10 * time.Second
)

// atOnce bounds the paths that are tested at the same time.
const atOnce = 8

// Prober tests the paths to all peers periodically.
type Prober struct {
	cfg   Config
	again chan struct{}

	mu      sync.Mutex
	waiting []chan<- error // each gets the result when its test is complete
	status  []PathStatus

	// The fields below belong to Run's goroutine.
	listener *listener
	ways     map[string]*pathState
	tested   Targets // the targets of the last round
	reported Findings
}

// pathState is the state of the path to one peer.
type pathState struct {
	due   time.Time
	at    time.Time // of the last test
	bad   int       // the number of consecutive bad tests
	path  Path
	known bool
}

// New returns a Prober. Call Run to start it.
func New(cfg Config) *Prober {
	return &Prober{cfg: cfg, again: make(chan struct{}, 1), ways: map[string]*pathState{}}
}

// TestNow tests every path now and returns when the results are complete. It returns an error if this node cannot test
// any path.
func (p *Prober) TestNow(ctx context.Context) error {
	done := make(chan error, 1)
	p.mu.Lock()
	p.waiting = append(p.waiting, done)
	p.mu.Unlock()
	select {
	case p.again <- struct{}{}:
	default:
	}
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("test the data path: %w", err)
	}
	return nil
}

// PathStatus is the last result for the path to one node.
type PathStatus struct {
	Peer
	Path
	// Tested is the time of the last test, zero if there was none.
	Tested time.Time
	// Problem describes the problem and how to fix it. It is empty if there is none.
	Problem string
}

// Status returns the results of the last round, sorted by node name.
func (p *Prober) Status() []PathStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.status)
}

// Run tests the paths and answers other nodes' tests until ctx ends.
func (p *Prober) Run(ctx context.Context) {
	defer p.close()
	var asked []chan<- error
	for {
		err := p.round(ctx)
		if err != nil || !p.hasUnconfirmed() {
			for _, done := range asked {
				done <- err
			}
			asked = nil
		}
		select {
		case <-time.After(wait.UntilTick(p.interval(err))):
		case <-p.again:
			p.mu.Lock()
			asked, p.waiting = append(asked, p.waiting...), nil
			p.mu.Unlock()
			p.forget()
		case <-ctx.Done():
			return
		}
	}
}

// interval returns the period of the rounds, after a round that has returned err.
func (p *Prober) interval(err error) time.Duration {
	for _, w := range p.ways {
		if time.Until(w.due) < idleInterval {
			return roundInterval
		}
	}
	if err != nil || p.listener == nil {
		return roundInterval
	}
	return idleInterval
}

// hasUnconfirmed reports whether some path had exactly one bad result, which the next test must confirm.
func (p *Prober) hasUnconfirmed() bool {
	for _, w := range p.ways {
		if w.bad == 1 {
			return true
		}
	}
	return false
}

func (p *Prober) forget() {
	for _, w := range p.ways {
		w.due = time.Time{}
	}
}

// round tests the ways that are due. It returns an error if it could not test any.
func (p *Prober) round(ctx context.Context) error {
	t := p.cfg.Targets()
	if len(t.Peers) == 0 {
		p.close()
		p.ways = map[string]*pathState{}
		p.report(t)
		return nil
	}
	if err := p.listen(ctx, t); err != nil {
		if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EADDRNOTAVAIL) { // the network is not there yet
			p.cfg.Logger.Warn("failed to test the data path", "error", err)
		}
		return err
	}
	if t.MTU != p.tested.MTU || t.TunnelMTU != p.tested.TunnelMTU ||
		t.SoftwareChecksums != p.tested.SoftwareChecksums || t.Direct != p.tested.Direct {
		p.forget()
	}
	p.tested = t
	p.test(ctx, t, p.due(t))
	p.report(t)
	return nil
}

// due returns the peers to test now, and drops the state of peers that are no longer targets.
func (p *Prober) due(t Targets) (peers []Peer) {
	now := time.Now()
	ways := make(map[string]*pathState, len(t.Peers))
	for _, peer := range t.Peers {
		w := p.ways[peer.ID]
		if w == nil {
			w = &pathState{}
		}
		ways[peer.ID] = w
		if !w.due.After(now) {
			peers = append(peers, peer)
		}
	}
	p.ways = ways
	return peers
}

// test tests the paths to the peers, atOnce at a time, and stores the results.
func (p *Prober) test(ctx context.Context, t Targets, peers []Peer) {
	for some := range slices.Chunk(peers, atOnce) {
		paths, errs := make([]Path, len(some)), make([]error, len(some))
		var all sync.WaitGroup
		for i, peer := range some {
			all.Go(func() {
				at, path := netip.AddrPortFrom(peer.Addr, port), &paths[i]
				*path, errs[i] = check(ctx, t.Namespace, at, t.mtuTo(peer), p.timeoutsFor(peer))
				if peer.Tunneled { // no NIC computes these checksums, so packet loss must not disable the offload
					path.ChecksumOffloadWorks = path.Answers
					return
				}
				path.DirectTested = errs[i] == nil && path.Answers && t.Direct.Wanted && t.Direct.Unable == ""
				if path.DirectTested {
					path.Direct, errs[i] = checkDirect(ctx, t.Namespace, at)
				}
			})
		}
		all.Wait()
		if ctx.Err() != nil {
			return
		}
		for i, peer := range some {
			if errors.Is(errs[i], unix.ENETUNREACH) { // the namespace of a joining node has no address yet
				p.ways[peer.ID].due = time.Now().Add(retestUnconfirmed)
				continue
			}
			if errs[i] != nil {
				p.cfg.Logger.Warn("failed to test the data path to a node", "node", peer.Name, "error", errs[i])
				p.ways[peer.ID].due = time.Now().Add(retestBad)
				continue
			}
			p.ways[peer.ID].note(t, peer, paths[i])
		}
	}
	if !t.SoftwareChecksums && p.losesOffloaded() {
		p.cfg.UseSoftwareChecksums()
	}
}

// timeoutsFor adds tries for a distant peer, because a late response would look like a firewall that drops VXLAN.
func (p *Prober) timeoutsFor(peer Peer) []time.Duration {
	tries := tryTimeouts
	if peer.Tunneled {
		tries = tunnelTimeouts
	}
	if p.cfg.RoundTrip == nil {
		return tries
	}
	if roundTrip := p.cfg.RoundTrip(peer.ID); roundTrip > tries[0] {
		return append(slices.Clip(tries), roundTrip, tries[len(tries)-1]+roundTrip)
	}
	return tries
}

// note stores a test result. A bad result counts only from the second time on, since the peer may have just started.
func (w *pathState) note(t Targets, peer Peer, path Path) {
	now := time.Now()
	w.at = now
	if t.healthy(peer, path) {
		w.bad, w.path, w.known = 0, path, true
		w.due = now.Add(retestGood*3/4 + rand.N(retestGood/2))
		if path.DirectTested && !path.Direct {
			w.due = now.Add(retestDirect)
		}
		return
	}
	w.bad++
	w.due = now.Add(retestUnconfirmed)
	if w.bad > 1 {
		w.path, w.known = path, true
		w.due = now.Add(retestBad)
	}
}

// losesOffloaded reports whether some path loses only the packets whose checksum was left to the network card.
func (p *Prober) losesOffloaded() bool {
	for _, w := range p.ways {
		if w.known && w.path.Answers && !w.path.ChecksumOffloadWorks {
			return true
		}
	}
	return false
}

// report updates the status and reports the problems if they have changed.
func (p *Prober) report(t Targets) {
	ways := make([]PathStatus, 0, len(t.Peers))
	for _, peer := range t.Peers {
		way := PathStatus{Peer: peer}
		if w := p.ways[peer.ID]; w != nil && w.known {
			way.Path, way.Tested, way.Problem = w.path, w.at, t.problem(peer, w.path)
		}
		ways = append(ways, way)
	}
	slices.SortFunc(ways,
		func(a, b PathStatus) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	p.mu.Lock()
	p.status = ways
	p.mu.Unlock()
	var direct []netip.Addr
	for _, way := range ways {
		if way.Direct {
			direct = append(direct, way.VTEP)
		}
	}
	p.cfg.UseDirect(direct)
	now := t.findings(ways)
	if reflect.DeepEqual(now, p.reported) {
		return
	}
	p.reported = now
	p.cfg.Report(now)
}

// listen makes sure that the listener runs in the present namespace and on the present address.
func (p *Prober) listen(ctx context.Context, t Targets) error {
	id, exists := netns.Identify(t.Namespace)
	if !exists {
		p.close()
		return fmt.Errorf("network namespace %s does not exist yet: %w", t.Namespace, fs.ErrNotExist)
	}
	at := netip.AddrPortFrom(t.Addr, port)
	if p.listener != nil && p.listener.id == id && p.listener.at == at {
		return nil
	}
	p.close()
	l, err := newListener(ctx, t.Namespace, id, at, func(from netip.Addr, question []byte) {
		if err := p.cfg.Targets().answerDirect(from, question); err != nil {
			p.cfg.Logger.Warn("failed to reply to a node's direct return test", "error", err)
		}
	})
	p.listener = l
	return err
}

func (p *Prober) close() {
	if p.listener != nil {
		p.listener.close()
		p.listener = nil
	}
}
