package server

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

// Listener is one task's name server.
type Listener struct {
	s         *Server
	udp       *net.UDPConn
	tcp       *net.TCPListener
	dial      Dial
	task      atomic.Pointer[Task]
	upstreams atomic.Pointer[upstreams] // nil for the machine's
	slots     chan struct{}
	conns     chan struct{}

	closing atomic.Bool
	readers sync.WaitGroup // of the two sockets
	work    sync.WaitGroup // questions and connections under way

	mu   sync.Mutex
	open map[*net.TCPConn]bool

	shut func() error
}

// Serve answers questions on both sockets until Close, as t specifies. The listener owns the sockets from then on. It
// reaches the task's own servers through dial.
func (s *Server) Serve(udp *net.UDPConn, tcp *net.TCPListener, t Task, dial Dial) *Listener {
	l := &Listener{
		s: s, udp: udp, tcp: tcp, dial: dial,
		slots: make(chan struct{}, maxForwardsPerTask), conns: make(chan struct{}, maxConnections),
		open: map[*net.TCPConn]bool{},
	}
	l.shut = sync.OnceValue(func() error {
		l.closing.Store(true)
		return errors.Join(udp.Close(), tcp.Close())
	})
	l.Set(t)
	l.readers.Go(l.readPackets)
	l.readers.Go(l.accept)
	return l
}

// Set replaces the task's settings for all later questions.
func (l *Listener) Set(t Task) {
	l.upstreams.Store(l.taskUpstreams(t))
	l.task.Store(&t)
}

// Shut closes the listener's sockets, and does not wait for questions that are under way. The caller must still call
// Close. Other processes that hold the same sockets can still use them.
func (l *Listener) Shut() error { return l.shut() }

// Close closes the listener's sockets and waits for the questions that are under way.
func (l *Listener) Close() error {
	err := l.shut()
	l.readers.Wait()
	l.shortenDeadlines()
	l.work.Wait()
	return err
}

// Release stops reading from the sockets, so that another process that holds them takes over, and answers the
// questions that were already read. It returns when all are answered or ctx ends. The caller must still call Close.
func (l *Listener) Release(ctx context.Context) error {
	l.closing.Store(true)
	past := time.Unix(1, 0)
	err := errors.Join(l.udp.SetReadDeadline(past), l.tcp.SetDeadline(past))
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.readers.Wait()
		l.shortenDeadlines()
		l.work.Wait()
	}()
	select {
	case <-done:
		return err
	case <-ctx.Done():
		return errors.Join(err, ctx.Err())
	}
}

// maxQuery is the size of the largest query over UDP, in bytes. Longer ones are cut off and cannot be parsed.
const maxQuery = 1536

// readPackets answers questions over UDP. It answers questions about names in the zone itself, without another
// goroutine and without allocating memory.
func (l *Listener) readPackets() {
	in, out := make([]byte, maxQuery), make([]byte, 0, maxQuery)
	var name [maxName]byte
	for {
		n, from, err := l.udp.ReadFromUDPAddrPort(in)
		if l.closing.Load() && err != nil {
			return
		}
		if err != nil {
			l.logSocketError("read a DNS query", err)
			continue
		}
		q, usual := parse(in[:n], &name)
		if usual {
			if answer := l.answerFast(out[:0], in[:n], q, q.size); answer != nil {
				l.write(answer, from)
				continue
			}
		}
		l.answerAsync(append([]byte(nil), in[:n]...), from)
	}
}

func (l *Listener) write(answer []byte, to netip.AddrPort) {
	if answer == nil {
		return
	}
	if _, err := l.udp.WriteToUDPAddrPort(answer, to); err != nil && !l.closing.Load() {
		l.logSocketError("send a DNS response", err)
	}
}

// logSocketError logs the error of a socket. It then waits, so that a broken socket does not keep a processor busy.
func (l *Listener) logSocketError(what string, err error) {
	l.s.logger.Warn("failed to "+what, "networks", l.task.Load().Networks, "error", err)
	time.Sleep(10 * time.Millisecond)
}

// answerAsync answers a slow query over UDP in a goroutine of its own.
func (l *Listener) answerAsync(raw []byte, from netip.AddrPort) {
	if !l.acquireSlot() {
		l.write(l.refuse(raw), from)
		return
	}
	l.work.Go(func() {
		defer l.releaseSlot()
		l.write(l.answerSlow(raw, "udp"), from)
	})
}

// acquireSlot takes a slot for a slow query, both of the task and of the server, and returns false if either has none
// free. releaseSlot returns the slots.
func (l *Listener) acquireSlot() bool {
	select {
	case l.slots <- struct{}{}:
	default:
		return false
	}
	select {
	case l.s.slots <- struct{}{}:
		return true
	default:
		<-l.slots
		return false
	}
}

func (l *Listener) releaseSlot() { <-l.s.slots; <-l.slots }

// refuse answers a query with REFUSED because no slot is free.
func (l *Listener) refuse(raw []byte) []byte {
	l.s.stats.count(refused, dns.TypeNone, time.Now())
	m := new(dns.Msg)
	if m.Unpack(raw) != nil || m.Response {
		return nil
	}
	return pack(new(dns.Msg).SetRcode(m, dns.RcodeRefused))
}

// answerSlow answers any query from the zone or through another server. It returns nil for a message that deserves no
// answer.
func (l *Listener) answerSlow(raw []byte, network string) []byte {
	m := new(dns.Msg)
	if err := m.Unpack(raw); err != nil || len(m.Question) != 1 || m.Opcode != dns.OpcodeQuery || m.Response {
		l.s.stats.count(refused, dns.TypeNone, time.Now())
		if len(raw) < headerSize || m.Response {
			return nil
		}
		return pack(new(dns.Msg).SetRcode(m, dns.RcodeFormatError))
	}
	if opt := m.IsEdns0(); opt != nil && opt.Version() != 0 {
		return pack(new(dns.Msg).SetRcode(m, dns.RcodeBadVers).SetEdns0(advertised, false))
	}
	limit := dns.MaxMsgSize
	q := question{id: m.Id, end: len(raw), size: dns.MinMsgSize}
	if opt := m.IsEdns0(); opt != nil {
		q.edns, q.size = true, max(dns.MinMsgSize, int(opt.UDPSize()))
	}
	if network == "udp" {
		limit = q.size
	}
	q.kind = m.Question[0].Qtype
	began := time.Now()
	if reply := l.answerFromZone(m); reply != nil {
		l.s.stats.count(local, q.kind, began)
		if q.edns {
			reply.SetEdns0(advertised, false)
		}
		reply.Truncate(limit)
		return pack(reply)
	}
	end, ok := questionEnd(raw)
	if !ok {
		return pack(new(dns.Msg).SetRcode(m, dns.RcodeFormatError))
	}
	q.end, q.flags = end, uint16(raw[2])<<8|uint16(raw[3])
	if kind := q.kind; l.task.Load().DomainNeeded && (kind == dns.TypeA || kind == dns.TypeAAAA) &&
		!strings.Contains(strings.TrimSuffix(m.Question[0].Name, "."), ".") {
		l.s.stats.count(local, q.kind, began)
		return appendEmpty(nil, raw, q, dns.RcodeSuccess)
	}
	if filter := l.task.Load().Filter; filter != nil {
		return l.forwardFiltered(filter, m, network, limit)
	}
	return truncate(l.forward(raw, q, network), raw, q, limit)
}

// questionEnd returns the offset at which the message's only question ends. It returns false if the name is
// compressed.
func questionEnd(raw []byte) (int, bool) {
	at := headerSize
	for at < len(raw) && raw[at] != 0 {
		if raw[at] > 63 {
			return 0, false
		}
		at += int(raw[at]) + 1
	}
	return at + 5, at+5 <= len(raw)
}

func pack(m *dns.Msg) []byte {
	raw, err := m.Pack()
	if err != nil {
		return nil // not expected: what could be unpacked can be packed
	}
	return raw
}
