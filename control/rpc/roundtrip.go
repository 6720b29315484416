package rpc

import (
	"context"
	"net"
	"time"

	"shoal/internal/roundtrip"
)

const (
	// timeoutRoundTrips is the number of round trips by which a timeout grows. It covers a request on a new connection,
	// or a retransmission on an open connection.
	timeoutRoundTrips = 4
	// slowRoundTrip is the round-trip time from which a link counts as slow.
	slowRoundTrip = 500 * time.Millisecond
	// roundTripAge is how long measurements extend the timeouts for a manager that no longer responds.
	roundTripAge = 30 * time.Second
)

// roundTrips contains the durations of the dials and heartbeats of a client and its clones.
type roundTrips struct {
	roundtrip.Table
	// ctx ends when the original client is closed.
	ctx context.Context
}

// Timeout extends a timeout that suits a LAN by the measured delay to the manager at addr.
func (c *Client) Timeout(addr string, onLAN time.Duration) time.Duration {
	return onLAN + timeoutRoundTrips*c.roundTrips.Longest(addr)
}

// IsSlow reports whether the manager at addr has recently needed half a second or more to respond.
func (c *Client) IsSlow(addr string) bool { return c.roundTrips.Longest(addr) >= slowRoundTrip }

// dialMeasured dials until ctx ends or the timeout expires. The attempt itself continues for up to roundtrip.Max,
// because only a late response distinguishes a slow link from a failed manager.
func (c *Client) dialMeasured(ctx context.Context, network, addr string) (net.Conn, error) {
	timeout := c.Timeout(addr, dialTimeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	done := make(chan result)
	go func() {
		attempt, cancel := context.WithTimeout(c.roundTrips.ctx, max(timeout, roundtrip.Max))
		defer cancel()
		began := time.Now()
		conn, err := c.dial(attempt, network, addr)
		if err == nil {
			c.roundTrips.Add(addr, time.Since(began))
		}
		select {
		case done <- result{conn, err}:
		case <-ctx.Done():
			if err == nil {
				_ = conn.Close() // nothing was sent
			}
		}
	}()
	select {
	case r := <-done:
		return r.conn, r.err
	case <-ctx.Done():
		return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
	}
}
