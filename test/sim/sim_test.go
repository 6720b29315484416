package sim

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// long reports whether the long simulation is requested with SHOAL_SIM_LONG=1.
func long() bool { return os.Getenv("SHOAL_SIM_LONG") == "1" }

// seed draws one, or takes the one to be replayed.
func seed(t *testing.T) uint64 {
	if text := os.Getenv("SHOAL_SIM_SEED"); text != "" {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("SHOAL_SIM_SEED=%s: %v", text, err)
		}
		return n
	}
	return rand.Uint64N(1 << 32)
}

// base gives every process addresses of its own.
func base() netip.Prefix {
	pid := os.Getpid()
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{127, byte(64 + pid>>8%128), byte(pid), 0}), 24)
}

// leaks complains about goroutines that do not end. A probe of memberlist's may
// be under way for a few probe intervals after the shutdown.
func leaks(t *testing.T, known goleak.Option) {
	t.Helper()
	var err error
	for limit := time.Now().Add(20 * time.Second); time.Now().Before(limit); {
		if err = goleak.Find(known); err == nil {
			return
		}
	}
	t.Error(err)
}

// newCluster starts a cluster that ends with the test, and complains about what is left of it.
func newCluster(t *testing.T, cfg Config) *Cluster {
	t.Helper()
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() { leaks(t, before) })
	cfg.Dir, cfg.Base, cfg.Fail = t.TempDir(), base(), t.Errorf
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	c, err := NewCluster(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("shut down: %v", err)
		}
	})
	return c
}

// TestFaults lets a cluster live through one fault after another.
func TestFaults(t *testing.T) {
	managers, workers, rounds := 3, 9, 0
	if long() {
		managers, workers, rounds = 5, 20, 30
	}
	live(t, managers, workers, func(s *Script) []Fault {
		faults, all := slices.Clone(Faults), append(slices.Clone(Faults), Roles)
		for range rounds {
			faults = append(faults, all[s.rng.IntN(len(all))])
		}
		return faults
	})
}

// TestRoles changes who belongs to a small cluster, and as what, in any order: a majority that can
// write is always left.
func TestRoles(t *testing.T) {
	rounds := 1
	if long() {
		rounds = 40
	}
	live(t, 3, 3, func(*Script) []Fault { return slices.Repeat([]Fault{Roles}, rounds) })
}

// live has a cluster live through the faults that are drawn.
func live(t *testing.T, managers, workers int, draw func(*Script) []Fault) {
	t.Helper()
	seed := seed(t)
	t.Logf("SHOAL_SIM_SEED=%d", seed)

	began := time.Now()
	logf := func(format string, args ...any) {
		t.Logf("%7.2fs %s", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	logger := slog.New(slog.DiscardHandler)
	if os.Getenv("SHOAL_SIM_LOG") != "" {
		logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	c := newCluster(t, Config{
		Managers: managers, Workers: workers, Election: 2 * time.Second, Heartbeat: time.Second, GossipScale: 3,
		Seed: seed, Logger: logger,
	})
	logf("%d hosts are a cluster", managers+workers)
	s := NewScript(c, seed, logf)
	if err := s.Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, f := range draw(s) {
		if err := s.Round(t.Context(), f); err != nil {
			t.Fatal(err)
		}
		if t.Failed() {
			t.Fatal("stopped at the first broken promise")
		}
	}
}
