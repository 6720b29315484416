//go:build lab

package plan_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/nft"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// serve adds two services on the network "app": "bob", which also publishes port 8080, and "nobody", which has no task.
func (f *forgery) serve(t *testing.T) {
	t.Helper()
	var services []*api.Service
	for i, name := range []string{"bob", "nobody"} {
		s := &api.Service{}
		s.ID, s.Spec.Name = name, name
		s.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app"}}
		s.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{
			{NetworkID: "app", Addr: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(2 + i)}), 24)}}
		services = append(services, s)
	}
	services[0].Endpoint.Ports = []swarm.PortConfig{{Protocol: network.TCP, TargetPort: 80, PublishedPort: 8080,
		PublishMode: swarm.PortConfigPublishModeIngress}}
	for _, h := range f.hosts {
		h.in.Services = services
		h.make(t)
	}
}

// silence is how long a server works on its answer: SHOAL_IDLE, or a moment.
func silence(t *testing.T) time.Duration {
	t.Helper()
	text := os.Getenv("SHOAL_IDLE")
	if text == "" {
		return 100 * time.Millisecond
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestLabHalfClosed: a client that has closed its half of a connection gets the answer whenever that comes, through a
// virtual IP and through a published port. SHOAL_IDLE=130s really waits. Otherwise the test looks at how long the
// namespaces on the way remember such a connection.
func TestLabHalfClosed(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(context.Background()))
	f := newForgery(t)
	f.serve(t)
	for _, path := range []string{f.hosts["h1"].path, f.hosts["h2"].path, filepath.Join(f.dir, "h1-netns/net-ingress"),
		f.space("alice"), f.space("bob")} {
		open, half := tcpTimeout(t, path, "established"), tcpTimeout(t, path, "close_wait")
		if half < open {
			t.Errorf("%s forgets a half-closed connection after %d s, an open one after %d s", path, half, open)
		}
	}
	wait := silence(t)
	l, err := netns.Listen(context.Background(), f.space("bob"), "tcp", "[::]:80")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go answerLate(c, wait)
		}
	}()
	results := make(chan error)
	ways := map[string]string{"10.0.1.2:80": f.space("alice"), "192.0.2.1:8080": f.hosts["h2"].path}
	for to, from := range ways {
		go func() { results <- askHalfClosed(from, to, wait) }()
	}
	for range ways {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}

func tcpTimeout(t *testing.T, path, state string) (seconds int) {
	t.Helper()
	err := netns.Do(path, func() error {
		raw, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_" + state)
		if err == nil {
			seconds, err = strconv.Atoi(strings.TrimSpace(string(raw)))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return seconds
}

// answerLate reads until the client closes its half, and repeats what it read after a while. Neither end sends
// keepalives, which would hide what the test looks for.
func answerLate(c net.Conn, wait time.Duration) {
	defer c.Close()
	_ = c.(*net.TCPConn).SetKeepAlive(false)
	question, err := io.ReadAll(c)
	if err != nil {
		return
	}
	time.Sleep(wait)
	_, _ = c.Write(question)
}

func askHalfClosed(from, to string, wait time.Duration) error {
	began := time.Now()
	c, err := netns.Dial(context.Background(), from, "tcp", to)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", to, err)
	}
	defer c.Close()
	_ = c.(*net.TCPConn).SetKeepAlive(false)
	_ = c.SetDeadline(began.Add(wait + 20*time.Second))
	if _, err = io.WriteString(c, "hello"); err == nil {
		err = c.(*net.TCPConn).CloseWrite()
	}
	if err != nil {
		return fmt.Errorf("ask %s: %w", to, err)
	}
	answer, err := io.ReadAll(c)
	if err != nil || string(answer) != "hello" {
		return fmt.Errorf("the answer of %s after %s: %q, %w", to, time.Since(began).Round(time.Second), answer, err)
	}
	return nil
}

// TestLabNothingNotPermitted: what a task may not send or what has no receiver is lost or refused, as on any network.
// No call of its program fails because the operation is not permitted (EPERM).
func TestLabNothingNotPermitted(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(context.Background()))
	f := newForgery(t)
	f.serve(t)
	for _, row := range []struct {
		what, to string
		tcp      error
	}{
		{"a virtual IP without tasks", "10.0.1.3:53", syscall.ECONNREFUSED},
		{"another task's address on the ingress network", "10.0.0.13:53", syscall.EHOSTUNREACH},
	} {
		for _, protocol := range []string{"udp", "ip4:icmp"} {
			to := row.to
			if protocol != "udp" {
				to, _, _ = net.SplitHostPort(to)
			}
			var c net.Conn
			if err := netns.Do(f.space("alice"), func() (err error) {
				c, err = net.Dial(protocol, to)
				return err
			}); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				if _, err := c.Write([]byte{8, 0, 0xf7, 0xff, 0, 0, 0, 0}); err != nil {
					t.Errorf("%s, %s: %v", row.what, protocol, err)
				}
			}
			c.Close()
		}
		began := time.Now()
		c, err := netns.Dial(t.Context(), f.space("alice"), "tcp", row.to)
		if !errors.Is(err, row.tcp) || time.Since(began) > 2*time.Second {
			t.Errorf("%s, tcp: %v after %s, want %v", row.what, err, time.Since(began), row.tcp)
		}
		if err == nil {
			c.Close()
		}
	}
}
