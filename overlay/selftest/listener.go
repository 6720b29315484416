package selftest

import (
	"context"
	"encoding/binary"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"shoal/overlay/netns"
)

// listener answers the test packets of other nodes.
type listener struct {
	id   netns.ID
	at   netip.AddrPort
	conn net.PacketConn
	done sync.WaitGroup
	// direct answers a peer's question for direct return.
	direct func(from netip.Addr, question []byte)
}

func newListener(ctx context.Context, namespace string, id netns.ID, at netip.AddrPort,
	direct func(netip.Addr, []byte)) (*listener, error) {
	l := &listener{id: id, at: at, direct: direct}
	c := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error { return set(raw, true) }}
	err := netns.Do(namespace, func() (err error) {
		l.conn, err = c.ListenPacket(ctx, "udp4", at.String())
		return err
	})
	if err != nil {
		return nil, err
	}
	l.done.Go(l.serve)
	return l, nil
}

func (l *listener) serve() {
	b := make([]byte, 1<<16)
	for {
		n, from, err := l.conn.ReadFrom(b)
		if err != nil && !refused(err) {
			return
		}
		if peer, is := from.(*net.UDPAddr); err == nil && is && isDirectMessage(b[:n]) {
			l.direct(peer.AddrPort().Addr().Unmap(), b[:n])
		}
		if nonce, isAnswer, ok := parse(b[:n]); err == nil && ok && !isAnswer {
			l.conn.WriteTo(answer(nonce), from) // after a lost answer the peer asks again
		}
	}
}

func (l *listener) close() {
	l.conn.Close()
	l.done.Wait()
}

// A message is a header of 16 bytes, big endian, and zeros up to the size that
// is tested:
//
//	0  magic "shoal-p" and the format (1)
//	8  nonce: an answer repeats the question's, with the highest bit set
//
// An answer is only a header, so that it is never larger than its request.
const (
	headerBytes = 16
	magic       = 0x73686f616c2d7001
	answerBit   = 1 << 63
	// packetOverhead is the size of the IPv4 (20) and UDP (8) headers.
	packetOverhead = 28
)

// question makes a message of the given size.
func question(nonce uint64, size int) []byte {
	return message(nonce&^answerBit, max(size, headerBytes))
}

func message(nonce uint64, size int) []byte {
	b := make([]byte, size)
	binary.BigEndian.PutUint64(b, magic)
	binary.BigEndian.PutUint64(b[8:], nonce)
	return b
}

// parse reads the header of a packet. ok is false if the packet is not a message of this protocol.
func parse(b []byte) (nonce uint64, answer, ok bool) {
	if len(b) < headerBytes || binary.BigEndian.Uint64(b) != magic {
		return 0, false, false
	}
	nonce = binary.BigEndian.Uint64(b[8:])
	return nonce &^ answerBit, nonce&answerBit != 0, true
}

// answer is the reply to a question.
func answer(nonce uint64) []byte { return message(nonce|answerBit, headerBytes) }
