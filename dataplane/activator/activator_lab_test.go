//go:build lab

package activator

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/sockdiag"
	"shoal/overlay/netns"
)

// pair returns two namespaces on one link: the task has the addresses that end in 2.
func pair(t *testing.T) (client, task string) {
	client, task = filepath.Join(t.TempDir(), "client"), filepath.Join(t.TempDir(), "task")
	for _, path := range []string{client, task} {
		must(t, netns.Create(path))
		t.Cleanup(func() { must(t, netns.Delete(path)) })
	}
	up := func(end string) string {
		return "ip addr add 192.0.2." + end + "/24 dev eth0 && ip addr add 2001:db8::" + end + "/64 dev eth0 nodad" +
			" && ip link set eth0 up && ip link set lo up"
	}
	for _, step := range [][2]string{{client, "ip link add eth0 type veth peer name eth0 netns " + task + " && " +
		up("1")}, {task, up("2")}} {
		if out, err := exec.Command("nsenter", "--net="+step[0], "sh", "-c", step[1]).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	return client, task
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestLabAClientWaitsAndIsAnswered(t *testing.T) {
	for _, addr := range []string{"192.0.2.2:80", "[2001:db8::2]:80"} {
		client, task := pair(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		dial := func(from, to string) error {
			conn, err := netns.Dial(ctx, from, "tcp", to)
			if err == nil {
				t.Cleanup(func() { conn.Close() })
			}
			return err
		}
		must(t, Hold(ctx, task, time.Time{}))
		must(t, Hold(ctx, task, time.Time{}))
		listener, err := Listen(task, func() netpolicy.Task { return netpolicy.Task{} })
		must(t, err)
		defer listener.Close()
		connected := make(chan error, 1)
		go func() { connected <- dial(client, addr) }()
		must(t, listener.Wait(ctx))
		l, err := netns.Listen(ctx, task, "tcp", "[::]:80")
		must(t, err)
		defer l.Close()
		must(t, dial(task, addr)) // as the agent does, to see whether the task is ready
		must(t, Release(ctx, task, func() {}))
		must(t, Release(ctx, task, func() {}))
		must(t, <-connected)
		if attempted, err := listener.Attempted(); !attempted || err != nil {
			t.Errorf("%s: no attempt was detected: %v", addr, err)
		}
		callOut(ctx, t, task, client)
		must(t, dial(task, "127.0.0.1:80"))
		if attempted, err := listener.Attempted(); attempted || err != nil {
			t.Errorf("%s: the task's own connections count as attempts: %v", addr, err)
		}
		if n, err := sockdiag.Clients(task); n != 1 || err != nil {
			t.Errorf("%s: %d clients: %v", addr, n, err)
		}
	}
}

// callOut opens a connection from the task to the client's namespace.
func callOut(ctx context.Context, t *testing.T, task, client string) {
	l, err := netns.Listen(ctx, client, "tcp", "0.0.0.0:81")
	must(t, err)
	conn, err := netns.Dial(ctx, task, "tcp", net.JoinHostPort("192.0.2.1", "81"))
	must(t, err)
	t.Cleanup(func() { conn.Close(); l.Close() })
}

// allowPort80 returns a policy that lets the client of pair connect to port 80.
func allowPort80() netpolicy.Task {
	return netpolicy.Task{Inbound: []netpolicy.Filter{{
		Addrs: []netip.Prefix{netip.MustParsePrefix("192.0.2.2/24"), netip.MustParsePrefix("2001:db8::2/64")},
		Rules: []netpolicy.Rule{{Kind: netpolicy.Listed, Ports: netpolicy.Ports{Protocol: lb.TCP, First: 80, Last: 80},
			Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}}},
	}}}
}

// sendSYN returns once the SYN has arrived, because the task responds with a reset.
func sendSYN(t *testing.T, client, host, port string) {
	t.Helper()
	_, err := netns.Dial(t.Context(), client, "tcp", net.JoinHostPort(host, port))
	if !errors.Is(err, unix.ECONNREFUSED) {
		t.Fatalf("connect to %s port %s: %v", host, port, err)
	}
}

func TestLabDeniedClientIsNoUse(t *testing.T) {
	client, task := pair(t)
	policy := allowPort80()
	listener, err := Listen(task, func() netpolicy.Task { return policy })
	must(t, err)
	defer listener.Close()
	for _, host := range []string{"192.0.2.2", "2001:db8::2"} {
		for _, c := range []struct {
			name   string
			change func(*netpolicy.Task)
			ports  []string
			want   bool
		}{
			{"denied port", nil, slices.Repeat([]string{"81"}, 50), false},
			{"allowed after denied", nil, append(slices.Repeat([]string{"81"}, 50), "80"), true},
			{"no attempt", nil, nil, false},
			{"overflow", nil, slices.Repeat([]string{"81"}, 1500), true},
			{"denied client", func(p *netpolicy.Task) { p.Inbound[0].Rules[0].Addrs = nil }, []string{"80"}, false},
			{"watch mode", func(p *netpolicy.Task) { p.Inbound[0].Watch = true }, []string{"81"}, true},
		} {
			policy = allowPort80()
			if c.change != nil {
				c.change(&policy)
			}
			for _, port := range c.ports {
				sendSYN(t, client, host, port)
			}
			if attempted, err := listener.Attempted(); attempted != c.want || err != nil {
				t.Errorf("%s, %s: Attempted() = %t, %v, want %t", host, c.name, attempted, err, c.want)
			}
		}
	}
}

func TestLabDeniedClientDoesNotWake(t *testing.T) {
	client, task := pair(t)
	checked := 0
	listener, err := Listen(task, func() netpolicy.Task { checked++; return allowPort80() })
	must(t, err)
	defer listener.Close()
	for _, port := range []string{"81", "82", "80"} {
		sendSYN(t, client, "192.0.2.2", port)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	checked = 0
	must(t, listener.Wait(ctx))
	if checked != 3 {
		t.Errorf("Wait returned after packet %d, want packet 3", checked)
	}
}

func TestLabHoldExpiresWithoutRelease(t *testing.T) {
	client, task := pair(t)
	must(t, Hold(t.Context(), task, time.Now()))
	sendSYN(t, client, "192.0.2.2", "80")
}

func TestLabReplayNeedsNoRetransmission(t *testing.T) {
	for _, addr := range []string{"192.0.2.2:80", "[2001:db8::2]:80"} {
		client, task := pair(t)
		const once = "add table inet t; add chain inet t c { type filter hook output priority 0; }; " +
			"add rule inet t c tcp flags == syn numgen inc mod 1000 != 0 drop"
		must(t, exec.Command("nsenter", "--net="+client, "nft", once).Run())
		// The timeout starts here, because the clock of an emulated machine jumps while it loads nft.
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		must(t, Hold(ctx, task, time.Now().Add(time.Hour)))
		recorder, err := Record(task)
		must(t, err)
		defer recorder.Close()
		listener, err := Listen(task, func() netpolicy.Task { return netpolicy.Task{} })
		must(t, err)
		defer listener.Close()
		connected := make(chan error, 1)
		go func() {
			conn, err := netns.Dial(ctx, client, "tcp", addr)
			if err == nil {
				err = conn.Close()
			}
			connected <- err
		}()
		must(t, listener.Wait(ctx))
		l, err := netns.Listen(ctx, task, "tcp", "[::]:80")
		must(t, err)
		defer l.Close()
		must(t, Release(ctx, task, func() { must(t, recorder.Replay(ctx, map[string]Peer{"eth0": {client, "eth0"}})) }))
		must(t, <-connected)
	}
}

// A client of a server that speaks first never sends the packet that would repair a forgotten connection.
func TestLabReplayFitsIntoTheBacklog(t *testing.T) {
	const clients, backlog = 100, 16
	client, task := pair(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	must(t, netns.Do(task, func() error {
		return os.WriteFile("/proc/sys/net/core/somaxconn", []byte(strconv.Itoa(backlog)), 0)
	}))
	must(t, Hold(ctx, task, time.Now().Add(time.Hour)))
	recorder, err := Record(task)
	must(t, err)
	defer recorder.Close()
	greeted := make(chan error, clients)
	for range clients {
		go func() {
			conn, err := netns.Dial(ctx, client, "tcp", "192.0.2.2:80")
			if err == nil {
				context.AfterFunc(ctx, func() { conn.Close() })
				_, err = conn.Read(make([]byte, 1))
			}
			greeted <- err
		}()
	}
	for waiting := 0; waiting < clients; time.Sleep(time.Millisecond) {
		sockets, err := sockdiag.Connected(client, unix.IPPROTO_TCP)
		must(t, errors.Join(err, ctx.Err()))
		waiting = len(sockets)
	}
	const noRetransmission = "add table inet t; add chain inet t c { type filter hook output priority 0; }; " +
		"add rule inet t c tcp flags == syn drop"
	must(t, exec.Command("nsenter", "--net="+client, "nft", noRetransmission).Run())
	l, err := netns.Listen(ctx, task, "tcp", "[::]:80")
	must(t, err)
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			time.Sleep(time.Millisecond)
			_, _ = conn.Write([]byte("+")) // the client notices a missing greeting
			conn.Close()
		}
	}()
	must(t, Release(ctx, task, func() { must(t, recorder.Replay(ctx, map[string]Peer{"eth0": {client, "eth0"}})) }))
	for range clients {
		must(t, <-greeted)
	}
}
