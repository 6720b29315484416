package connlimit

import (
	"net/netip"
	"runtime"
	"sync"
)

// fairLimiter limits how many ClientHello messages are answered at the same time, and serves the waiting addresses in
// turn. These answers are the most expensive part of a handshake. So an address that sends thousands delays neither
// other addresses nor the rest of the process.
type fairLimiter struct {
	mu   sync.Mutex
	free int
	// served counts the turns given. last is the value of served at the last turn of each waiting address.
	served  uint64
	last    map[netip.Addr]uint64
	waiting []*turn
}

type turn struct {
	source  netip.Addr
	granted chan struct{}
}

func newTurns() *fairLimiter {
	return &fairLimiter{free: runtime.GOMAXPROCS(0), last: map[netip.Addr]uint64{}}
}

// take waits for a turn, which release ends.
func (t *fairLimiter) take(source netip.Addr) {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return
	}
	w := &turn{source, make(chan struct{})}
	t.waiting = append(t.waiting, w)
	t.mu.Unlock()
	<-w.granted
}

// release ends a turn and gives it to the waiting address whose last turn was longest ago.
func (t *fairLimiter) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) == 0 {
		t.free++
		clear(t.last)
		return
	}
	next := 0
	for i, w := range t.waiting {
		if t.last[w.source] < t.last[t.waiting[next].source] {
			next = i
		}
	}
	w := t.waiting[next]
	t.waiting = append(t.waiting[:next], t.waiting[next+1:]...)
	t.served++
	t.last[w.source] = t.served
	close(w.granted)
}
