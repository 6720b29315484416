package gossip

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"math/big"
	mathrand "math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"shoal/overlay/endpoint"
)

// At shutdown memberlist does not wait for a running probe, nor Serf for the removal of a member. Both goroutines end
// within a few seconds.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/serf/serf.(*Serf).handlePrune.func1"))
}

// testCA signs certificates as control/ca does: the common name is the node id.
type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

func newTestCA(t testing.TB) *testCA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test-ca"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	must(t, err)
	cert, err := x509.ParseCertificate(der)
	must(t, err)
	ca := &testCA{cert: cert, key: key, pool: x509.NewCertPool()}
	ca.pool.AddCert(cert)
	return ca
}

// issue returns the server's and the client's TLS configuration of a node.
func (ca *testCA) issue(t testing.TB, id string) (server, client *tls.Config) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(
			2), Subject: pkix.Name{CommonName: id}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter:    time.Now().Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, ca.cert, &key.PublicKey, ca.key)
	must(t, err)
	pair := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	server = &tls.Config{
		Certificates: []tls.Certificate{pair},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    ca.pool,
	}
	client = &tls.Config{
		Certificates:       []tls.Certificate{pair},
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: ca.pool})
			return err
		},
	}
	return server, client
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testNetwork lets a test disconnect and disturb the network between its nodes. It identifies a node by its IP address.
type testNetwork struct {
	mu    sync.Mutex
	side  map[netip.Addr]int
	loss  float64
	conns map[*testConn]struct{}
}

func newTestNetwork() *testNetwork {
	return &testNetwork{side: map[netip.Addr]int{}, conns: map[*testConn]struct{}{}}
}

func (n *testNetwork) cut(a, b netip.Addr) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.side[a] != n.side[b]
}

// partition moves the addresses to the given side and closes the streams between the sides.
func (n *testNetwork) partition(side int, addrs ...netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range addrs {
		n.side[a] = side
	}
	for c := range n.conns {
		if n.side[c.from] != n.side[c.to] {
			_ = c.Conn.Close()
			delete(n.conns, c)
		}
	}
}

func (n *testNetwork) setLoss(p float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = p
}

func (n *testNetwork) drops() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return mathrand.Float64() < n.loss
}

type testConn struct {
	net.Conn
	from, to netip.Addr
}

type testPackets struct {
	net.PacketConn
	net  *testNetwork
	from netip.Addr
}

func (p testPackets) WriteTo(b []byte, to net.Addr) (int, error) {
	if p.net.cut(p.from, to.(*net.UDPAddr).AddrPort().Addr().Unmap()) || p.net.drops() {
		return len(b), nil
	}
	return p.PacketConn.WriteTo(b, to)
}

func (n *testNetwork) plug(cfg *Config) { cfg.Sockets = testSockets{net: n, own: cfg.Bind.Addr()} }

// testSockets are the sockets of one node.
type testSockets struct {
	SystemSockets
	net *testNetwork
	own netip.Addr
}

func (s testSockets) ListenPacket(at netip.AddrPort) (net.PacketConn, error) {
	c, err := s.SystemSockets.ListenPacket(at)
	return testPackets{c, s.net, s.own}, err
}

func (s testSockets) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	if s.net.cut(s.own, to.Addr()) {
		return nil, fmt.Errorf("no route to %s", addr)
	}
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: s.own.AsSlice()}}
	c, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	tc := &testConn{c, s.own, to.Addr()}
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if s.net.side[s.own] != s.net.side[to.Addr()] { // the partition began during the connection attempt
		c.Close()
		return nil, fmt.Errorf("no route to %s", addr)
	}
	s.net.conns[tc] = struct{}{}
	return tc, nil
}

var testKeyA, testKeyB = bytes.Repeat([]byte{1}, keyBytes), bytes.Repeat([]byte{2}, keyBytes)

// node is one gossiping node of a test.
type node struct {
	*Gossip
	table *endpoint.Table
	ip    netip.Addr
	cfg   Config
}

type cluster struct {
	t       testing.TB
	ca      *testCA
	network *testNetwork
	nodes   []*node
	// keys holds the public keys of the nodes, as the managers distribute them.
	keys map[string]ed25519.PublicKey
	// old marks the nodes of the previous version, which sign nothing.
	old map[string]bool
}

// keyOf returns a node's private key.
func keyOf(id string) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte(id))
	return ed25519.NewKeyFromSeed(seed[:])
}

func newCluster(t testing.TB, n int) *cluster {
	t.Helper()
	c := &cluster{
		t:       t,
		ca:      newTestCA(t),
		network: newTestNetwork(),
		keys:    map[string]ed25519.PublicKey{},
		old:     map[string]bool{},
	}
	for i := range n {
		c.add(fmt.Sprintf("node%d", i), 1, 0)
	}
	return c
}

// testPace returns DefaultProfile with shorter intervals for rare operations.
func testPace() Profile {
	p := DefaultProfile()
	p.RejoinInterval = 300 * time.Millisecond
	p.SyncInterval = time.Second
	return p
}

var logTests = os.Getenv("GOSSIP_TEST_LOG") != ""

func (c *cluster) config(id string, ip netip.Addr, epoch uint64, port uint16) Config {
	server, client := c.ca.issue(c.t, id)
	cfg := Config{
		NodeID: id, Name: "host-" + id, Bind: netip.AddrPortFrom(ip, port), Keys: [][]byte{testKeyA},
		ServerTLS: server, ClientTLS: client, Table: endpoint.New(id, epoch), Profile: testPace(),
	}
	if logTests {
		cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With(
			"node", id)
	}
	c.network.plug(&cfg)
	return cfg
}

// add starts a node and joins it to the first one.
func (c *cluster) add(id string, epoch uint64, port uint16) *node {
	c.t.Helper()
	ip := netip.AddrFrom4([4]byte{127, 0, 77, byte(len(c.nodes) + 1)})
	return c.start(c.config(id, ip, epoch, port))
}

func (c *cluster) start(cfg Config) *node {
	c.t.Helper()
	if !c.old[cfg.NodeID] {
		key := keyOf(cfg.NodeID)
		cfg.Table.Sign(key)
		c.keys[cfg.NodeID] = key.Public().(ed25519.PublicKey)
	}
	for _, n := range c.nodes {
		n.table.Trust(c.keys)
	}
	cfg.Table.Trust(c.keys)
	g, err := Start(cfg)
	must(c.t, err)
	n := &node{Gossip: g, table: cfg.Table, ip: cfg.Bind.Addr(), cfg: cfg}
	c.t.Cleanup(func() {
		if err := g.Shutdown(); err != nil {
			c.t.Error(err)
		}
	})
	if len(c.nodes) > 0 {
		g.Join([]string{c.nodes[0].Addr().String()})
	}
	c.nodes = append(c.nodes, n)
	return n
}

// write sets a record of a node and publishes it.
func (n *node) write(key, service string) endpoint.Record {
	r := n.table.Set(key, endpoint.Value{
		ServiceName: service, VTEP: n.ip,
		Attachments: []endpoint.Attachment{{NetworkID: "net1", MAC: "02:42:0a:00:00:05", Addrs: []netip.Addr{n.ip}}},
	})
	n.Publish([]endpoint.Record{r})
	return r
}

func (n *node) sees(id string) MemberState {
	for _, m := range n.Members() {
		if m.NodeID == id {
			return m.State
		}
	}
	return ""
}

// eventually waits for a condition and reports how long it took.
func eventually(t testing.TB, within time.Duration, what string, ok func() bool) time.Duration {
	t.Helper()
	begin := time.Now()
	for !ok() {
		if time.Since(begin) > within {
			t.Fatalf("not within %s: %s", within, what)
		}
		time.Sleep(5 * time.Millisecond)
	}
	return time.Since(begin)
}

func agree(nodes []*node) bool {
	want := nodes[0].table.Digest().Sum()
	for _, n := range nodes[1:] {
		if n.table.Digest().Sum() != want {
			return false
		}
	}
	return true
}

func (c *cluster) formed() {
	c.t.Helper()
	eventually(c.t, 15*time.Second, "all members see each other", func() bool {
		for _, n := range c.nodes {
			for _, m := range c.nodes {
				if n.sees(m.cfg.NodeID) != Alive {
					return false
				}
			}
		}
		return true
	})
}

func unusedAddr() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 77, 99}) }

var anyAddr = netip.MustParseAddrPort("0.0.0.0:0")

// noListener are sockets that refuse to listen.
type noListener struct{ SystemSockets }

func (noListener) Listen(string, string) (net.Listener, error) { return nil, os.ErrPermission }
