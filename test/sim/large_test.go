package sim

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
	"shoal/internal/wait"
	"shoal/overlay/gossip"
	"shoal/test/framework/hollow"
)

// large is a cluster of three managers and many hollow workers.
type large struct {
	*Cluster
	t     *testing.T
	fleet *hollow.Fleet
	size  int

	mu sync.Mutex
	// down counts how often each node was declared down. mayGoDown has those that were dead or cut off.
	down      map[string]int
	mayGoDown map[string]bool
	written   []string // the configs that were acknowledged
}

// Enabled, Handle, WithAttrs and WithGroup implement slog.Handler.
func (l *large) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }
func (l *large) WithAttrs([]slog.Attr) slog.Handler               { return l }
func (l *large) WithGroup(string) slog.Handler                    { return l }
func (l *large) Handle(_ context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.Attrs(func(a slog.Attr) bool {
		if r.Message == "node is down" && a.Key == "node" && !l.mayGoDown[a.Value.String()] {
			l.down[a.Value.String()]++
		}
		return true
	})
	return nil
}

// TestLarge: a cluster of 60 nodes, or 1,000 with SHOAL_SIM=long, loses packets, leaders and parts of its network.
// No node that lives and can reach the majority is declared down, and no acknowledged write is lost.
func TestLarge(t *testing.T) {
	l := &large{t: t, size: 60, down: map[string]int{}, mayGoDown: map[string]bool{}}
	if long() {
		l.size = 1000
	}
	seed := seed(t)
	t.Logf("SHOAL_SIM_SEED=%d", seed)
	l.Cluster = newCluster(t, Config{Managers: 3, Seed: seed, Logger: slog.New(l)})
	own := l.cfg.Base.Addr().As4()
	l.fleet = hollow.New(hollow.Config{
		Managers: []string{l.hosts[0].control()}, Token: l.tokens.Worker,
		FirstAddr: netip.AddrFrom4([4]byte{127, 192 + own[2]%60, 0, 1}),
		Sockets:   func(own netip.Addr) gossip.Sockets { return sockets{l.underlay, own} },
	})
	defer l.fleet.Close()
	if err := l.fleet.Grow(t.Context(), l.size-len(l.hosts)); err != nil {
		t.Fatal(err)
	}
	l.awaitWhole("all have joined", time.Time{})
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer func() { stop(); writers.Wait() }()
	for _, h := range l.hosts {
		writers.Go(func() { l.write(ctx, h) })
	}
	l.underlay.SetLoss(0.02)
	l.underlay.SetStreamLoss(0.002)
	l.loseLeader("is killed", (*Host).Kill)
	l.loseLeader("loses its power", (*Host).PowerCut)
	l.split(rand.New(rand.NewPCG(seed, 1)))
	stop()
	writers.Wait()
	l.loseHalf()
	l.verify()
}

func (l *large) until(what string, holds func() bool) {
	l.t.Helper()
	began := time.Now()
	for !holds() {
		if time.Since(began) > 3*time.Minute {
			l.t.Fatalf("not in time: %s", what)
		}
		time.Sleep(100 * time.Millisecond)
	}
	l.t.Logf("%s after %.1f s", what, time.Since(began).Seconds())
}

func (l *large) ready() int {
	h := l.Leader()
	if h == nil {
		return 0
	}
	return len(slices.DeleteFunc(managerView(h).Nodes(),
		func(n *api.Node) bool { return n.Status.State != swarm.NodeStateReady }))
}

// awaitWhole waits until all nodes are ready, and have begun a session since a time.
func (l *large) awaitWhole(what string, since time.Time) {
	l.t.Helper()
	l.until(what, func() bool { return l.fleet.Behind(since, l.size) == 0 && l.ready() == l.size })
}

func (l *large) allowDown(ids ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.mayGoDown)
	for _, id := range ids {
		l.mayGoDown[id] = true
	}
}

// write makes configs through one manager until ctx ends.
func (l *large) write(ctx context.Context, h *Host) {
	for i := 0; wait.Sleep(ctx, 100*time.Millisecond) == nil; i++ {
		spec := swarm.ConfigSpec{Annotations: swarm.Annotations{Name: fmt.Sprint(h.name, "-", i)}, Data: []byte("x")}
		if h.call(ctx, http.MethodPost, "/configs/create", spec, nil) == nil {
			l.mu.Lock()
			l.written = append(l.written, spec.Name)
			l.mu.Unlock()
		}
	}
}

func (l *large) leader() (h *Host) {
	l.until("a manager leads", func() bool { h = l.Leader(); return h != nil })
	return h
}

func (l *large) loseLeader(how string, lose func(*Host)) {
	h, began := l.leader(), time.Now()
	l.allowDown(h.nodeID())
	lose(h)
	l.until("the leader "+how+": all others are back, and it is down", func() bool {
		return l.fleet.Behind(began, l.size) == 0 && l.ready() == l.size-1
	})
	if err := h.Start(); err != nil {
		l.t.Fatal(err)
	}
	l.awaitWhole("it is back", began)
}

// split cuts the leader off from the other managers, with a tenth of the workers.
func (l *large) split(rng *rand.Rand) {
	h, addrs, began := l.leader(), l.fleet.Addrs(), time.Now()
	workers := slices.Sorted(maps.Keys(addrs))
	rng.Shuffle(len(workers), func(i, j int) { workers[i], workers[j] = workers[j], workers[i] })
	workers = workers[:l.size/10]
	l.allowDown(append(workers, h.nodeID())...)
	side := []netip.Addr{h.addr}
	for _, id := range workers {
		side = append(side, addrs[id])
	}
	l.underlay.Split(1, side...)
	l.until("the network is split: the smaller side is down", func() bool { return l.ready() == l.size-len(side) })
	l.underlay.Heal()
	l.awaitWhole("the split has ended", began)
}

func (l *large) verify() {
	view, lost := managerView(l.leader()), 0
	have := map[string]bool{}
	for _, c := range store.All[*api.Config](view) {
		have[c.Spec.Name] = true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range l.written {
		if !have[name] {
			lost++
		}
	}
	result := fmt.Sprintf("%d nodes: %d live ones declared down; %d writes acknowledged, %d of them lost", l.size,
		len(l.down), len(l.written), lost)
	if l.t.Log(result); len(l.down) > 0 || lost > 0 || len(l.written) == 0 {
		l.t.Error(result)
	}
}
