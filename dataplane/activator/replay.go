package activator

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"shoal/dataplane/sockdiag"
	"shoal/internal/wait"
	"shoal/overlay/netns"
)

const (
	// recordedBytes is the receive buffer of a Recorder, which fits a few thousand SYNs. Further clients retransmit.
	recordedBytes = 2 << 20
	// virtioHeader is the size of struct virtio_net_hdr, which preserves the state of an offloaded checksum.
	virtioHeader   = 10
	ethernetHeader = 14
	maxFrameBytes  = 2048
	// replayPause is the time between two batches of SYNs. After replayTimeout, most clients have retransmitted.
	replayPause, replayTimeout = 5 * time.Millisecond, 3 * time.Second
)

// Recorder keeps copies of the SYNs that arrive in a namespace. It keeps the namespace alive until it is closed.
type Recorder struct {
	path string
	conn *socket.Conn
}

// Peer is the other end of a task's veth.
type Peer struct{ Namespace, Name string }

// Record returns a Recorder for the namespace at path. The copies stay in the kernel until Replay reads them.
func Record(path string) (*Recorder, error) {
	conn, err := capture(path, unix.SOCK_RAW, firstPackets(ethernetHeader, maxFrameBytes), func(c *socket.Conn) error {
		return errors.Join(c.SetReadBuffer(recordedBytes), c.SetsockoptInt(unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1))
	})
	return &Recorder{path, conn}, err
}

// capture opens a packet socket for the incoming packets of a namespace that pass the filter.
func capture(path string, kind int, filter []bpf.Instruction, configure func(*socket.Conn) error) (
	conn *socket.Conn, err error,
) {
	program, err := bpf.Assemble(filter)
	if err != nil {
		return nil, err
	}
	err = netns.Do(path, func() (err error) {
		// The socket has no protocol at first, so that nothing arrives before the filter is attached.
		if conn, err = socket.Socket(unix.AF_PACKET, kind, 0, "activator", nil); err != nil {
			return err
		}
		const all = unix.ETH_P_ALL << 8 // big-endian
		err = errors.Join(conn.SetBPF(program), configure(conn),
			conn.SetsockoptInt(unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
			conn.Bind(&unix.SockaddrLinklayer{Protocol: all}))
		if err != nil {
			return errors.Join(err, conn.Close())
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("watch connections to namespace %q: %w", path, err)
	}
	return conn, nil
}

// Replay sends the recorded SYNs again, so that their clients need not wait for a retransmission. peers is indexed by
// the names of the task's interfaces. A frame enters through its original interface, so network policy and the return
// path apply as usual. Replay skips closed ports, which the application may open before the client retransmits.
//
// If the SYNs exceed a listener's backlog, its kernel uses SYN cookies and then forgets the connections that do not
// fit. A client that waits for the server's greeting would hang. Replay therefore sends only as many SYNs as fit, and
// returns when it has sent all, or after replayTimeout.
func (r *Recorder) Replay(ctx context.Context, peers map[string]Peer) error {
	frames, err := r.read()
	if err != nil || len(frames) == 0 {
		return err
	}
	var links []net.Interface
	err = netns.Do(r.path, func() (err error) {
		links, err = net.Interfaces()
		return err
	})
	for deadline := time.Now().Add(replayTimeout); err == nil; err = wait.Sleep(ctx, replayPause) {
		room, err := sockdiag.BacklogRoom(r.path)
		if err != nil {
			return err
		}
		waiting := 0
		for _, link := range links {
			peer, known := peers[link.Name]
			if !known {
				continue
			}
			var fitting []frame
			fitting, frames[link.Index] = split(frames[link.Index], room)
			waiting += len(frames[link.Index])
			if len(fitting) > 0 {
				err = errors.Join(err, peer.send(ctx, fitting))
			}
		}
		if err != nil || waiting == 0 || time.Now().After(deadline) {
			return err
		}
	}
	return err
}

// split returns the frames that fit into the backlogs, and those that must wait. It reduces the room accordingly.
func split(frames []frame, room map[uint16]int) (fitting, waiting []frame) {
	for _, f := range frames {
		switch free, listens := room[f.port]; {
		case free > 0:
			room[f.port]--
			fitting = append(fitting, f)
		case listens:
			waiting = append(waiting, f)
		}
	}
	return fitting, waiting
}

// frame is a SYN with its virtio and Ethernet headers, and its destination port.
type frame struct {
	data []byte
	port uint16
}

// read returns the recorded SYNs by interface index, without retransmissions.
func (r *Recorder) read() (map[int][]frame, error) {
	raw, err := r.conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	frames, seen := map[int][]frame{}, map[string]bool{}
	var readErr error
	err = raw.Control(func(fd uintptr) {
		const ip, portsAndSequence = virtioHeader + ethernetHeader, 8
		buffer := make([]byte, virtioHeader+maxFrameBytes)
		for range maxReads {
			n, from, err := unix.Recvfrom(int(fd), buffer, 0) // the socket does not block
			if err != nil {
				readErr = err
				return
			}
			tcp := ip + int(buffer[ip]&0x0f)*4
			if buffer[ip]>>4 == 6 {
				tcp = ip + header6
			}
			key := string(buffer[tcp:][:portsAndSequence])
			if link, ok := from.(*unix.SockaddrLinklayer); ok && n > tcp+flagsOffset && !seen[key] {
				seen[key] = true
				frames[link.Ifindex] = append(frames[link.Ifindex],
					frame{slices.Clone(buffer[:n]), binary.BigEndian.Uint16(buffer[tcp+2:])})
			}
		}
	})
	if errors.Is(readErr, unix.EAGAIN) {
		return frames, err
	}
	return frames, errors.Join(err, readErr)
}

func (p Peer) send(ctx context.Context, frames []frame) error {
	return netns.Do(p.Namespace, func() error {
		link, err := net.InterfaceByName(p.Name)
		if err != nil {
			return fmt.Errorf("find interface %s: %w", p.Name, err)
		}
		conn, err := socket.Socket(unix.AF_PACKET, unix.SOCK_RAW, 0, "activator", nil)
		if err != nil {
			return err
		}
		defer func() { go conn.Close() }() // closing takes tens of milliseconds, and other clients wait
		if err := conn.SetsockoptInt(unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1); err != nil {
			return err
		}
		for _, f := range frames {
			if err := conn.Sendto(ctx, f.data, 0, &unix.SockaddrLinklayer{Ifindex: link.Index}); err != nil {
				return fmt.Errorf("send a SYN on %s: %w", p.Name, err)
			}
		}
		return nil
	})
}

// Close discards the recorded SYNs.
func (r *Recorder) Close() error { return r.conn.Close() }
