package gossip

import (
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"time"
)

// largeMax bounds the requests above smallBytes that the node reads and answers at the same time. It limits the
// memory that other nodes can fill to 4 frames of 32 MiB, and 64 KiB for each stream.
const largeMax = 4

var errBusy = errors.New("too many concurrent large gossip requests")

// largeRequests limits the large requests to one per node and largeMax in total, so that a node that sends slowly does
// not block the others.
type largeRequests struct {
	mu    sync.Mutex
	taken map[string]bool
}

// acquire reserves a slot for the node. It returns false if none is free.
func (t *largeRequests) acquire(peer string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.taken[peer] || len(t.taken) >= largeMax {
		return false
	}
	if t.taken == nil {
		t.taken = map[string]bool{}
	}
	t.taken[peer] = true
	return true
}

func (t *largeRequests) release(peer string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.taken, peer)
}

// request reads a node's request. A large one first waits for a slot. If err is nil, the caller must call done after
// the answer, which frees the slot.
func (g *Gossip) request(conn *tls.Conn, peer string) (kind byte, body []byte, done func(), err error) {
	kind, length, err := readHead(conn)
	if err != nil {
		return 0, nil, nil, err
	}
	if length > bodyMax(kind) {
		return 0, nil, nil, fmt.Errorf("%w: a request of type %d is too large (%d bytes)", errFrame, kind, length)
	}
	done = func() {}
	if length > smallBytes {
		if err := g.acquireLarge(peer); err != nil {
			return 0, nil, nil, err
		}
		done = func() { g.large.release(peer) }
		err = conn.SetDeadline(time.Now().Add(g.pace.StreamTimeout))
	}
	if err == nil {
		body, err = readBody(conn, length)
	}
	if err != nil {
		done()
		return 0, nil, nil, err
	}
	return kind, body, done, nil
}

// acquireLarge waits for a slot for a node's large request, at most for StreamTimeout, since the node waits no longer
// for its answer.
func (g *Gossip) acquireLarge(peer string) error {
	for until := time.Now().Add(g.pace.StreamTimeout); !g.large.acquire(peer); {
		if time.Now().After(until) {
			return errBusy
		}
		if !g.wait(g.pace.GossipInterval) {
			return g.ctx.Err()
		}
	}
	return nil
}
