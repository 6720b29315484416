package selftest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// Direct says what this node has to do with direct return, where the node of a task answers a client from the address
// of the node that the client has called. Switches, routers and clouds may drop such packets. So a node asks each peer
// for a datagram with its own address as the source, and allows direct return only for those whose datagram arrives.
type Direct struct {
	// Wanted is set if some published port asks for it. Only then does the node test.
	Wanted bool
	// Unable is why this node cannot take part, "" if it can. It then neither tests nor answers.
	Unable string
}

// directMagic begins the question, which is a message as any other, and the datagram. Earlier versions ignore it.
const directMagic = magic + 1

// retestDirect is the time until a path is tested again on which only direct return fails.
const retestDirect = time.Minute

func directMessage(nonce uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, directMagic), nonce)
}

func isDirectMessage(b []byte) bool {
	return len(b) == headerBytes && binary.BigEndian.Uint64(b) == directMagic
}

// checkDirect reports whether a peer can send with this node's address.
func checkDirect(ctx context.Context, namespace string, peer netip.AddrPort) (bool, error) {
	c, err := dial(ctx, namespace, peer, true)
	if err != nil {
		return false, err
	}
	defer c.Close()
	nonce := rand.Uint64()
	arrivals, err := watchFor(nonce)
	if err != nil {
		return false, fmt.Errorf("test direct return: %w", err)
	}
	defer arrivals.Close()
	for _, wait := range tryTimeouts {
		if _, err := c.Write(directMessage(nonce)); err != nil && !refused(err) {
			return false, err
		}
		if err := errors.Join(ctx.Err(), arrivals.SetReadDeadline(time.Now().Add(wait))); err != nil {
			return false, err
		}
		if _, err := arrivals.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err == nil, err
		}
	}
	return false, nil
}

// watchFor returns a packet socket that gets the datagrams with a nonce that reach the host. No other socket would: the
// kernel drops packets from its own address.
func watchFor(nonce uint64) (*socket.Conn, error) {
	const at = packetOverhead + 8
	program, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: at, Size: 4}, bpf.JumpIf{Val: uint32(nonce >> 32), SkipFalse: 3},
		bpf.LoadAbsolute{Off: at + 4, Size: 4}, bpf.JumpIf{Val: uint32(nonce), SkipFalse: 1},
		bpf.RetConstant{Val: 1}, bpf.RetConstant{}})
	if err != nil {
		return nil, err
	}
	// It receives nothing until it is bound to a protocol.
	c, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "packets", nil)
	if err != nil {
		return nil, err
	}
	ip := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP))
	if err := errors.Join(c.SetBPF(program), c.Bind(&unix.SockaddrLinklayer{Protocol: ip})); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// answerDirect sends the question of a peer back to the peer's VTEP, from that same address. It goes to the tunnel's
// port, which firewalls between the nodes let pass.
func (t Targets) answerDirect(from netip.Addr, question []byte) error {
	at := slices.IndexFunc(t.Peers, func(p Peer) bool { return p.Addr == from })
	if at < 0 || t.Direct.Unable != "" || !t.Peers[at].VTEP.Is4() || t.Peers[at].Tunneled {
		return nil
	}
	to := t.Peers[at].VTEP
	const version4, hops = 0x45, 64 // with a header of five words
	packet := slices.Concat([]byte{0: version4, 8: hops, 9: unix.IPPROTO_UDP, 11: 0}, to.AsSlice(), to.AsSlice())
	for _, word := range []uint16{t.Port, t.Port, 8 + headerBytes, 0} { // the kernel completes the IP header
		packet = binary.BigEndian.AppendUint16(packet, word)
	}
	c, err := net.ListenPacket(fmt.Sprint("ip4:", unix.IPPROTO_RAW), "0.0.0.0")
	if err != nil {
		return err
	}
	_, err = c.WriteTo(append(packet, question...), &net.IPAddr{IP: to.AsSlice()})
	return errors.Join(err, c.Close())
}

// directMessages says with which nodes direct return is not used although it is wanted.
func (t Targets) directMessages(ways []PathStatus) []string {
	if t.Direct.Wanted && t.Direct.Unable != "" {
		return []string{"direct return is not in use for this node's clients, because " + t.Direct.Unable}
	}
	var names []string
	for _, w := range ways {
		if t.Direct.Wanted && w.Answers && w.DirectTested && !w.Direct {
			names = append(names, w.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	if more := len(names) - messagesMax; more > 0 {
		names = append(names[:messagesMax], fmt.Sprintf("%d more", more))
	}
	return []string{fmt.Sprintf("direct return is not in use for replies from tasks on %s, because those nodes "+
		"cannot send packets with the source address %s. Allow these packets in the network (in a cloud, disable "+
		"the source address check), and run this version with the ebpf data path on all nodes",
		strings.Join(names, ", "), t.VTEP)}
}
