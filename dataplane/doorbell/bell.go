package doorbell

import (
	"context"
	"errors"
	"fmt"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Bell notices TCP connections that come to a namespace from outside. It keeps the namespace alive until it is closed.
type Bell struct{ conn *socket.Conn }

// Offsets in the headers of IP, and the length of that of IPv6.
const (
	protocol4, protocol6 = 9, 6
	header6              = 40
)

// firstPackets accepts one byte of the first packet of a TCP connection, unless that comes by loopback.
var firstPackets = []bpf.Instruction{
	/* 0 */ bpf.LoadExtension{Num: bpf.ExtLinkLayerType},
	/* 1 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ARPHRD_LOOPBACK, SkipTrue: 13},
	/* 2 */ bpf.LoadExtension{Num: bpf.ExtProto},
	/* 3 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IP, SkipFalse: 3},
	/* 4 */ bpf.LoadMemShift{Off: 0},
	/* 5 */ bpf.LoadAbsolute{Off: protocol4, Size: 1},
	/* 6 */ bpf.Jump{Skip: 3},
	/* 7 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipFalse: 7},
	/* 8 */ bpf.LoadConstant{Dst: bpf.RegX, Val: header6},
	/* 9 */ bpf.LoadAbsolute{Off: protocol6, Size: 1},
	/* 10 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.IPPROTO_TCP, SkipFalse: 4},
	/* 11 */ bpf.LoadIndirect{Off: flagsOffset, Size: 1},
	/* 12 */ bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: syn | ack},
	/* 13 */ bpf.JumpIf{Cond: bpf.JumpEqual, Val: syn, SkipFalse: 1},
	/* 14 */ bpf.RetConstant{Val: 1},
	/* 15 */ bpf.RetConstant{Val: 0},
}

// Listen returns a Bell for the namespace at path. It costs each packet that arrives there a filter of a few
// instructions, and queues only the few packets that the smallest buffer takes.
func Listen(path string) (*Bell, error) {
	program, err := bpf.Assemble(firstPackets)
	if err != nil {
		return nil, err
	}
	b := &Bell{}
	err = netns.Do(path, func() (err error) {
		// The socket has no protocol at first, so that nothing arrives before the filter is attached.
		if b.conn, err = socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "doorbell", nil); err != nil {
			return err
		}
		const all = unix.ETH_P_ALL << 8 // big-endian
		err = errors.Join(b.conn.SetBPF(program), b.conn.SetsockoptInt(unix.SOL_SOCKET, unix.SO_RCVBUF, 0),
			b.conn.SetsockoptInt(unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1),
			b.conn.Bind(&unix.SockaddrLinklayer{Protocol: all}))
		if err != nil {
			return errors.Join(err, b.conn.Close())
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("watch connections to namespace %q: %w", path, err)
	}
	return b, nil
}

// Wait returns nil once a connection has come, or ctx's error.
func (b *Bell) Wait(ctx context.Context) error {
	_, _, err := b.conn.Recvfrom(ctx, make([]byte, 1), 0)
	return err
}

// Rang reports whether a connection has come since Listen or the last call. It does not wait.
func (b *Bell) Rang() (bool, error) {
	// These statistics also count what the full buffer has dropped, and reading them resets them.
	stats, err := b.conn.GetsockoptTpacketStats(unix.SOL_PACKET, unix.PACKET_STATISTICS)
	if err != nil {
		return false, fmt.Errorf("count connections: %w", err)
	}
	return stats.Packets > 0, nil
}

// Close ends the watch.
func (b *Bell) Close() error { return b.conn.Close() }
