package gossip

import (
	"crypto/aes"
	"crypto/cipher"
	"net"
	"slices"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/hashicorp/memberlist"

	"shoal/internal/wait"
)

// ingestPacket processes a packet as if memberlist had read it from the transport's channel. See ADR 45.
//
//go:linkname ingestPacket github.com/hashicorp/memberlist.(*Memberlist).ingestPacket
func ingestPacket(m *memberlist.Memberlist, packet []byte, from net.Addr, received time.Time)

// packetReader is a socket that can read packets more cheaply than with ReadFrom.
type packetReader interface {
	// readEach calls receive for each packet, until that returns false or the socket fails. It reuses the buffers.
	readEach(receive func(packet []byte, from net.Addr) (more bool)) error
}

func readEach(socket net.PacketConn, receive func(packet []byte, from net.Addr) (more bool)) error {
	if r, ok := socket.(packetReader); ok {
		return r.readEach(receive)
	}
	for buffer := make([]byte, packetBytesMax); ; {
		n, from, err := socket.ReadFrom(buffer)
		if err != nil || !receive(buffer[:n], from) {
			return err
		}
	}
}

func (t *transport) readPackets() {
	defer t.wg.Done()
	for t.ctx.Err() == nil {
		err := readEach(t.packets, func(packet []byte, from net.Addr) bool {
			if len(packet) > 0 {
				t.receive(packet, from)
			}
			return t.ctx.Err() == nil
		})
		t.pause(err, "failed to read a gossip packet")
	}
}

// receive passes a packet to memberlist. The caller may reuse the packet's buffer.
func (t *transport) receive(packet []byte, from net.Addr) {
	if m, isProbe := t.memberlist.Load(), t.notePacket(packet); m != nil && isProbe {
		ingestPacket(m, packet, from, time.Now()) // the channel would wake another thread for every probe
		return
	}
	wait.Wake(t.contacted)
	select {
	case t.packetCh <- &memberlist.Packet{Buf: slices.Clone(packet), From: from, Timestamp: time.Now()}:
	default: // a full queue drops packets, as a network does
	}
}

// These values are part of memberlist's wire protocol. A packet is a version byte, a nonce, and a message that is
// encrypted with AES-GCM. A message starts with its type, and may follow a checksum.
const (
	nonceStart, nonceEnd = 1, 13

	pingMessage, ackMessage = 0, 2
	checksumMessage         = 12
	checksumBytes           = 5
	// probePacketMax is above the size of a probe with the longest addresses.
	probePacketMax = 320
)

// notePacket reports whether a packet contains only a probe or the response to a probe. Any other packet is activity.
func (t *transport) notePacket(packet []byte) (isProbe bool) {
	isProbe = len(packet) <= probePacketMax &&
		slices.ContainsFunc(t.keyring.GetKeys(), func(key []byte) bool { return decryptsToProbe(packet, key) })
	if !isProbe {
		t.activity.signal()
	}
	return isProbe
}

func decryptsToProbe(packet, key []byte) bool {
	block, err := aes.NewCipher(key)
	if err != nil || len(packet) < nonceEnd {
		return false
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		return false
	}
	message, err := gcm.Open(nil, packet[nonceStart:nonceEnd], packet[nonceEnd:], nil)
	if len(message) > checksumBytes && message[0] == checksumMessage {
		message = message[checksumBytes:]
	}
	return err == nil && len(message) > 0 && (message[0] == pingMessage || message[0] == ackMessage)
}
