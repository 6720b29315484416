package sidecar

import (
	"sync/atomic"
	"time"
)

// checkInterval is the interval at which the process checks its socket and calls Helper.Check.
const checkInterval = 2 * time.Second

// Idler is a Helper that sometimes requires no periodic work.
type Idler interface {
	// Idle reports whether Check has nothing to do until Handle receives the next request.
	Idle() bool
}

// checkTimer schedules the periodic checks. It stops while the helper is idle and a daemon is connected, so that the
// process does not wake up. Without a daemon it keeps running, so that the process exits if its socket is deleted.
type checkTimer struct {
	*time.Timer
	helper      Helper
	connections atomic.Int32
	// stopped is set while the timer waits for a request or a disconnection.
	stopped atomic.Bool
}

func newCheckTimer(h Helper) *checkTimer {
	return &checkTimer{Timer: time.NewTimer(checkInterval), helper: h}
}

// next schedules the next check after the timer has fired.
func (t *checkTimer) next() {
	t.stopped.Store(true) // first, so that a concurrent call of resume is not lost
	if idler, ok := t.helper.(Idler); !ok || !idler.Idle() || t.connections.Load() == 0 {
		t.resume()
	}
}

// resume starts the timer if it is stopped.
func (t *checkTimer) resume() {
	if t.stopped.Swap(false) {
		t.Reset(checkInterval)
	}
}

// connected records a connection of a daemon until disconnected is called.
func (t *checkTimer) connected() (disconnected func()) {
	t.connections.Add(1)
	return func() {
		t.connections.Add(-1)
		t.resume()
	}
}
