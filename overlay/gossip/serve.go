package gossip

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"shoal/internal/wait"
)

// idleTimeouts is the number of StreamTimeouts for which a ProtocolPull stream may be idle. A refused node has one
// StreamTimeout, enough to send a request and receive the reason of the refusal. An idle node sends
// about one request per minute, which must keep the streams of a small cluster open.
const idleTimeouts = 200

// serve answers the requests on one stream, one after the other, until the stream ends or its node is refused.
func (g *Gossip) serve(conn *tls.Conn) {
	defer conn.Close()
	peer := peerOf(conn.ConnectionState())
	for g.ctx.Err() == nil {
		idle := idleTimeouts * g.pace.StreamTimeout
		if g.admission.refusal(peer) != nil {
			idle = g.pace.StreamTimeout
		}
		if conn.SetDeadline(time.Now().Add(idle)) != nil {
			return
		}
		kind, body, done, err := g.request(conn, peer)
		if err != nil {
			if errors.Is(err, errFrame) {
				g.stats.corrupt.Add(1)
			}
			return
		}
		refused := g.admission.refusal(peer)
		if refused == nil {
			err = g.answer(conn, peer, kind, body)
		}
		done()
		if refused != nil {
			g.cfg.Logger.Info("rejected a gossip request", "from", conn.RemoteAddr().String(), "error", refused)
			_ = writeFrame(conn, kindRefused, []byte(refused.Error())) // the stream closes in any case
			return
		}
		if err != nil {
			g.stats.corrupt.Add(1)
			g.cfg.Logger.Info("failed to serve a gossip request", "from", conn.RemoteAddr().String(), "error", err)
			return
		}
	}
}

func (g *Gossip) answer(w io.Writer, peer string, kind byte, body []byte) error {
	switch kind {
	case kindSum:
		return g.answerSum(w, body)
	case kindDigest:
		return g.answerDigest(w, body)
	case kindPush:
		a, err := decodeSetsAnswer(body)
		if err != nil {
			return fmt.Errorf("decode a push request: %w", err)
		}
		g.mergeSets(peer, a.Sets)
		wait.Wake(g.gapKick)
		return writeFrame(w, kindMerged, nil)
	case kindApplied:
		return g.answerApplied(w, peer, body)
	case kindProbe:
		return g.answerProbe(w, body)
	case kindRelay:
		return g.answerRelay(w, peer, body)
	}
	return fmt.Errorf("%w: unknown frame type %d", errFrame, kind)
}

func (g *Gossip) answerSum(w io.Writer, body []byte) error {
	if len(body) != 8 {
		return fmt.Errorf("decode a checksum request: %w", errFrame)
	}
	if g.table.Digest().Sum() == binary.BigEndian.Uint64(body) {
		return writeFrame(w, kindSame, nil)
	}
	return writeFrame(w, kindDiffers, nil)
}

func (g *Gossip) answerDigest(w io.Writer, body []byte) error {
	req, err := decodeDigestRequest(body)
	if err != nil {
		return fmt.Errorf("decode a digest request: %w", err)
	}
	g.stats.pullsServed.Add(1)
	a := setsAnswer{PullRequests: g.table.Diff(req.Digest)}
	a.Sets, a.More = g.table.SetsFor(g.table.PeerLacks(req.Digest, req.Whole), answerBytes)
	return writeFrame(w, kindSets, a.encode())
}

// answerApplied answers how far this node has applied an owner's writes on each network.
func (g *Gossip) answerApplied(w io.Writer, peer string, body []byte) error {
	req, err := decodeAppliedRequest(body)
	if err != nil {
		return fmt.Errorf("decode a confirmation request: %w", err)
	}
	return writeFrame(w, kindReached, g.awaitAsked(req, peer == req.Owner || peer == g.sourceOf(req.Owner)).encode())
}

// awaitAsked waits until this node has applied the position, except on lagging networks, at most for the requested time
// and half a StreamTimeout. If the request is from a source of the records, the node pulls those that it lacks.
func (g *Gossip) awaitAsked(req appliedRequest, fromSource bool) appliedPosition {
	if fromSource && g.hint(req.Owner, req.At) {
		wait.Wake(g.gapKick)
	}
	ctx, cancel := context.WithTimeout(g.ctx, min(req.Wait, g.pace.StreamTimeout/2))
	defer cancel()
	return g.waitApplied(ctx, req.Owner, req.At, []string{})
}
