//go:build linux

package livetrace

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
	"unsafe"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/overlay/netns"
)

// Sighting is a marked packet on one link of one namespace.
type Sighting struct {
	Namespace, Link string
	// Out means that the packet left by the link.
	Out bool
	At  time.Time // as the kernel recorded it
	Packet
}

// timestampDelay is the time that the kernel may need to begin to record when packets arrive. It begins only after the
// first socket asks for it.
const timestampDelay = 20 * time.Millisecond

// Watch calls seen for every packet with the mark in the namespaces until ctx ends. It returns when all sockets are
// open; wait returns when all are closed. Calls of seen do not overlap. Watch skips namespaces that it cannot open,
// and fails only if it can open none.
func Watch(ctx context.Context, namespaces []string, p lb.Protocol, mark uint32, vxlan uint16,
	seen func(Sighting)) (wait func(), err error) {
	program, err := filter(p, mark, vxlan)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var mu sync.Mutex
	var done sync.WaitGroup
	opened := 0
	for _, path := range namespaces {
		s, openErr := open(path, program)
		if openErr != nil {
			err = openErr
			continue
		}
		opened++
		done.Go(func() {
			defer s.Close()
			s.read(ctx, func(b []byte, sighting Sighting) {
				packet, isProbe := parse(b, p, mark, vxlan)
				if !isProbe {
					return
				}
				sighting.Packet = packet
				mu.Lock()
				defer mu.Unlock()
				seen(sighting)
			})
		})
	}
	if opened == 0 && err != nil {
		cancel()
		return nil, err
	}
	select { // until the kernel records times, a packet has the time at which it is read
	case <-time.After(timestampDelay):
	case <-ctx.Done():
	}
	return func() { done.Wait(); cancel() }, nil
}

// tap receives every packet of a namespace that its filter accepts.
type tap struct {
	*socket.Conn
	path  string
	links map[int]string
}

func open(path string, program []bpf.RawInstruction) (*tap, error) {
	s := &tap{path: path, links: map[int]string{}}
	err := netns.Do(path, func() error {
		links, err := net.Interfaces()
		for _, l := range links {
			s.links[l.Index] = l.Name
		}
		if err != nil {
			return err
		}
		// The socket has no protocol at first, so that nothing arrives before the filter is attached.
		if s.Conn, err = socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "packets", nil); err != nil {
			return err
		}
		err = errors.Join(s.SetBPF(program), s.SetsockoptInt(unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1),
			s.Bind(&unix.SockaddrLinklayer{Protocol: bigEndian(unix.ETH_P_ALL)}))
		if err != nil {
			return errors.Join(err, s.Close())
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("capture packets in namespace %q: %w", path, err)
	}
	return s, nil
}

func bigEndian(v uint16) uint16 { return v<<8 | v>>8 }

// snapLen is the number of bytes that are read of a packet. It covers all headers, also those inside a tunnel.
const snapLen = 256

// read calls seen for every packet until ctx ends.
func (s *tap) read(ctx context.Context, seen func([]byte, Sighting)) {
	// Recvmsg ignores the cancellation of a context that has a deadline, so it is given a context without a deadline.
	reading, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	b, oob := make([]byte, snapLen), make([]byte, 128)
	for {
		n, oobn, _, from, err := s.Recvmsg(reading, b, oob, 0)
		if err != nil {
			return // ctx has ended, or the namespace is gone
		}
		at := Sighting{Namespace: s.path, At: timestamp(oob[:oobn])}
		if link, ok := from.(*unix.SockaddrLinklayer); ok {
			at.Link, at.Out = s.links[link.Ifindex], link.Pkttype == unix.PACKET_OUTGOING
		}
		seen(b[:n], at)
	}
}

// timestamp returns the time at which the kernel received the packet.
func timestamp(oob []byte) time.Time {
	messages, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return time.Now()
	}
	for _, m := range messages {
		if m.Header.Type == unix.SO_TIMESTAMPNS && len(m.Data) >= int(unsafe.Sizeof(unix.Timespec{})) {
			return time.Unix((*unix.Timespec)(unsafe.Pointer(&m.Data[0])).Unix())
		}
	}
	return time.Now()
}
