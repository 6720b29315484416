package standby

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/node/volume"
	"shoal/test/framework/need"
)

// used returns the size of the files below the target's directory. It counts a file with several links once.
func (p *pair) used() (bytes int64) {
	seen := map[uint64]bool{}
	p.must(filepath.Walk(p.targetDir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() && !seen[info.Sys().(*syscall.Stat_t).Ino] {
			seen[info.Sys().(*syscall.Stat_t).Ino], bytes = true, bytes+info.Size()
		}
		return err
	}))
	return bytes
}

// settle runs rounds until one finds no change. It returns false if the file system's timestamps may prove nothing.
func (p *pair) settle() bool {
	var fs unix.Statfs_t
	p.must(unix.Statfs(p.sourceDir, &fs))
	p.idle = true
	if fs.Type != unix.EXT4_SUPER_MAGIC && fs.Type != unix.XFS_SUPER_MAGIC {
		return false
	}
	p.await(func() bool {
		before := p.round("").Round
		time.Sleep(500 * time.Millisecond)
		return p.round("").Round == before
	})
	return true
}

func TestCopyCostsItsSizeOnce(t *testing.T) {
	t.Parallel()
	const size = 8 << 20
	p := newPair(t, "target")
	p.must(p.write("data", "photo", strings.Repeat("p", size)))
	p.version = api.StandbyRoundVersion - 1
	p.round("")
	p.round("")
	if used := p.used(); used < 2*size {
		t.Errorf("the generations share files, which the previous release would corrupt: %d bytes", used)
	}
	p.version = api.StandbyRoundVersion
	p.round("")
	p.must(p.write("data", "new", strings.Repeat("n", size)))
	transferred := int64(0)
	for range 3 {
		p.round("")
		transferred += p.received.Load()
	}
	if used := p.used(); used > 2*size*11/10 || transferred > size*11/10 {
		t.Errorf("two files of %d bytes use %d bytes, and the new file took %d bytes", size, used, transferred)
	}
	if !p.settle() {
		return
	}
	if p.round(""); p.received.Load() > 2000 {
		t.Errorf("an idle round took %d bytes", p.received.Load())
	}
	p.must(p.write("data", "file", "second"))
	if p.round(""); p.received.Load() > 10_000 {
		t.Errorf("a small change beside large files took %d bytes", p.received.Load())
	}
	p.expect(p.open(), "second")
}

func TestMovedSpareSharesNoFiles(t *testing.T) {
	p := newPair(t, "target")
	p.round("")
	p.round("")
	p.must(p.target.TakeSpare(t.Context(), "copy", func(g *Generation) error {
		return os.WriteFile(filepath.Join(g.Volumes["data"].Dir, "file"), []byte("moved"), 0o600)
	}))
	p.expect(p.open(), "first")
}

func TestOlderSourceKeepsTheCopy(t *testing.T) {
	p := newPair(t, "target")
	monday := p.round("")
	record := filepath.Join(p.sourceDir, "data", "volume.json")
	image, err := os.ReadFile(record)
	p.must(err, p.write("data", "file", "tuesday"))
	if tuesday := p.round(""); tuesday.Round <= monday.Round || tuesday.FirstRound != monday.Round {
		t.Errorf("%+v follows %+v", tuesday, monday)
	}
	p.must(os.WriteFile(record, image, 0o600), p.write("data", "file", "first"))
	logger := p.source.cfg.Logger
	restored, err := volume.Open(volume.Config{Dir: p.sourceDir, Kernel: &volume.Machine{}, Logger: logger})
	p.must(err)
	p.source.cfg.Volumes = restored
	for range 3 { // a failed round must not raise the source's number
		p.round(api.StandbySourceOlder)
		p.expect(p.open(), "tuesday")
	}
}

// A disk image from between the pause and the new number looks older than the copy, so nothing may walk the volumes in
// that time. The test detects a walk by letting it fail.
func TestRoundIsNumberedDirectlyAfterThePause(t *testing.T) {
	for _, hidden := range []string{"data", "logs"} {
		p := newPair(t, "target")
		first, dir := p.round(""), p.path(hidden, "")
		p.afterPause.Store(new(func() {
			if err := os.Rename(dir, dir+".hidden"); err != nil {
				t.Error(err)
			}
		}))
		p.round(api.StandbyFailed)
		for _, name := range p.standby.Volumes {
			if round := p.source.cfg.Volumes.StandbyRound(name); round <= first.Round {
				t.Errorf("volume %s still had the number %d when volume %s was walked", name, round, hidden)
			}
		}
	}
}

func TestOutdatedVolumeKeepsItsNumber(t *testing.T) {
	p := newPair(t, "target")
	round := p.round("").Round
	p.outdated.Store(&map[string]uint64{"logs": round})
	if p.round(api.StandbyFailed); p.source.cfg.Volumes.StandbyRound("data") != round {
		t.Error("the round has raised the number of a group that is older than another copy")
	}
}

func TestInboxMayBecomeEmpty(t *testing.T) {
	p := newPair(t, "target")
	p.idle = true
	p.must(os.Remove(p.path("logs", "file")))
	for _, content := range []string{"second", "third"} {
		p.round("")
		p.must(p.write("logs", "scan.pdf", "document"))
		p.round("")
		p.must(os.Remove(p.path("logs", "scan.pdf")), p.write("data", "file", content))
		p.round("")
		p.expect(p.open(), content)
	}
	p.must(os.Remove(p.path("data", "file")))
	p.standby.AcceptShrink = true
	p.round("")
}

func TestShrunkenSourceKeepsTheCopy(t *testing.T) {
	t.Parallel()
	for _, duringRound := range []bool{false, true} {
		p := newPair(t, "target")
		p.must(p.write("data", "photos", strings.Repeat("p", shrinkBytesMin+1<<20)))
		p.round("")
		remove := func() error { return errors.Join(os.Remove(p.path("data", "photos")), p.write("data", "file", "2")) }
		if duringRound {
			p.duringPause.Store(&remove)
		} else {
			p.must(remove())
		}
		p.round(api.StandbySourceReplaced)
		p.expect(p.open(), "first")
	}
}

// The checks of disk space and of lost data use the size of a copy, which must not depend on when its data was written.
func TestSizeIncludesGrowthDuringTheRound(t *testing.T) {
	t.Parallel()
	const size = 3 << 20
	for _, to := range []string{"target", "source"} {
		for earlierRounds := range 3 {
			p := newPair(t, to)
			for range earlierRounds {
				p.round("")
			}
			grow := func() error { return p.write("data", "photos", strings.Repeat("p", size)) }
			p.duringPause.Store(&grow)
			if report := p.round(""); report.Size < size {
				t.Errorf("round %d to %s reports %d bytes, want at least %d", earlierRounds+1, to, report.Size, size)
			}
		}
	}
}

func TestCopyGivesWayOnAFullDisk(t *testing.T) {
	t.Parallel()
	need.Root(t)
	disk := t.TempDir()
	need.Feature(t, "tmpfs", unix.Mount("tmpfs", disk, "tmpfs", 0, "size=100m"))
	t.Cleanup(func() {
		if err := unix.Unmount(disk, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	p := newPairOn(t, "target", disk)
	fill := func(name string, mib int) {
		p.must(os.WriteFile(filepath.Join(disk, name), make([]byte, mib<<20), 0o600))
	}
	change := func(content string) { p.must(p.write("data", "table", strings.Repeat(content, 20<<20))) }
	for _, content := range []string{"a", "b"} {
		change(content)
		p.round("")
	}
	fill("application", 57) // with two generations, 3 MiB are free, and the reserve is 5 MiB
	p.await(func() bool { return !exists(filepath.Join(disk, ".standby/copy/1")) })
	p.expect(p.open(), "first")

	change("c")
	p.round(api.StandbyNoSpace)
	if used := p.used(); used > 78<<20 {
		t.Errorf("the failed round has left %d bytes on the disk", used)
	}
	p.expect(p.open(), "first")

	fill("more", 21)
	p.cutAfter.Store(0) // the copy may be the last one while the source is unreachable
	p.round(api.StandbyFailed)
	p.expect(p.open(), "first")
	p.cutAfter.Store(1 << 40)
	if report := p.round(api.StandbyNoSpace); !report.Time.IsZero() || p.used() > 79<<20 {
		t.Errorf("the full disk has %d bytes and the copy %+v", p.used(), report)
	}

	p.must(os.Remove(filepath.Join(disk, "application")))
	p.restartTarget()
	p.round("")
	p.expect(p.open(), "first")
}

func TestSmallCopyIgnoresTheDiskLimit(t *testing.T) {
	c := capacity{free: 60, total: 1000, keep: 100}
	if c.lacks(10, 10, 1) || !c.lacks(11, 0, 1) || c.lacks(11, 10, 2) || !c.lacks(11, 11, 2) {
		t.Error("wrong result")
	}
}

func TestRateLimitSlowsTheTransfer(t *testing.T) {
	t.Parallel()
	p, began := newPair(t, "target"), time.Now()
	p.standby.Rate = 1 << 20
	p.must(p.write("data", "large", strings.Repeat("x", 1<<20+burstBytesMax)))
	if p.round(""); time.Since(began) < time.Second {
		t.Errorf("the round took only %s", time.Since(began))
	}
}

func TestReportDescribesTheImages(t *testing.T) {
	p, results := newPair(t, "target"), make(chan error)
	p.fetch.Store(new(func() error { return <-results }))
	for _, result := range []error{errors.New("no such image"), nil} {
		if report := p.round(""); !report.FetchingImages {
			t.Errorf("the fetch is still running, but the report is %+v", report)
		}
		results <- result
		p.await(func() bool { return !p.target.Reports()[0].FetchingImages })
		if got := p.target.Reports()[0].ImageError; strings.Contains(got, "db: no such image") != (result != nil) {
			t.Errorf("got %q after %v", got, result)
		}
	}
}
