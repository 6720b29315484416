package selftest

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// searchTimeouts holds the timeouts of the tries during the search for the MTU, when the peer is known to answer.
var searchTimeouts = []time.Duration{100 * time.Millisecond, 300 * time.Millisecond}

// tryTimeouts holds the timeouts of the tries in all other tests. If a path loses all of them, it counts as broken.
var tryTimeouts = []time.Duration{200 * time.Millisecond, 400 * time.Millisecond, 800 * time.Millisecond}

// tunnelTimeouts replaces tryTimeouts for paths through the tunnel, which can cross two slow connections.
var tunnelTimeouts = append(slices.Clip(tryTimeouts), 2*time.Second)

// Path is the result of a test, in the order in which it is found. If Answers is false, the others are zero.
type Path struct {
	// Answers reports whether any answer arrives.
	Answers bool
	// ChecksumOffloadWorks reports whether packets arrive if their checksum was left to the network card.
	ChecksumOffloadWorks bool
	// MTU is the size in bytes of the largest packet that arrives in one piece, at most the tested size.
	MTU int
	// Direct reports whether the peer can send with this node's address, if DirectTested is set.
	Direct, DirectTested bool
}

// check tests the path from a namespace to a peer's address. mtu is the size in bytes of the largest packet that
// should pass. An error means that this node could not run the test.
func check(
	ctx context.Context, namespace string, peer netip.AddrPort, mtu int, tries []time.Duration,
) (p Path, err error) {
	plain, err := dial(ctx, namespace, peer, true)
	if err != nil {
		return p, err
	}
	defer plain.Close()
	began := time.Now()
	if p.Answers, err = passes(ctx, plain, 0, tries); err != nil || !p.Answers {
		return p, err
	}
	roundTrip := time.Since(began)
	summed, err := dial(ctx, namespace, peer, false)
	if err != nil {
		return p, err
	}
	defer summed.Close()
	if p.ChecksumOffloadWorks, err = passes(ctx, summed, 0, tries); err != nil {
		return p, err
	}
	p.ChecksumOffloadWorks = p.ChecksumOffloadWorks || !losesOnly(summed, 0, plain, tries)
	p.MTU, err = largest(ctx, plain, mtu, tries, roundTrip)
	return p, err
}

// A fault is confirmed with comparedPairs pairs of messages, of which at least controlsMin small, plain messages must
// pass. A path that loses packets at random passes that test less than once in 10,000 times, at any rate of loss.
const comparedPairs, controlsMin = 24, 10

// losesOnly reports whether all messages of a size on one socket are lost, while small messages on the control socket
// pass. Otherwise the cause of a lost message was a congested link or a busy peer.
func losesOnly(suspect net.Conn, size int, control net.Conn, tries []time.Duration) bool {
	suspectNonce, controlNonce := rand.Uint64()&^answerBit, rand.Uint64()&^answerBit
	for range comparedPairs {
		_, _ = suspect.Write(question(suspectNonce, size)) // a message that cannot be sent counts as lost
		if _, err := control.Write(question(controlNonce, 0)); err != nil {
			_, _ = control.Write(question(controlNonce, 0)) // the error was the ICMP response to the previous message
		}
	}
	until := time.Now().Add(tries[len(tries)-1])
	var mu sync.Mutex
	counts := map[uint64]int{}
	count := func(c net.Conn) {
		for nonce, ok := nextAnswer(c, until); ok; nonce, ok = nextAnswer(c, until) {
			mu.Lock()
			counts[nonce]++
			mu.Unlock()
		}
	}
	var both sync.WaitGroup
	both.Go(func() { count(suspect) })
	count(control)
	both.Wait()
	return counts[suspectNonce] == 0 && counts[controlNonce] >= controlsMin
}

// nextAnswer returns the nonce of the next response. ok is false after the deadline.
func nextAnswer(c net.Conn, deadline time.Time) (nonce uint64, ok bool) {
	if c.SetReadDeadline(deadline) != nil {
		return 0, false
	}
	b := make([]byte, headerBytes)
	for {
		n, err := c.Read(b)
		if err != nil && !refused(err) && !tooBig(err) {
			return 0, false
		}
		if nonce, isAnswer, ok := parse(b[:n]); ok && isAnswer {
			return nonce, true
		}
	}
}

// leastMTU is assumed to pass if the smallest message passes.
const leastMTU = headerBytes + packetOverhead

// largest returns the size of the largest packet that passes. If mtu does not pass, it searches by bisection.
func largest(ctx context.Context, c net.Conn, mtu int, tries []time.Duration, roundTrip time.Duration) (int, error) {
	whole, err := passes(ctx, c, mtu-packetOverhead, tries)
	if whole || err != nil || !losesOnly(c, mtu-packetOverhead, c, tries) {
		return mtu, err
	}
	timeouts := []time.Duration{searchTimeouts[0], searchTimeouts[1] + roundTrip}
	low, high := leastMTU, mtu // low passes, high does not
	for high-low > 1 {
		middle := (low + high) / 2
		ok, err := passes(ctx, c, middle-packetOverhead, timeouts)
		if err != nil {
			return low, err
		}
		if ok {
			low = middle
		} else {
			high = middle
		}
	}
	return low, nil
}

// dial opens a socket to the peer that never fragments its packets. With noChecksum the packets carry no UDP
// checksum, so no device on the path can corrupt it.
func dial(ctx context.Context, namespace string, peer netip.AddrPort, noChecksum bool) (c net.Conn, err error) {
	d := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error { return set(raw, noChecksum) }}
	err = netns.Do(namespace, func() (err error) {
		c, err = d.DialContext(ctx, "udp4", peer.String())
		return err
	})
	return c, err
}

func set(raw syscall.RawConn, noChecksum bool) (err error) {
	outer := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
		if noChecksum {
			err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_NO_CHECK, 1))
		}
	})
	return errors.Join(outer, err)
}

// passes sends a message of the given size until it is answered or all timeouts in timeout are over.
func passes(ctx context.Context, c net.Conn, size int, timeout []time.Duration) (bool, error) {
	nonce := rand.Uint64() &^ answerBit
	for _, wait := range timeout {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		if _, err := c.Write(question(nonce, size)); err != nil {
			if tooBig(err) {
				return false, nil
			}
			if !refused(err) {
				return false, err
			}
		}
		if answered(c, nonce, time.Now().Add(wait)) {
			return true, nil
		}
	}
	return false, nil
}

// tooBig reports whether this node itself cannot send packets of the size.
func tooBig(err error) bool { return errors.Is(err, unix.EMSGSIZE) }

// refused reports whether the packet was rejected: by the peer, which does not listen yet, by a device on the path, or
// by this host's own packet filter (EPERM).
func refused(err error) bool {
	for _, is := range []error{unix.ECONNREFUSED, unix.EHOSTUNREACH, unix.ENETUNREACH, unix.EPERM} {
		if errors.Is(err, is) {
			return true
		}
	}
	return false
}

// answered waits for the answer with the nonce. It returns false after until.
func answered(c net.Conn, nonce uint64, until time.Time) bool {
	c.SetReadDeadline(until)
	b := make([]byte, headerBytes)
	for {
		n, err := c.Read(b)
		if got, isAnswer, ok := parse(b[:n]); err == nil && ok && isAnswer && got == nonce {
			return true
		}
		if errors.Is(err, os.ErrDeadlineExceeded) || err != nil && !refused(err) {
			return false
		}
		if err != nil { // an ICMP error came at once: wait as long as for a lost packet, the peer may listen by then
			time.Sleep(time.Until(until))
			return false
		}
	}
}
