package gossip

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"shoal/internal/roundtrip"
	"shoal/internal/wait"
)

const (
	// packetBytesMax is the largest packet that the node reads. memberlist sends much smaller ones.
	packetBytesMax = 64 << 10
	// packetsQueued bounds the packets that wait for memberlist. Further ones are dropped, as a full socket buffer
	// would do.
	packetsQueued = 2048
	// handshakesMax bounds the incoming streams in their TLS handshake, streamsMax the streams that are served at the
	// same time.
	handshakesMax = 1024
	streamsMax    = 2 * idleMax
)

// transport carries memberlist's packets over UDP. On the same port it carries memberlist's and this package's
// streams over TLS. It implements memberlist.NodeAwareTransport.
type transport struct {
	cfg       *Config
	admission *admission
	addr      netip.AddrPort
	packets   net.PacketConn
	streams   net.Listener
	server    *tls.Config

	roundTrips roundtrip.Table // by gossip address
	delays     delays
	keyring    *memberlist.Keyring
	activity   activity
	memberlist atomic.Pointer[memberlist.Memberlist] // nil until Serf has started

	packetCh chan *memberlist.Packet
	streamCh chan net.Conn
	// contacted is signaled for each packet and stream for memberlist.
	contacted chan struct{}
	// serve handles one ProtocolPull connection and closes it.
	serve func(*tls.Conn)

	ctx        context.Context
	cancel     context.CancelFunc
	handshakes chan struct{}
	slots      chan struct{}
	wg         sync.WaitGroup
	once       sync.Once
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func newTransport(cfg *Config, door *admission, keys *memberlist.Keyring, serve func(*tls.Conn)) (*transport, error) {
	t := &transport{
		cfg: cfg, admission: door, server: serverTLS(cfg.ServerTLS, cfg.protocols()), serve: serve,
		keyring:    keys,
		activity:   activity{wake: make(chan struct{}, 1)},
		packetCh:   make(chan *memberlist.Packet, packetsQueued),
		streamCh:   make(chan net.Conn),
		contacted:  make(chan struct{}, 1),
		handshakes: make(chan struct{}, handshakesMax),
		slots:      make(chan struct{}, streamsMax),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	if err := t.listen(); err != nil {
		t.cancel()
		return nil, err
	}
	t.wg.Add(2)
	go t.readPackets()
	go t.acceptStreams()
	return t, nil
}

// bindTries bounds the search for a port that is free for both TCP and UDP.
const bindTries = 10

func (t *transport) listen() error {
	var err error
	for range bindTries {
		if err = t.listenOnce(); err == nil || t.cfg.Bind.Port() != 0 {
			return err
		}
	}
	return err
}

func (t *transport) listenOnce() error {
	streams, err := t.cfg.Sockets.Listen("tcp", t.cfg.Bind.String())
	if err != nil {
		return fmt.Errorf("listen for gossip streams at %s: %w", t.cfg.Bind, err)
	}
	bound, err := netip.ParseAddrPort(streams.Addr().String())
	if err != nil {
		return errors.Join(fmt.Errorf("parse gossip listener's address %s: %w", streams.Addr(), err), streams.Close())
	}
	local := netip.AddrPortFrom(t.cfg.Bind.Addr(), bound.Port())
	t.addr = netip.AddrPortFrom(t.cfg.Advertise, bound.Port())
	t.packets, err = t.cfg.Sockets.ListenPacket(local)
	if err != nil {
		return errors.Join(fmt.Errorf("listen for gossip packets at %s: %w", local, err), streams.Close())
	}
	t.streams = streams
	return nil
}

// FinalAdvertiseAddr returns the address at which other nodes reach the transport.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP(t.addr.Addr().Unmap().AsSlice()), int(t.addr.Port()), nil
}

// WriteTo sends one packet; it may be lost.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("send gossip packet: %w", err)
	}
	t.notePacket(b)
	_, err = t.packets.WriteTo(b, net.UDPAddrFromAddrPort(to))
	return time.Now(), err
}

// WriteToAddress is WriteTo, but drops packets to removed nodes, so that memberlist declares them dead. A node that
// is only not known here yet still gets its packets.
func (t *transport) WriteToAddress(b []byte, addr memberlist.Address) (time.Time, error) {
	if t.admission.isRemoved(addr.Name) {
		t.notePacket(b)
		return time.Now(), nil
	}
	return t.WriteTo(b, addr.Addr)
}

// DialTimeout opens a memberlist stream.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a memberlist stream to the node of the given name.
func (t *transport) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	return t.dial(ctx, ProtocolGossip, addr.Name, addr.Addr)
}

// dial opens a stream of the given protocol. Unless node is empty, it verifies that the other side is that node.
func (t *transport) dial(ctx context.Context, protocol, node, addr string) (net.Conn, error) {
	raw, err := t.connect(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("dial gossip peer %s: %w", addr, err)
	}
	conn := tls.Client(raw, clientTLS(t.cfg.ClientTLS, protocol, addr))
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("TLS handshake with gossip peer %s: %w", addr, err), raw.Close())
	}
	if err := t.checkPeer(conn.ConnectionState(), protocol, node); err != nil {
		return nil, errors.Join(fmt.Errorf("verify gossip peer %s: %w", addr, err), conn.Close())
	}
	return conn, nil
}

// knock opens a TCP connection and closes it.
func (t *transport) knock(ctx context.Context, addr string) error {
	conn, err := t.connect(ctx, addr)
	if err == nil {
		err = conn.Close()
	}
	if err != nil {
		return fmt.Errorf("connect to gossip member %s: %w", addr, err)
	}
	return nil
}

// PacketCh delivers packets to memberlist.
func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packetCh }

// StreamCh delivers streams to memberlist.
func (t *transport) StreamCh() <-chan net.Conn { return t.streamCh }

// Shutdown closes the sockets and all streams and waits for their goroutines. It may be called again.
func (t *transport) Shutdown() error {
	var err error
	t.once.Do(func() {
		t.cancel()
		err = errors.Join(t.streams.Close(), t.packets.Close())
		t.wg.Wait()
	})
	return err
}

// errorPause prevents a busy loop while a socket fails immediately.
const errorPause = 20 * time.Millisecond

func (t *transport) pause(err error, what string) {
	if t.ctx.Err() != nil {
		return
	}
	t.cfg.Logger.Warn(what, "error", err)
	select {
	case <-t.ctx.Done():
	case <-time.After(errorPause):
	}
}

func (t *transport) acceptStreams() {
	defer t.wg.Done()
	for t.ctx.Err() == nil {
		conn, err := t.streams.Accept()
		if err != nil {
			t.pause(err, "failed to accept a gossip stream")
			continue
		}
		select {
		case t.handshakes <- struct{}{}:
			t.wg.Add(1)
			go t.handshake(conn)
		default:
			_ = conn.Close() // the dialer sees the closed stream and tries again later
		}
	}
}

// Admitter is implemented by connections whose listener limits the connections of each node. Admit returns an error
// if the node has too many.
type Admitter interface{ Admit(nodeID string) error }

// handshake performs the server's TLS handshake and passes the stream on.
func (t *transport) handshake(raw net.Conn) {
	defer t.wg.Done()
	ctx, cancel := context.WithTimeout(t.ctx, t.streamTimeout())
	defer cancel()
	conn := tls.Server(raw, t.server)
	err := conn.HandshakeContext(ctx)
	<-t.handshakes
	if err != nil { // log at debug level: anybody can cause thousands of these
		t.cfg.Logger.Debug("rejected a gossip stream", "from", raw.RemoteAddr().String(), "error", err)
		_ = raw.Close()
		return
	}
	if err := t.admit(raw, conn.ConnectionState()); err != nil {
		t.cfg.Logger.Info("rejected a gossip stream", "from", raw.RemoteAddr().String(), "error", err)
		_ = conn.Close()
		return
	}
	select {
	case t.slots <- struct{}{}:
		defer func() { <-t.slots }()
		t.dispatch(ctx, conn)
	default:
		_ = conn.Close() // the dialer sees the closed stream and tries again later
	}
}

// admit refuses streams of unknown peers, and of nodes that have too many connections.
func (t *transport) admit(raw net.Conn, state tls.ConnectionState) error {
	if err := t.checkClient(state); err != nil {
		return err
	}
	if a, ok := raw.(Admitter); ok {
		return a.Admit(peerOf(state))
	}
	return nil
}

// dispatch passes a stream to the handler of its protocol.
func (t *transport) dispatch(ctx context.Context, conn *tls.Conn) {
	state := conn.ConnectionState()
	if state.NegotiatedProtocol == ProtocolPull {
		stop := context.AfterFunc(t.ctx, func() { _ = conn.Close() })
		defer stop()
		t.serve(conn)
		return
	}
	if take := t.cfg.Handlers[state.NegotiatedProtocol]; take != nil {
		take(conn)
		return
	}
	wait.Wake(t.contacted)
	select {
	case t.streamCh <- conn:
	case <-ctx.Done():
		_ = conn.Close()
	}
}

// serverTLS adds our protocols to the configuration, and to those that GetConfigForClient returns.
func serverTLS(base *tls.Config, protocols []string) *tls.Config {
	c := base.Clone()
	c.NextProtos = protocols
	c.MinVersion = tls.VersionTLS13
	if perClient := base.GetConfigForClient; perClient != nil {
		c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			made, err := perClient(hello)
			if err != nil || made == nil {
				return made, err
			}
			made = made.Clone()
			made.NextProtos = protocols
			return made, nil
		}
	}
	return c
}

func clientTLS(base *tls.Config, protocol, addr string) *tls.Config {
	c := base.Clone()
	c.NextProtos = []string{protocol}
	c.MinVersion = tls.VersionTLS13
	if c.ServerName == "" && !c.InsecureSkipVerify {
		if host, _, err := net.SplitHostPort(addr); err == nil {
			c.ServerName = host
		}
	}
	return c
}

// checkClient refuses streams of unknown peers. For ProtocolPull and the protocols of Config.Handlers it checks only
// the certificate: their handlers check admission with each request, so that they can answer with the reason.
func (t *transport) checkClient(state tls.ConnectionState) error {
	protocol := state.NegotiatedProtocol
	if protocol == "" {
		return errors.New("the peer did not negotiate an ALPN protocol")
	}
	if protocol != ProtocolGossip {
		return checkCertificate(state, protocol, "")
	}
	return t.checkPeer(state, protocol, "")
}

// checkPeer checks the certificate, and refuses nodes that are not admitted.
func (t *transport) checkPeer(state tls.ConnectionState, protocol, node string) error {
	if err := checkCertificate(state, protocol, node); err != nil {
		return err
	}
	return t.admission.refusal(peerOf(state))
}

// peerOf returns the node id in the other side's certificate.
func peerOf(state tls.ConnectionState) string { return state.PeerCertificates[0].Subject.CommonName }

func checkCertificate(state tls.ConnectionState, protocol, node string) error {
	if state.NegotiatedProtocol != protocol {
		return fmt.Errorf("the peer does not support protocol %s", protocol)
	}
	var cert *x509.Certificate
	if len(state.PeerCertificates) > 0 {
		cert = state.PeerCertificates[0]
	}
	switch {
	case cert == nil:
		return errors.New("the peer presented no certificate")
	case node != "" && cert.Subject.CommonName != node:
		return fmt.Errorf("the peer is node %s, expected node %s", cert.Subject.CommonName, node)
	}
	return nil
}

// Sockets opens the sockets with which nodes connect to each other. Networks and addresses are those of package net.
type Sockets interface {
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
	Listen(network, addr string) (net.Listener, error)
	// ListenPacket opens a UDP socket.
	ListenPacket(at netip.AddrPort) (net.PacketConn, error)
}

// SystemSockets implements Sockets with the system's network.
type SystemSockets struct{}

// Dial implements Sockets.
func (SystemSockets) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// Listen implements Sockets.
func (SystemSockets) Listen(network, addr string) (net.Listener, error) {
	return net.Listen(network, addr)
}

// receiveBytes is the requested size of the socket buffer. It holds a burst of gossip from a large cluster while the
// process is paused.
const receiveBytes = 2 << 20

// ListenPacket implements Sockets.
func (SystemSockets) ListenPacket(at netip.AddrPort) (net.PacketConn, error) {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return nil, err
	}
	// Ignore errors: the kernel limits the size anyway, and the protocol tolerates lost packets.
	_ = c.SetReadBuffer(receiveBytes)
	return withRawCalls(c, at.Addr()), nil
}
