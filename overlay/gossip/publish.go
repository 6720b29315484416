package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/serf/serf"

	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

const (
	// publishQueued bounds the records that wait to be sent as events. If there are more, one hint replaces them all.
	publishQueued = 512
	// eventsBacklog is the number of waiting broadcasts above which flush sends a hint instead of the records. Other
	// nodes then pull the records, which is faster than a longer queue.
	eventsBacklog = 128
)

// Publish broadcasts own records that the table has just written. It does not block. Records that come within
// BatchDelay share events. If a record is not published, the comparison of tables still brings it to the other nodes.
func (g *Gossip) Publish(records []endpoint.Record) {
	g.mu.Lock()
	g.queue = append(g.queue, records...)
	g.mu.Unlock()
	wait.Wake(g.publishKick)
}

// publishLoop sends the queued records, and a hint for own writes that were not published.
func (g *Gossip) publishLoop() {
	for {
		changed := g.table.Changed()
		select {
		case <-g.publishKick:
		case <-changed:
		case <-g.ctx.Done():
			return
		}
		if !g.wait(g.pace.BatchDelay) {
			return
		}
		g.flush()
		if g.hasUnannounced() {
			// The caller writes the record first and then calls Publish.
			if !g.wait(g.pace.GossipInterval) {
				return
			}
			g.flush()
			g.hintOwn()
		}
	}
}

func (g *Gossip) hasUnannounced() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.table.Held() && maxPosition(g.published, g.hinted).Before(g.table.At())
}

// flush sends the queued records.
func (g *Gossip) flush() {
	g.mu.Lock()
	records := g.queue
	g.queue = nil
	g.mu.Unlock()
	if len(records) == 0 || g.table.Held() {
		return
	}
	if len(records) > publishQueued || g.backlog() > eventsBacklog {
		g.hintOwn()
		return
	}
	slices.SortFunc(records, func(a, b endpoint.Record) int {
		return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Seq, b.Seq))
	})
	records = slices.CompactFunc(records, func(a, b endpoint.Record) bool { return a.At() == b.At() })
	for len(records) > 0 {
		payload, n := nextEvent(g.table, records)
		if payload != nil {
			g.send(eventDelta, payload)
		} else {
			g.hintOwn()
		}
		g.notePublished(records[n-1].At())
		records = records[n:]
	}
}

// nextEvent encodes as many of the sorted records as fit into one event with their signed state, and returns their
// number. The payload is nil if the first record alone is too large.
func nextEvent(t *endpoint.Table, records []endpoint.Record) (payload []byte, n int) {
	for n < len(records) && (n == 0 || records[n].At() == after(records[n-1].At())) {
		d, ok := t.SignedDelta(records[:n+1])
		b := endpoint.AppendDelta(nil, d)
		if !ok || len(b) > eventBytesMax {
			break
		}
		payload = b
		n++
	}
	return payload, max(n, 1)
}

func after(at endpoint.Position) endpoint.Position {
	return endpoint.Position{Epoch: at.Epoch, Seq: at.Seq + 1}
}

func (g *Gossip) notePublished(at endpoint.Position) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.published = maxPosition(g.published, at)
}

// hintOwn announces how far this node has written, unless it has done so already.
func (g *Gossip) hintOwn() {
	at := g.table.At()
	g.mu.Lock()
	news := !g.table.Held() && maxPosition(g.published, g.hinted).Before(at)
	if news {
		g.hinted = at
	}
	g.mu.Unlock()
	if news {
		g.sendHint()
	}
}

// sendHint announces how far this node has written: with the signed state, and again without it for nodes of the
// previous version.
func (g *Gossip) sendHint() {
	at, by := g.table.LastSignedState()
	if by != nil {
		g.send(eventSignedHint, encodeSignedHint(g.cfg.NodeID, at, by))
	}
	g.send(eventHint, encodeHint(g.cfg.NodeID, at))
}

// send broadcasts a Serf event. It does not retry after a failure, since the comparison of digests makes up for it.
func (g *Gossip) send(name string, payload []byte) {
	if err := g.broadcast(func(s *serf.Serf) error { return s.UserEvent(name, payload, false) }); err != nil {
		g.stats.eventsFailed.Add(1)
		g.cfg.Logger.Warn("failed to send a gossip event", "error",
			fmt.Errorf("event %s of %d bytes: %w", name, len(payload), err))
		return
	}
	g.stats.eventsOut.Add(1)
	g.stats.lastEvent.Store(time.Now().UnixNano())
}

// backlog returns the number of event broadcasts that wait to be sent.
func (g *Gossip) backlog() int { return atoi(g.serf.stats()["event_queue"]) }

func maxPosition(a, b endpoint.Position) endpoint.Position {
	if a.Before(b) {
		return b
	}
	return a
}
