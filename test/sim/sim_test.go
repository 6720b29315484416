package sim

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"testing"
	"time"
)

// TestFaults lets a cluster live through one fault after another.
func TestFaults(t *testing.T) {
	parallel(t)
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
	parallel(t)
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
