package httpproxy

import (
	"net"
	"runtime"
	"sync"
	"time"
)

// batchBytes is the size at which a batch makes further writes wait.
const batchBytes = 32 << 10

var batches = sync.Pool{New: func() any { return new([]byte) }}

// batchingConn joins the writes of an HTTP/2 connection. net/http writes the headers and the body of each response
// separately, and every write takes the whole path through the node's network.
type batchingConn struct {
	*socket

	mu sync.Mutex
	// sent is nil until batching starts. It signals that the sender has taken a batch or has ended.
	sent    *sync.Cond
	pending *[]byte
	// sending is set while the sender's goroutine runs.
	sending bool
	err     error
	// closed is called after the socket is closed. It is set when Close has been called.
	closed func()
}

// startBatching makes the connection write in the background, with its own deadlines.
func (c *batchingConn) startBatching() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sent == nil {
		c.sent = sync.NewCond(&c.mu)
	}
}

func (c *batchingConn) batching() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sent != nil
}

// Write implements net.Conn. While batching, it returns the error of an earlier write.
func (c *batchingConn) Write(p []byte) (int, error) {
	if !c.batching() {
		return c.socket.Write(p)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.full() {
		c.sent.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.pending == nil {
		c.pending, _ = batches.Get().(*[]byte)
	}
	*c.pending = append(*c.pending, p...)
	if !c.sending {
		c.sending = true
		go c.send()
	}
	return len(p), nil
}

// full reports whether a write would wait. The caller holds mu.
func (c *batchingConn) full() bool {
	return c.err == nil && c.pending != nil && len(*c.pending) >= batchBytes
}

func (c *batchingConn) congested() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.full()
}

// awaitRoom waits until a write would not wait.
func (c *batchingConn) awaitRoom() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.full() {
		c.sent.Wait()
	}
}

func (c *batchingConn) send() {
	for {
		runtime.Gosched() // the handlers that are ready add their frames first
		c.mu.Lock()
		batch, closed := c.pending, c.closed
		c.pending, c.sending = nil, batch != nil
		c.sent.Broadcast()
		c.mu.Unlock()
		if batch == nil {
			if closed != nil {
				_ = c.TCPConn.Close() // Close has already returned
				closed()
			}
			return
		}
		err := c.TCPConn.SetWriteDeadline(time.Now().Add(stallTimeout))
		if err == nil {
			_, err = c.socket.Write(*batch)
		}
		*batch = (*batch)[:0]
		batches.Put(batch)
		if err != nil {
			c.mu.Lock()
			c.err, c.pending = err, nil
			c.mu.Unlock()
			_ = c.TCPConn.Close() // the server's next read notices the failure
		}
	}
}

// SetWriteDeadline implements net.Conn. The deadline of a caller must not affect a batch that is already accepted.
func (c *batchingConn) SetWriteDeadline(t time.Time) error {
	if c.batching() {
		return nil
	}
	return c.TCPConn.SetWriteDeadline(t)
}

// closeThen closes the connection after the remaining batches, and then calls closed. It does not wait.
func (c *batchingConn) closeThen(closed func()) error {
	c.mu.Lock()
	sending := c.sending
	if c.closed, c.err = closed, net.ErrClosed; sending {
		c.sent.Broadcast()
	}
	c.mu.Unlock()
	if sending {
		return c.SetReadDeadline(time.Unix(1, 0))
	}
	defer closed()
	return c.TCPConn.Close()
}
