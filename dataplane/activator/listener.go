package activator

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
)

// Listener notices TCP connections that come to a namespace from outside. It keeps the namespace alive until it is
// closed.
//
// A packet socket receives packets before nftables does, so the Listener applies the task's network policy itself.
type Listener struct {
	conn   *socket.Conn
	policy func() netpolicy.Task
	// queueBytes is the current size of the socket's receive buffer.
	queueBytes int
}

const (
	// headerBytes includes the longest IP header and the TCP ports.
	headerBytes = 64
	// protectedQueueBytes is the receive buffer of a task with inbound rules. It holds several hundred packets.
	protectedQueueBytes = 256 << 10
	// maxReads limits the packets that one call of Attempted or Replay reads.
	maxReads = 4096
)

// Offsets in the headers of IP, and the length of that of IPv6.
const (
	protocol4, protocol6 = 9, 6
	source4, source6     = 12, 8
	header6              = 40
)

// firstPackets accepts size bytes of each SYN, except on loopback. ip is the offset of the IP header.
func firstPackets(ip, size uint32) []bpf.Instruction {
	return []bpf.Instruction{
		/* 0 */ bpf.LoadExtension{Num: bpf.ExtLinkLayerType},
		/* 1 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ARPHRD_LOOPBACK, SkipTrue: 13},
		/* 2 */ bpf.LoadExtension{Num: bpf.ExtProto},
		/* 3 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IP, SkipFalse: 3},
		/* 4 */ bpf.LoadMemShift{Off: ip},
		/* 5 */ bpf.LoadAbsolute{Off: ip + protocol4, Size: 1},
		/* 6 */ bpf.Jump{Skip: 3},
		/* 7 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipFalse: 7},
		/* 8 */ bpf.LoadConstant{Dst: bpf.RegX, Val: header6},
		/* 9 */ bpf.LoadAbsolute{Off: ip + protocol6, Size: 1},
		/* 10 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_TCP, SkipFalse: 4},
		/* 11 */ bpf.LoadIndirect{Off: ip + flagsOffset, Size: 1},
		/* 12 */ bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: syn | ack},
		/* 13 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: syn, SkipFalse: 1},
		/* 14 */ bpf.RetConstant{Val: size},
		/* 15 */ bpf.RetConstant{Val: 0},
	}
}

// Listen returns a Listener for the namespace at path. It costs each packet that arrives there a filter of a few
// instructions. Without inbound rules, it queues only the few packets that fit into the smallest buffer. policy returns
// the task's current network policy.
func Listen(path string, policy func() netpolicy.Task) (*Listener, error) {
	l := &Listener{policy: policy, queueBytes: -1}
	_, err := capture(path, unix.SOCK_DGRAM, firstPackets(0, headerBytes), func(c *socket.Conn) error {
		l.conn = c
		return l.resizeQueue(policy())
	})
	if err != nil {
		return nil, err
	}
	return l, nil
}

func (l *Listener) resizeQueue(task netpolicy.Task) error {
	size := 0
	if len(task.Inbound) > 0 {
		size = protectedQueueBytes
	}
	if size == l.queueBytes {
		return nil
	}
	l.queueBytes = size
	return l.conn.SetReadBuffer(size)
}

// Wait returns nil once an allowed client has tried to connect, or ctx's error.
func (l *Listener) Wait(ctx context.Context) error {
	packet := make([]byte, headerBytes)
	for {
		n, _, err := l.conn.Recvfrom(ctx, packet, 0)
		if err != nil || allows(l.policy(), packet[:n]) {
			return err
		}
	}
}

// Attempted reports whether an allowed client has tried to connect since Listen or the last call. It does not wait. It
// also returns true if the queue has overflowed, because a dropped packet may have come from an allowed client.
func (l *Listener) Attempted() (bool, error) {
	// These statistics also count what the full buffer has dropped, and reading them resets them.
	stats, err := l.conn.GetsockoptTpacketStats(unix.SOL_PACKET, unix.PACKET_STATISTICS)
	task := l.policy()
	if err = errors.Join(err, l.resizeQueue(task)); err != nil {
		return false, fmt.Errorf("count connections: %w", err)
	}
	if len(task.Inbound) == 0 {
		return stats.Packets > 0, nil
	}
	allowed, err := l.drain(task)
	if err != nil {
		return false, fmt.Errorf("read connection attempts: %w", err)
	}
	return allowed || stats.Drops > 0, nil
}

// drain empties the queue, and reports whether it contained a packet that the policy allows.
func (l *Listener) drain(task netpolicy.Task) (allowed bool, err error) {
	raw, err := l.conn.SyscallConn()
	if err != nil {
		return false, err
	}
	var readErr error
	err = raw.Control(func(fd uintptr) {
		packet := make([]byte, headerBytes)
		for range maxReads {
			var n int
			if n, readErr = unix.Read(int(fd), packet); readErr != nil { // the socket does not block
				return
			}
			allowed = allowed || allows(task, packet[:n])
		}
	})
	if errors.Is(readErr, unix.EAGAIN) {
		return allowed, err
	}
	return allowed, errors.Join(err, readErr)
}

// allows reports whether the task's inbound rules accept a packet that firstPackets has selected.
func allows(task netpolicy.Task, packet []byte) bool {
	if len(packet) == 0 {
		return false
	}
	source, size, tcp := source4, 4, int(packet[0]&0x0f)*4
	if packet[0]>>4 == 6 {
		source, size, tcp = source6, 16, header6
	}
	if len(packet) < max(source+2*size, tcp+4) {
		return false
	}
	client, _ := netip.AddrFromSlice(packet[source:][:size])
	local, _ := netip.AddrFromSlice(packet[source+size:][:size])
	f := task.InboundFilter(client, local)
	return f == nil || f.Watch || f.Match(client, lb.TCP, binary.BigEndian.Uint16(packet[tcp+2:])) != nil
}

// Close ends the watch.
func (l *Listener) Close() error { return l.conn.Close() }
