package connlimit

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"
)

// Conn is a connection that is unknown until Admit is called.
type Conn struct {
	net.Conn
	listener *Listener
	source   netip.Addr
	expiry   *time.Timer
	// node is the id of the peer's node, "" while the connection is unknown. listener.mu guards it.
	node string

	// reads counts the reads while the connection is unknown. Only one goroutine reads at a time.
	reads int
	// unbind stops the callback of CloseWith; nil before CloseWith. listener.mu guards it.
	unbind func() bool
	closed bool // guarded by listener.mu too

	turn     atomic.Bool
	admitted atomic.Bool
	left     atomic.Int64 // bytes that it may still send while unknown
	waiting  atomic.Int64 // when the current read began, as time since epoch; 0 between reads
}

// epoch is the origin of the times here. They are monotonic, so that setting the clock does not change them.
var epoch = time.Now()

var errTooMuchData = errors.New("an unauthenticated peer sent too much data")

// Read reads. It closes the connection of an unknown peer that has sent more than Limits.Bytes.
func (c *Conn) Read(b []byte) (int, error) {
	c.endTurn()
	if c.admitted.Load() {
		return c.Conn.Read(b)
	}
	left := c.left.Load()
	if left <= 0 {
		c.Close()
		return 0, errTooMuchData
	}
	b = b[:min(int64(len(b)), left, readMax)]
	c.waiting.Store(int64(time.Since(epoch)))
	if c.reads++; c.reads > freeReads {
		time.Sleep(c.listener.readers.Reserve().Delay())
	}
	n, err := c.Conn.Read(b)
	c.waiting.Store(0)
	c.left.Add(-int64(n))
	return n, err
}

// TLS returns a copy of base for servers on a Listener's connections. With it, ClientHello messages are answered in
// turns.
func TLS(base *tls.Config) *tls.Config {
	c := base.Clone()
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if conn, ok := hello.Conn.(*Conn); ok {
			conn.listener.turns.take(conn.source)
			conn.turn.Store(true)
		}
		if base.GetConfigForClient == nil {
			return nil, nil
		}
		return base.GetConfigForClient(hello)
	}
	return c
}

// endTurn is called when the peer's ClientHello is answered and the peer has to send next.
func (c *Conn) endTurn() {
	if c.turn.CompareAndSwap(true, false) {
		c.listener.turns.release()
	}
}

// silence returns how long the current read has been waiting for the peer, 0 between reads.
func (c *Conn) silence(now time.Time) time.Duration {
	since := c.waiting.Load()
	if since == 0 {
		return 0
	}
	return max(now.Sub(epoch)-time.Duration(since), 1)
}

// NetConn returns the connection that the listener accepted.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Admit is called when the peer has proven to be a node. It returns an error if the node has too many connections;
// the caller then closes this one.
func (c *Conn) Admit(node string) error {
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, there := l.unknown[c]; !there {
		return net.ErrClosed // it gave way to another one, or its time has run out
	}
	if l.nodes[node] >= l.limits.PerNode {
		return fmt.Errorf("node %s has reached the limit of %d connections", node, l.limits.PerNode)
	}
	l.forget(c)
	c.node = node
	l.nodes[node]++
	l.sourceEntry(c.source).admitted++
	c.admitted.Store(true)
	c.expiry.Stop()
	return nil
}

// expire closes the connection if it is still unknown.
func (c *Conn) expire() {
	if !c.admitted.Load() {
		c.Close()
	}
}

// CloseWith makes the connection close when ctx ends, unless it is closed before.
func (c *Conn) CloseWith(ctx context.Context) {
	unbind := context.AfterFunc(ctx, func() { c.Close() })
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	if c.closed {
		unbind()
		return
	}
	c.unbind = unbind
}

// Close closes the connection and makes room for another one.
func (c *Conn) Close() error {
	c.listener.mu.Lock()
	c.listener.forget(c)
	c.closed = true
	if c.unbind != nil {
		c.unbind()
	}
	c.listener.mu.Unlock()
	c.expiry.Stop()
	c.endTurn()
	return c.Conn.Close()
}
