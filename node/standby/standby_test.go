package standby

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/freezer"
)

func TestRoundsUpdateRemoteAndLocalCopies(t *testing.T) {
	for _, to := range []string{"target", "source"} {
		p := newPair(t, to)
		for i, content := range []string{"first", "second", "third", "fourth", "fifth", "sixth"} {
			p.version = api.StandbyRoundVersion - 1 + i/3
			p.must(p.write("data", "file", content))
			p.round("")
			p.expect(p.open(), content)
		}
	}
}

func TestOnePauseCoversAllContainers(t *testing.T) {
	p, frozen := newPair(t, "target"), make(chan time.Time, 1)
	p.duringPause.Store(new(func() error {
		frozen <- time.Now()
		return p.write("data", "file", "last write")
	}))
	report := p.round("")
	p.expect(p.open(), "last write")
	if ids := *p.paused.Load(); !slices.Equal(ids, []string{"data-user", "logs-user"}) || report.Time.After(<-frozen) {
		t.Errorf("paused %q, and reported %+v", ids, report)
	}
}

func TestUnchangedVolumesOnlyAdvanceTheTime(t *testing.T) {
	p := newPair(t, "target")
	var fs unix.Statfs_t
	p.must(unix.Statfs(p.sourceDir, &fs))
	p.idle = true
	if fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC {
		return // the timestamps of this file system may prove nothing
	}
	p.await(func() bool { time.Sleep(500 * time.Millisecond); return p.round("").Paused == 0 })
	before := p.open()
	p.paused.Store(nil)
	p.round("")
	if g := p.open(); !g.Time.After(before.Time) || g.Volumes["data"].Dir != before.Volumes["data"].Dir ||
		p.paused.Load() != nil {
		t.Errorf("%+v became %+v, and %v was paused", before, g, p.paused.Load())
	}
}

func TestDataCrossesTheNetworkOnce(t *testing.T) {
	p, large := newPair(t, "target"), strings.Repeat("row\n", 1<<20)
	p.must(p.write("data", "file", large))
	p.cutAfter.Store(3 << 20)
	if report := p.round(api.StandbyFailed); !report.Time.IsZero() {
		t.Errorf("an interrupted round counts: %+v", report)
	}
	p.restartTarget()
	for _, most := range []int64{2 << 20, 200 << 10} { // the rest, and then the second generation
		p.round("")
		p.expect(p.open(), large)
		if got := p.received.Load(); got > most {
			t.Errorf("received %d bytes, want at most %d", got, most)
		}
	}
	p.must(p.write("data", "file", strings.ToUpper(large)))
	p.round(api.StandbyFailed)
	p.expect(p.open(), large)
	// The torn generation must not be mistaken for its earlier content.
	p.cutAfter.Store(1 << 40)
	p.must(p.write("data", "file", large))
	p.round("")
	p.expect(p.open(), large)
}

func TestDisturbedPauseKeepsTheCopy(t *testing.T) {
	p := newPair(t, "target")
	p.round("")
	p.must(p.write("data", "file", "second"))
	for _, tc := range []struct {
		want api.StandbyFailure
		hook func() error
	}{
		{api.StandbyPauseExceeded, func() error { return freezer.ErrLimit }},
		{api.StandbyNoSourceSpace, func() error { return unix.ENOSPC }},
		{api.StandbyFailed, func() error { return p.mount("data", "late") }},
		{api.StandbyFailed, func() error { p.source.cfg.Volumes.BeginWrite("data-user")(); return nil }},
	} {
		p.duringPause.Store(&tc.hook)
		p.round(tc.want)
		p.expect(p.open(), "first")
	}
	p.duringPause.Store(nil)
	end := p.source.cfg.Volumes.BeginWrite("logs-user")
	p.round(api.StandbyFailed)
	end()
	p.round("")
	p.expect(p.open(), "second")
}

func TestReplacedSourceKeepsTheCopy(t *testing.T) {
	const marker = "18/docker/PG_VERSION"
	remove := func(p *pair) error {
		volumes := p.source.cfg.Volumes
		return errors.Join(volumes.Release(p.Context(), "data-user", false), volumes.Remove(p.Context(), "data", false))
	}
	// A rename keeps the inode in use, so the test does not depend on the file system's creation times.
	away := func(p *pair, file string) error { return os.Rename(p.path("data", file), p.TempDir()+"/old") }
	for reason, replace := range map[string]func(*pair){
		"removed":           func(p *pair) { p.must(remove(p)) },
		"re-created":        func(p *pair) { p.must(remove(p), p.mount("data", "new")) },
		"unmounted":         func(p *pair) { p.must(away(p, ""), p.write("data", marker, "18")) },
		"lost its database": func(p *pair) { p.must(away(p, "18")) },
		"new database":      func(p *pair) { p.must(away(p, "18"), p.write("data", marker, "18")) },
		"emptied": func(p *pair) {
			p.duringPause.Store(new(func() error { return errors.Join(away(p, marker), away(p, "file")) }))
			p.round(api.StandbySourceReplaced)
			p.must(p.write("data", "other/PG_VERSION", "18"))
		},
	} {
		p := newPair(t, "target")
		p.must(p.write("data", marker, "18"))
		p.round("")
		replace(p)
		p.restartTarget()
		if report := p.round(api.StandbySourceReplaced); !strings.Contains(report.Error, reason) {
			t.Errorf("got %q, want %q", report.Error, reason)
		}
		p.expect(p.open(), "first")
	}
}

func TestOpenGenerationBlocksTheSecondRound(t *testing.T) {
	p := newPair(t, "target")
	p.round("")
	dir := p.open().Volumes["data"].Dir
	p.must(p.write("data", "file", "second"))
	p.round("")
	p.restartTarget()
	g, err := p.target.Reopen("copy", dir)
	p.must(err)
	if report := p.round(api.StandbyFailed); report.Error != errPinned.Error() {
		t.Error(report.Error)
	}
	p.expect(g, "first")
	p.round("")
}

func TestHandover(t *testing.T) {
	p := newPair(t, "target")
	rename := func(name string) func(*Generation) error {
		return func(g *Generation) error { return os.Rename(g.Volumes[name].Dir, t.TempDir()+"/taken") }
	}
	p.round("")
	p.must(p.target.TakeSpare(t.Context(), "copy", rename("data")))
	p.expect(p.open(), "first")
	p.round("") // the move was aborted
	p.expect(p.open(), "first")

	p.must(p.target.Take(t.Context(), "copy", rename("data")))
	p.restartTarget()
	if report := p.round(api.StandbyDamaged); !report.Time.IsZero() {
		t.Errorf("half of a copy is reported as %+v", report)
	}
	p.must(p.target.Take(t.Context(), "copy", rename("logs")))
}

func TestOnlyDiscardDeletesACopy(t *testing.T) {
	p := newPair(t, "target")
	p.round("")
	p.restartTarget()
	if listed, _ := p.target.cfg.Volumes.List(t.Context()); len(listed) > 0 {
		t.Errorf("the copy is listed as the volumes %v", listed)
	}
	g, dir := p.open(), filepath.Join(p.target.cfg.Volumes.StandbyDir(), "copy")
	p.must(os.WriteFile(filepath.Join(dir, stateFile), []byte("{}"), 0o600), p.write("data", "file", "second"))
	p.restartTarget()
	p.round(api.StandbyDamaged)
	p.expect(g, "first")
	if err := p.target.Take(t.Context(), "copy", nil); err == nil || api.KindOf(err) == api.NotFound {
		t.Errorf("a failover would mistake the damaged copy for an activated copy: %v", err)
	}
	p.standby.Discard = true
	p.assign(p.standby)
	p.await(func() bool { return len(p.target.Reports()) == 0 && !exists(dir) })
}

func TestSourceAdmitsOnlyTheTarget(t *testing.T) {
	if report := newPair(t, "other").round(api.StandbyFailed); !strings.Contains(report.Error, "403") {
		t.Error(report.Error)
	}
}

func TestStalledRoundLosesItsTurn(t *testing.T) {
	p := newPair(t, "source")
	synctest.Test(t, func(t *testing.T) {
		r := round{Keeper: p.source, node: &Member{NodeID: "source"}, c: &replica{}, standby: &p.standby}
		r.c.Volumes = p.standby.Volumes
		offer := func(want time.Duration) io.Closer {
			began := time.Now()
			_, turn, err := r.call(t.Context(), stepOffer, nil)
			if err != nil || time.Since(began) != want {
				t.Fatalf("waited for %s, want %s: %v", time.Since(began), want, err)
			}
			return turn
		}
		stalled := offer(0)
		if err := errors.Join(offer(turnMax).Close(), offer(0).Close(), stalled.Close()); err != nil {
			t.Error(err)
		}
	})
}

func TestMovesHoldRoundsAndDeletion(t *testing.T) {
	s := &api.VolumeStandby{ID: "copy", From: "a", To: "b", Volumes: []string{"data"}}
	c := &replica{id: s.ID, state: state{Volumes: s.Volumes}}
	for _, tc := range []struct {
		move           api.VolumeMove
		active, needed bool
	}{
		{api.VolumeMove{From: "a", Phase: api.MoveCopying}, false, false},
		{api.VolumeMove{From: "c", Phase: api.MoveCopying}, true, false},
		{api.VolumeMove{From: "a", Phase: api.MoveAborted, Standby: s.ID, Failover: true}, true, false},
		{api.VolumeMove{From: "a", Phase: api.MoveCommitted, Standby: s.ID, Failover: true}, false, true},
	} {
		tc.move.Volumes = s.Volumes
		assigned := agent.Assigned{VolumeMoves: map[string]*api.VolumeMove{"move": &tc.move}}
		if err := checkActive(assigned, s); (err == nil) != tc.active || c.needed(assigned) != tc.needed {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}

func TestSchedule(t *testing.T) {
	now, s := time.Now(), &api.VolumeStandby{Interval: time.Hour}
	for last, want := range map[attempt]time.Duration{
		{}:                                            0,
		{Started: now.Add(-time.Minute)}:              59 * time.Minute,
		{Started: now.Add(time.Minute)}:               0,
		{Started: now, Requested: 1}:                  0,
		{Ended: now, Failures: 2}:                     8 * time.Second,
		{Ended: now, Failures: 99}:                    retryMax,
		{Ended: now, Failures: 99, unreachable: true}: retryUnreachable,
		{Ended: now, Failures: 99, unreachable: true, MayHavePaused: true}: time.Hour,
		{Ended: now, Failures: 99, MayHavePaused: true}:                    time.Hour,
		{Ended: now, Failures: 1, Failure: api.StandbyPauseExceeded}:       time.Hour,
		{Ended: now, Failures: 99, Failure: api.StandbyPauseExceeded}:      4 * time.Hour,
	} {
		if got := max(last.delay(now, s), 0); got != want {
			t.Errorf("%+v: got %s, want %s", last, got, want)
		}
	}
	p := newPair(t, "target")
	p.round("")
	if p.target.load("copy").Last.delay(time.Now(), &p.standby) <= 0 {
		t.Error("a restart starts a round")
	}
}

func TestUnreachableSourceIsRetriedSoon(t *testing.T) {
	p := newPair(t, "target")
	p.round("")
	p.server.Close()
	for range 6 {
		p.round(api.StandbyFailed)
	}
	p.target.mu.Lock()
	defer p.target.mu.Unlock()
	if delay := p.target.copies["copy"].Last.delay(time.Now(), &p.standby); delay > retryUnreachable {
		t.Errorf("the next round starts in %s", delay)
	}
}

func TestScheduleOfNewVolumes(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, tc := range map[string]struct {
		created   int64
		requested uint64
		last      attempt
		want      time.Duration
	}{
		"initializing":   {created: 1e9 - 10, want: 20 * time.Second},
		"requested":      {created: 1e9, requested: 1},
		"initialized":    {created: 1e9 - 30},
		"clock is ahead": {created: 1e9 + 3600},
		"young":          {created: 1e9 - 60, last: attempt{Started: now}, want: time.Minute},
		"old":            {created: 1, last: attempt{Started: now}, want: time.Hour},
	} {
		s := &api.VolumeStandby{
			Interval: time.Hour, Requested: tc.requested,
			Origins: []api.StandbyOrigin{{Created: tc.created}, {Created: 1}},
		}
		if got := max(tc.last.delay(now, s), 0); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}
