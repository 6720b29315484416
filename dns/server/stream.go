package server

import (
	"net"
	"time"

	"github.com/miekg/dns"
)

// accept accepts TCP connections and closes those beyond maxConnections.
func (l *Listener) accept() {
	for {
		conn, err := l.tcp.AcceptTCP()
		if err != nil {
			if l.closing.Load() {
				return
			}
			l.logSocketError("accept a DNS connection", err)
			continue
		}
		select {
		case l.conns <- struct{}{}:
		default:
			l.s.stats.count(refused, dns.TypeNone, time.Now())
			conn.Close()
			continue
		}
		l.work.Go(func() {
			defer func() { <-l.conns }()
			defer l.closeConn(conn)
			l.serveConn(conn)
		})
	}
}

// closeGrace is the time that a stopping listener leaves each connection for a question that may be on its way.
const closeGrace = 50 * time.Millisecond

// serveConn answers the questions on one connection until the client closes it, the client is silent for too long, or
// the listener stops.
func (l *Listener) serveConn(conn *net.TCPConn) {
	var name [maxName]byte
	var out []byte
	for first := true; l.awaitQuestion(conn, first); first = false {
		buffer := tcpBuffers.Get().(*[]byte)
		raw, err := receive(conn, "tcp", *buffer)
		if err != nil {
			tcpBuffers.Put(buffer)
			return
		}
		out = l.answerStream(out[:0], raw, &name)
		tcpBuffers.Put(buffer)
		if out == nil || conn.SetWriteDeadline(time.Now().Add(idleTimeout)) != nil || send(conn, "tcp", out) != nil {
			return
		}
	}
}

// awaitQuestion sets the deadline for the next question and reports whether to read it. A stopping listener reads no
// more questions, except the first one of a connection that it has already accepted.
func (l *Listener) awaitQuestion(conn *net.TCPConn, first bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open[conn] = true
	timeout := idleTimeout
	if l.closing.Load() {
		timeout = closeGrace
	}
	return (first || !l.closing.Load()) && conn.SetReadDeadline(time.Now().Add(timeout)) == nil
}

func (l *Listener) closeConn(conn *net.TCPConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, conn)
	conn.Close()
}

// shortenDeadlines leaves every open connection the time closeGrace for a last question.
func (l *Listener) shortenDeadlines() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for conn := range l.open {
		if err := conn.SetReadDeadline(time.Now().Add(closeGrace)); err != nil {
			l.s.logger.Debug("failed to set the read deadline of a DNS connection", "error", err)
		}
	}
}

func (l *Listener) answerStream(out, raw []byte, name *[maxName]byte) []byte {
	if q, usual := parse(raw, name); usual {
		if answer := l.answerFast(out, raw, q, dns.MaxMsgSize); answer != nil {
			return answer
		}
	}
	if !l.acquireSlot() {
		return l.refuse(raw)
	}
	defer l.releaseSlot()
	return l.answerSlow(raw, "tcp")
}
