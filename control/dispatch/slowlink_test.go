package dispatch

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
	"shoal/internal/wait"
)

// slowLink is an in-memory listener for virtual time, whose connections delay all data.
type slowLink struct {
	roundTrip, dials atomic.Int64
	accepted         chan net.Conn
	open             context.Context
	close            func()
}

func (l *slowLink) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 2377} }
func (l *slowLink) Close() error   { l.close(); return nil }

func (l *slowLink) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *slowLink) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	l.dials.Add(1)
	if err := wait.Sleep(ctx, time.Duration(l.roundTrip.Load())); err != nil {
		return nil, err
	}
	client, near := net.Pipe()
	server, far := net.Pipe()
	go l.forward(near, far)
	go l.forward(far, near)
	time.AfterFunc(time.Duration(l.roundTrip.Load()/2), func() { l.accepted <- server })
	return client, nil
}

func (l *slowLink) forward(in, out net.Conn) {
	deliveries := make(chan func(), 1024)
	defer close(deliveries)
	go func() {
		defer out.Close()
		for deliver := range deliveries {
			deliver()
		}
	}()
	buf := make([]byte, 4096)
	for n, err := in.Read(buf); err == nil; n, err = in.Read(buf) {
		data, due := slices.Clone(buf[:n]), time.Now().Add(time.Duration(l.roundTrip.Load()/2))
		deliveries <- func() {
			if wait.Sleep(l.open, time.Until(due)) == nil {
				_, _ = out.Write(data) // the receiver may have closed the connection
			}
		}
	}
}

// connectSlowly runs a leader and the client of the node n1 for half a minute.
func connectSlowly(t *testing.T, roundTrip time.Duration) (*fixture, *Client, *slowLink) {
	t.Cleanup(func() { time.Sleep(time.Hour) }) // lets the last timers end
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f, mux, link := newFixture(), rpc.NewMux(nil), &slowLink{accepted: make(chan net.Conn, 1024)}
	link.open, link.close = context.WithCancel(context.Background())
	link.roundTrip.Store(int64(roundTrip))
	f.cfg.Heartbeat, f.cfg.Liveness = time.Second, func(string) Liveness { return Reachable }
	found(f)
	f.lead(t)
	f.Register(mux)
	server := rpc.New(rpc.Config{
		Listener: link, Source: source(root, "m1", swarm.NodeRoleManager), Handler: mux, Heartbeats: f.AcceptHeartbeats,
	})
	client := &Client{
		RPC: rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), link.dial), NodeID: "n1",
		Managers: func() []string { return []string{link.Addr().String()} },
	}
	t.Cleanup(func() { client.RPC.Close(); server.Close() })
	go func() { _ = client.Run(t.Context(), func(api.Assignment) error { return nil }, newFakeAgent()) }()
	time.Sleep(30 * time.Second)
	return f, client, link
}

func TestSessionSurvivesSlowLink(t *testing.T) {
	for _, roundTrip := range []time.Duration{1600 * time.Millisecond, 2500 * time.Millisecond, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f, client, link := connectSlowly(t, roundTrip)
			time.Sleep(15 * time.Second)
			if err := client.Detach(t.Context(), "task"); api.KindOf(err) == api.Unavailable {
				t.Errorf("%s: a request outside the session has failed: %v", roundTrip, err)
			}
			dials := link.dials.Load()
			client.Abandon(link.Addr().String())
			for range 120 {
				time.Sleep(time.Second)
				if got, more := state(f, "n1"), link.dials.Load()-dials; got != swarm.NodeStateReady || more > 0 {
					t.Fatalf("%s: the node is %q after %d more dials", roundTrip, got, more)
				}
			}
		})
	}
}

func TestTimeoutsShrinkAfterSlowLinkRecovers(t *testing.T) {
	for _, abandons := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			_, client, link := connectSlowly(t, 2500*time.Millisecond)
			link.roundTrip.Store(int64(time.Millisecond))
			time.Sleep(10 * time.Second)
			link.roundTrip.Store(int64(time.Hour))
			dials, limit := link.dials.Load(), 200*time.Millisecond
			if abandons {
				client.Abandon(link.Addr().String())
			} else {
				limit += time.Second + heartbeatTimeout
			}
			time.Sleep(limit)
			if link.dials.Load() == dials {
				t.Errorf("the node still waits for a dead leader after %s", limit)
			}
		})
	}
}
