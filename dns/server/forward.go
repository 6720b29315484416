package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

// upstreams are the name servers that queries are forwarded to, in the order to try.
type upstreams struct {
	servers []*upstream
	dial    Dial
}

type upstream struct {
	addr string
	// backoffUntil is the time until which the server is tried last because it did not answer, in Unix nanoseconds.
	backoffUntil atomic.Int64
}

func newUpstreams(addrs []netip.AddrPort, dial Dial) *upstreams {
	u := &upstreams{dial: dial}
	for _, a := range addrs {
		u.servers = append(u.servers, &upstream{addr: a.String()})
	}
	return u
}

// order returns the servers to try in turn. Those that recently did not answer come last, so that clients do not wait
// for a dead server again and again.
func (u *upstreams) order() []*upstream {
	out, last := make([]*upstream, 0, len(u.servers)), []*upstream(nil)
	now := time.Now().UnixNano()
	for _, s := range u.servers {
		if s.backoffUntil.Load() > now {
			last = append(last, s)
		} else {
			out = append(out, s)
		}
	}
	return append(out, last...)
}

// errServerRefused means that a server answered SERVFAIL or REFUSED. forward asks the next one, and goes on asking this
// one as often as before.
var errServerRefused = errors.New("the upstream DNS server failed or refused the query")

// forward sends the query, with an id of its own, to one server after the other and returns the first useful answer, or
// SERVFAIL.
func (l *Listener) forward(raw []byte, q question, network string) []byte {
	began := time.Now()
	u := l.upstreams.Load()
	if u == nil {
		u = l.s.machineUpstreams.Load()
	}
	for _, server := range u.order() {
		answer, err := exchange(u.dial, network, server.addr, raw, q)
		switch {
		case err == nil:
			l.s.stats.count(forwarded, q.kind, began)
			server.backoffUntil.Store(0)
			binary.BigEndian.PutUint16(answer, q.id)
			return answer
		case !errors.Is(err, errServerRefused):
			server.backoffUntil.Store(time.Now().Add(serverBackoff).UnixNano())
		}
	}
	l.s.stats.count(failed, q.kind, began)
	return appendEmpty(nil, raw, q, dns.RcodeServerFailure)
}

// minUDPBuffer is the smallest buffer for an answer over UDP, in bytes: some servers send more than the client accepts.
const minUDPBuffer = 4096

// tcpBuffers is a pool of buffers for messages over TCP.
var tcpBuffers = sync.Pool{New: func() any { b := make([]byte, dns.MaxMsgSize); return &b }}

// exchange sends the query to one server, with a random id in place of the client's, and returns the answer with that
// id.
func exchange(dial Dial, network, server string, raw []byte, q question) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	conn, err := dial(ctx, network, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		err = conn.SetDeadline(deadline)
	}
	query := bytes.Clone(raw)
	id := uint16(rand.Uint32())
	binary.BigEndian.PutUint16(query, id)
	if err = errors.Join(err, send(conn, network, query)); err != nil {
		return nil, err
	}
	// The extra byte shows that a datagram is longer than the client accepts.
	buffer := make([]byte, max(q.size, minUDPBuffer)+1)
	if network == "tcp" {
		whole := tcpBuffers.Get().(*[]byte)
		defer tcpBuffers.Put(whole)
		buffer = *whole
	}
	for {
		answer, err := receive(conn, network, buffer)
		if err != nil {
			return nil, err
		}
		if !isAnswer(answer, query[headerSize:q.end], id) {
			if network == "tcp" {
				return nil, errServerRefused
			}
			continue // forged or late; the deadline ends the loop
		}
		switch answer[3] & rcodeMask {
		case dns.RcodeServerFailure, dns.RcodeRefused:
			return nil, errServerRefused
		}
		return bytes.Clone(answer), nil
	}
}

// send writes a message. Over TCP, its length precedes it.
func send(w io.Writer, network string, message []byte) error {
	if network == "tcp" {
		message = append(binary.BigEndian.AppendUint16(make([]byte, 0, len(message)+2), uint16(len(message))),
			message...)
	}
	_, err := w.Write(message)
	return err
}

// receive reads one message into the buffer and returns it.
func receive(r io.Reader, network string, buffer []byte) ([]byte, error) {
	if network != "tcp" {
		n, err := r.Read(buffer)
		return buffer[:n], err
	}
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	message := buffer[:binary.BigEndian.Uint16(size[:])]
	_, err := io.ReadFull(r, message)
	return message, err
}

// isAnswer reports whether the message answers the question. A server that could not parse the question may omit it
// from an error.
func isAnswer(message, asked []byte, id uint16) bool {
	if len(message) < headerSize || binary.BigEndian.Uint16(message) != id || message[2]&(flagResponse>>8) == 0 {
		return false
	}
	if binary.BigEndian.Uint16(message[countsOffset:]) == 0 {
		return message[3]&rcodeMask != 0
	}
	return len(message) >= headerSize+len(asked) && bytes.EqualFold(message[headerSize:headerSize+len(asked)], asked)
}

// truncate returns the answer, or if it is longer than limit, a truncated one without records.
func truncate(answer, raw []byte, q question, limit int) []byte {
	if len(answer) <= limit {
		return answer
	}
	return appendEmpty(nil, raw, q, flagTruncated)
}

// taskUpstreams returns the servers of a task that does not use the machine's: the servers that it configured, which
// are reached from its namespace, or an empty list if NoMachineServers is set. nil means the machine's servers.
func (l *Listener) taskUpstreams(t Task) *upstreams {
	if len(t.Servers) > 0 {
		return newUpstreams(t.Servers, l.dial)
	}
	if t.NoMachineServers {
		return newUpstreams(nil, l.dial)
	}
	return nil
}
