package portforward

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// socketPair returns both ends of a TCP connection.
func socketPair(t *testing.T) (a, b *net.TCPConn) {
	l := must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer l.Close()
	a, b = must(net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))), must(l.AcceptTCP())
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

// fixture is a session with a container that listens only on port 80.
type fixture struct {
	*Session
	t             *testing.T
	accepted      chan *net.TCPConn
	stopContainer context.CancelFunc
}

func newFixture(t *testing.T) *fixture {
	running, stop := context.WithCancel(t.Context())
	f := &fixture{t: t, accepted: make(chan *net.TCPConn, 1), stopContainer: stop}
	client, node := socketPair(t)
	go Serve(running, node, func(_ context.Context, port uint16) (*net.TCPConn, error) {
		if port != 80 {
			return nil, errors.New("nothing listens")
		}
		own, application := socketPair(t)
		f.accepted <- application
		return own, nil
	})
	f.Session = must(NewSession(t.Context(), client))
	return f
}

// connect returns the sockets of a client and of the application.
func (f *fixture) connect() (client, application *net.TCPConn) {
	client, local := socketPair(f.t)
	return client, f.relay(client, local)
}

func (f *fixture) relay(client, local *net.TCPConn) (application *net.TCPConn) {
	relay := must(f.Connect(f.t.Context(), local, 80))
	go func() { _ = relay() }()
	application, deadline := <-f.accepted, time.Now().Add(time.Minute)
	check(f.t, errors.Join(client.SetDeadline(deadline), application.SetDeadline(deadline)))
	return application
}

// transfer sends data and a half-close, and checks that both arrive.
func transfer(t *testing.T, from, to *net.TCPConn, data []byte) {
	sent := make(chan error, 1)
	go func() {
		_, err := from.Write(data)
		sent <- errors.Join(err, from.CloseWrite())
	}()
	got, err := io.ReadAll(to)
	if err := errors.Join(err, <-sent); err != nil || !bytes.Equal(got, data) {
		t.Errorf("received %d of %d bytes: %v", len(got), len(data), err)
	}
}

func wantReset(t *testing.T, conn *net.TCPConn) {
	t.Helper()
	if _, err := io.ReadAll(conn); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the connection ended with %v instead of a reset", err)
	}
}

func TestHalfCloseInBothOrders(t *testing.T) {
	f, data := newFixture(t), bytes.Repeat([]byte("0123456"), downloadWindow/5)
	client, application := f.connect()
	transfer(t, client, application, data)
	transfer(t, application, client, data)
	client, application = f.connect()
	transfer(t, application, client, data)
	transfer(t, client, application, data)
}

func TestResetsReachThePeer(t *testing.T) {
	f := newFixture(t)
	client, application := f.connect()
	Reset(client)
	wantReset(t, application)
	client, application = f.connect()
	Reset(application)
	wantReset(t, client)
	client, application = f.connect()
	check(t, f.Close())
	wantReset(t, client)
	wantReset(t, application)
}

func TestStalledConnectionsDoNotBlockOthers(t *testing.T) {
	f, data := newFixture(t), make([]byte, frameSize)
	const stalled = 5 // together they exceed the default window of a session
	var wg sync.WaitGroup
	for range stalled {
		client, application := f.connect()
		for _, conn := range []*net.TCPConn{client, application} {
			check(t, conn.SetReadBuffer(frameSize)) // the kernel would otherwise keep growing the buffer
			wg.Go(func() {
				var err error
				for err == nil {
					_ = conn.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
					_, err = conn.Write(data)
				}
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}
	for i := range ConnectionsMax - stalled {
		client, application := f.connect()
		defer func() {
			transfer(t, client, application, bytes.Repeat([]byte{byte(i)}, 10_000))
			transfer(t, application, client, bytes.Repeat([]byte{^byte(i)}, 10_000))
		}()
	}
}

func TestFailedConnectKeepsTheClientsData(t *testing.T) {
	f := newFixture(t)
	client, local := socketPair(t)
	must(client.Write([]byte("hello")))
	check(t, client.CloseWrite())
	for port, want := range map[uint16]string{81: "nothing listens", 0: "invalid port"} {
		_, err := f.Connect(t.Context(), local, port)
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("port %d: got %v, want %q", port, err, want)
		}
	}
	closed := newFixture(t)
	check(t, closed.Close())
	if _, err := closed.Connect(t.Context(), local, 80); !errors.Is(err, ErrSessionLost) {
		t.Errorf("a closed session returned %v", err)
	}
	if got := string(must(io.ReadAll(f.relay(client, local)))); got != "hello" {
		t.Errorf("the application received %q", got)
	}
}

func TestContainerStopEndsTheSession(t *testing.T) {
	f := newFixture(t)
	client, application := f.connect()
	idle, _ := f.connect()
	f.stopContainer()
	transfer(t, application, client, []byte("shutting down"))
	wantReset(t, idle)
	_, local := socketPair(t)
	if _, err := f.Connect(t.Context(), local, 80); !errors.Is(err, ErrSessionLost) {
		t.Errorf("a new connection returned %v", err)
	}
}
