package sidecar

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// idlerProtocol makes the helper process an idler.
const idlerProtocol = 100

// idler is a counter that is idle while its number is 0. It then creates the file "idle" in dir.
type idler struct {
	counter
	dir string
}

func (i *idler) Idle() bool {
	return i.value.Load() == 0 && os.WriteFile(filepath.Join(i.dir, "idle"), nil, 0o600) == nil
}

func TestIdleProcessResumesItsChecks(t *testing.T) {
	t.Parallel()
	for name, wake := range map[string]func(*daemon){
		"request":       func(d *daemon) { d.call("set", 1) },
		"disconnection": (*daemon).Close,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := socketDir(t)
			d := newDaemon(t, dir, idlerProtocol)
			pid := d.call("get", 0).Pid
			waitUntil(t, "the process is idle", func() bool {
				_, err := os.Stat(filepath.Join(dir, "idle"))
				return err == nil
			})
			wake(d)
			must(t, os.Remove(socketPath(dir, pid)))
			awaitExit(t, pid)
		})
	}
}

// checksPerMinute counts the checks of the next minute in a synctest bubble.
func checksPerMinute(timer *checkTimer) (checks int) {
	for end := time.After(time.Minute + checkInterval/4); ; {
		select {
		case <-timer.C:
			checks++
			timer.next()
		case <-end:
			return checks
		}
	}
}

func TestChecksStopOnlyWhileIdleAndConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const all = int(time.Minute / checkInterval)
		expect := func(timer *checkTimer, want int, when string) {
			t.Helper()
			if got := checksPerMinute(timer); got != want {
				t.Errorf("%s: got %d checks, want %d", when, got, want)
			}
		}
		helper := &idler{dir: t.TempDir()}
		timer := newCheckTimer(helper)
		disconnected := timer.connected()
		expect(timer, 1, "after the start")
		expect(timer, 0, "while idle")
		helper.value.Store(1)
		timer.resume()
		expect(timer, all, "after a request for work")
		helper.value.Store(0)
		expect(timer, 1, "after the end of the work")
		disconnected()
		expect(timer, all, "without a daemon")

		timer = newCheckTimer(&counter{})
		timer.connected()
		expect(timer, all, "a helper that is no Idler")
	})
}
