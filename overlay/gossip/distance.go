package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"shoal/internal/roundtrip"
	"shoal/internal/wait"
)

// memberlist has one probe timeout for all members, and its configuration must not change while it runs. However, it
// repeats a late UDP probe over a stream, and suspects the member only after that stream has failed. This file provides
// a stream whose timeout follows the measured delays. While it waits, memberlist sends no further probe. The probe is
// sent as a ProtocolPull request, because a TLS handshake for each probe would add to the load that delays it.

const (
	// probeTag marks the members that support kindProbe.
	probeTag = "probe"
	// probeBytesMax bounds a probe and its response.
	probeBytesMax = 1 << 10
	// streamRoundTrips is how long a probe takes on a new stream, with a margin. probeRoundTrips is the additional time
	// for a distant member, which also covers retransmissions.
	streamRoundTrips, probeRoundTrips = 4, 6
)

// RoundTrip returns the longest recent round-trip time to a member, or 0 if it is unknown.
func (g *Gossip) RoundTrip(nodeID string) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.net.roundTrips.Longest(g.known[nodeID])
}

// probingTransport is the transport as memberlist uses it.
type probingTransport struct {
	*transport
	gossip *Gossip
}

// DialAddressTimeout opens a memberlist stream. Only probes have a timeout below StreamTimeout.
func (t probingTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	g := t.gossip
	g.mu.Lock()
	supported := g.members[to.Name].probes
	g.mu.Unlock()
	if !supported || timeout >= g.pace.StreamTimeout {
		extra := streamRoundTrips * t.roundTrips.Longest(to.Addr)
		conn, err := t.transport.DialAddressTimeout(to, timeout+extra)
		if err != nil {
			return nil, err
		}
		return withLaterDeadline{conn, extra}, nil
	}
	own, other := net.Pipe()
	go g.forwardProbe(own, to)
	return withoutDeadline{other}, nil
}

// connect opens a TCP connection, and records the duration as a round-trip time.
func (t *transport) connect(ctx context.Context, addr string) (net.Conn, error) {
	began := time.Now()
	conn, err := t.cfg.Sockets.Dial(ctx, "tcp", addr)
	if err == nil {
		t.roundTrips.Add(addr, time.Since(began))
	}
	return conn, err
}

type withLaterDeadline struct {
	net.Conn
	extra time.Duration
}

// SetDeadline extends memberlist's deadline.
func (c withLaterDeadline) SetDeadline(at time.Time) error {
	return c.Conn.SetDeadline(at.Add(c.extra))
}

type withoutDeadline struct{ net.Conn }

// SetDeadline ignores memberlist's deadline.
func (withoutDeadline) SetDeadline(time.Time) error { return nil }

// forwardProbe sends the probe that memberlist writes to the pipe, and writes the response to the pipe. After an error,
// it only closes the pipe, which memberlist logs as a failed probe.
func (g *Gossip) forwardProbe(pipe net.Conn, to memberlist.Address) {
	defer g.net.activity.signal() // a suspicion follows a failure
	defer pipe.Close()
	probe := make([]byte, probeBytesMax)
	n, err := pipe.Read(probe) // memberlist writes a message in one call
	if err != nil {
		return
	}
	done, backoff := make(chan struct{}), g.probeBackoff()
	var opened atomic.Bool
	go func() { // it outlasts the timeout, because a late response is a measurement
		defer close(done)
		response := g.sendProbe(to, probe[:n], func() { opened.Store(true) })
		if response != nil && g.wait(backoff) {
			_, _ = pipe.Write(response) // fails after the timeout, or if memberlist rejects the response
		}
	}()
	timeout := g.pace.ProbeInterval - g.pace.ProbeTimeout + backoff
	if roundTrip := g.net.roundTrips.Longest(to.Addr); streamRoundTrips*roundTrip > timeout {
		if g.awaitOnTime(done, 2*roundTrip) {
			return
		}
		timeout += (probeRoundTrips - 2) * roundTrip
	}
	// The member's kernel accepts a connection even while its daemon waits for a CPU.
	var accepted atomic.Bool
	go func() {
		ctx, cancel := context.WithTimeout(g.ctx, roundtrip.Max)
		defer cancel()
		accepted.Store(g.net.knock(ctx, to.Addr) == nil)
	}()
	if g.awaitOnTime(done, timeout) || !accepted.Load() {
		return
	}
	timeout = g.net.delays.stretch(busyIntervals * g.pace.ProbeInterval)
	if !g.awaitOnTime(done, timeout) && opened.Load() {
		g.awaitOnTime(done, timeout) // the timeout covers one exchange, and the TLS handshake was another
	}
}

// busyIntervals is the number of probe intervals for which a busy member may be late in an otherwise healthy cluster.
const busyIntervals = 4

// sendProbe returns the member's response, or nil.
func (g *Gossip) sendProbe(to memberlist.Address, probe []byte, opened func()) []byte {
	ctx, cancel := context.WithTimeout(g.ctx, g.pace.StreamTimeout+stretchMax)
	defer cancel()
	began := time.Now()
	kind, response, err := g.peers.call(ctx, to.Name, to.Addr, kindProbe, probe, opened)
	if err != nil || kind != kindProbed {
		return nil
	}
	took, roundTrip := time.Since(began), g.net.roundTrips.Longest(to.Addr)
	if took < roundTrip {
		g.net.roundTrips.Add(to.Addr, took)
	}
	g.recordProbe(to.Addr, true)
	g.net.delays.add(took - streamRoundTrips*roundTrip)
	return response
}

// answerProbe passes a probe to memberlist, and sends memberlist's response.
func (g *Gossip) answerProbe(w io.Writer, probe []byte) error {
	own, other := net.Pipe()
	defer own.Close()
	wait.Wake(g.net.contacted)
	select {
	case g.net.streamCh <- other: // memberlist closes it within StreamTimeout
	case <-g.ctx.Done():
		return g.ctx.Err()
	}
	_, writeErr := own.Write(probe)
	response, readErr := io.ReadAll(io.LimitReader(own, probeBytesMax))
	if err := errors.Join(writeErr, readErr); err != nil {
		return fmt.Errorf("pass a probe to memberlist: %w", err)
	}
	return writeFrame(w, kindProbed, response)
}
