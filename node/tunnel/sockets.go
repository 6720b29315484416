package tunnel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"

	"shoal/control/api"
	"shoal/overlay/nodetunnel"
)

const (
	// probeCode is the ICMP code of probes. Unprivileged processes can send only code 0, so they cannot forge a probe.
	probeCode = 1
	// sendTimeout limits the wait for room in a socket's buffer.
	sendTimeout = 100 * time.Millisecond
	// headerRoom is the size of the largest IPv4 header and an ICMP header.
	headerRoom = 60 + 8
)

// sockets sends and receives probes at the node's two addresses.
type sockets struct {
	settings    api.TunnelSettings
	node, probe *net.IPConn
}

// listen delivers probes to a channel until the sockets are closed. It drops probes while the channel is full.
func listen(l nodetunnel.Link, into chan<- arrival) (_ *sockets, err error) {
	s := &sockets{settings: api.TunnelSettings{Subnet: l.Subnet}}
	if s.node, err = net.ListenIP("ip4:1", &net.IPAddr{IP: l.Addr.AsSlice()}); err != nil {
		return nil, fmt.Errorf("open a socket for probes: %w", err)
	}
	if s.probe, err = net.ListenIP("ip4:1", &net.IPAddr{IP: l.Probe.AsSlice()}); err != nil {
		return nil, errors.Join(fmt.Errorf("open a socket for probes: %w", err), s.node.Close())
	}
	go s.receive(s.node, into)
	go s.receive(s.probe, into)
	return s, nil
}

func (s *sockets) close() error { return errors.Join(s.node.Close(), s.probe.Close()) }

// arrival is a received probe.
type arrival struct {
	nodetunnel.Probe
	at time.Time
}

func (s *sockets) receive(conn *net.IPConn, into chan<- arrival) {
	buffer := make([]byte, headerRoom+nodetunnel.MaxPayload)
	for {
		n, from, err := conn.ReadFromIP(buffer)
		if err != nil { // an unconnected raw socket fails only when it is closed
			return
		}
		source, _ := netip.AddrFromSlice(from.IP.To4())
		if probe, ok := s.parse(buffer[:n], source, conn == s.probe); ok {
			select {
			case into <- arrival{probe, time.Now()}:
			default:
			}
		}
	}
}

// parse derives the peer and the kind from the addresses, which WireGuard has authenticated.
func (s *sockets) parse(packet []byte, source netip.Addr, toProbe bool) (nodetunnel.Probe, bool) {
	message, err := icmp.ParseMessage(ipv4.ICMPTypeEcho.Protocol(), packet)
	if err != nil || message.Code != probeCode || !s.settings.Subnet.Contains(source) {
		return nodetunnel.Probe{}, false
	}
	echo, ok := message.Body.(*icmp.Echo)
	if !ok {
		return nodetunnel.Probe{}, false
	}
	p, err := nodetunnel.Decode(echo.Data)
	p.Peer = binary.BigEndian.Uint32(source.AsSlice()) % (1 << (31 - api.TunnelSubnetBits))
	p.Reply = message.Type == ipv4.ICMPTypeEchoReply
	switch fromProbe := source == s.settings.ProbeAddr(p.Peer); {
	case fromProbe && toProbe:
		p.Kind = nodetunnel.Hello
	case fromProbe || toProbe:
		p.Kind = nodetunnel.Check
	default:
		p.Kind = nodetunnel.Measure
	}
	return p, err == nil
}

func (s *sockets) send(p nodetunnel.Probe) error {
	conn, to := s.node, s.settings.ProbeAddr(p.Peer)
	if p.Kind == nodetunnel.Hello {
		conn = s.probe
	}
	if p.Kind == nodetunnel.Measure {
		to = s.settings.NodeAddr(p.Peer)
	}
	message := icmp.Message{Type: ipv4.ICMPTypeEcho, Code: probeCode, Body: &icmp.Echo{Data: p.Encode()}}
	packet, err := message.Marshal(nil)
	if err = errors.Join(err, conn.SetWriteDeadline(time.Now().Add(sendTimeout))); err != nil {
		return err
	}
	_, err = conn.WriteToIP(packet, &net.IPAddr{IP: to.AsSlice()})
	return err
}
