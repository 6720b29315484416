//go:build lab

package plan_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/dataplane/socklb"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// withBalancers runs a test with each balancer that a task's namespace may have. Alice may set up links and rules.
func withBalancers(t *testing.T, test func(t *testing.T, f *forgery)) {
	for name, probe := range map[string]func(context.Context) error{"nft": nft.Probe, "socket-hooks": socklb.Probe} {
		t.Run(name, func(t *testing.T) {
			need.Feature(t, name, probe(t.Context()))
			f := newForgery(t)
			f.tasks["alice"].Spec.ContainerSpec = &swarm.ContainerSpec{CapabilityAdd: []string{"CAP_NET_ADMIN"}}
			for _, h := range f.hosts {
				h.balancer = nft.New()
				if name != "nft" {
					h.balancer = newSocketBalancer(t)
				}
			}
			f.serve(t)
			test(t, f)
		})
	}
}

func newSocketBalancer(t *testing.T) lb.Driver {
	dir := filepath.Join(t.TempDir(), "bpf")
	d := socklb.New(dir)
	t.Cleanup(func() {
		if err := errors.Join(d.Close(), socklb.Remove(dir)); err != nil {
			t.Error(err)
		}
	})
	return lb.NewSelector(d, nft.New())
}

// TestLabDatagramsToPublishedPort: a UDP server that listens on all addresses, and does not choose one for its answers,
// answers clients of a published port from the address that they asked.
func TestLabDatagramsToPublishedPort(t *testing.T) {
	withBalancers(t, func(t *testing.T, f *forgery) {
		port := swarm.PortConfig{Protocol: network.UDP, TargetPort: 53, PublishedPort: 5353,
			PublishMode: swarm.PortConfigPublishModeIngress}
		for _, h := range f.hosts {
			bob := h.in.Services[0]
			if len(bob.Endpoint.Ports) == 1 { // the hosts share it
				bob.Endpoint.Ports = append(bob.Endpoint.Ports, port)
			}
			h.make(t)
		}
		server, err := netnstest.ListenPacket(t.Context(), f.space("bob"), "udp4", "0.0.0.0:53")
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		go repeat(server)
		for from, to := range map[string]string{"h1": "192.0.2.2:5353", "h2": "192.0.2.1:5353"} {
			c, err := netns.Dial(t.Context(), f.hosts[from].path, "udp", to)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			for range 2 {
				if err := askDatagram(c); err != nil {
					t.Errorf("a client on %s asks %s: %v", from, to, err)
				}
			}
		}
	})
}

// repeat answers each datagram with itself until the server is closed.
func repeat(server net.PacketConn) {
	b := make([]byte, 64)
	for {
		n, from, err := server.ReadFrom(b)
		if err != nil {
			return
		}
		_, _ = server.WriteTo(b[:n], from)
	}
}

func askDatagram(c net.Conn) error {
	_, err := c.Write([]byte("?"))
	if err == nil {
		err = c.SetReadDeadline(time.Now().Add(5 * time.Second))
	}
	if err == nil {
		_, err = c.Read(make([]byte, 8))
	}
	return err
}

// TestLabNameServer: tasks reach their name server at 127.0.0.11, whichever port it listens on, and its answers come
// from there.
func TestLabNameServer(t *testing.T) {
	withBalancers(t, func(t *testing.T, f *forgery) {
		for _, h := range f.hosts {
			for i := range h.in.Local {
				l := &h.in.Local[i]
				datagrams, err := netnstest.ListenPacket(t.Context(), l.Namespace, "udp4", "127.0.0.11:0")
				if err != nil {
					t.Fatal(err)
				}
				defer datagrams.Close()
				go repeat(datagrams)
				at := datagrams.LocalAddr().(*net.UDPAddr)
				connections, err := netns.Listen(t.Context(), l.Namespace, "tcp4", at.String())
				if err != nil {
					t.Fatal(err)
				}
				defer connections.Close()
				l.DNSPort = uint16(at.Port)
			}
			h.make(t)
			for _, l := range h.in.Local {
				if err := asksNameServer(t, l.Namespace); err != nil {
					t.Errorf("%s: %v", l.Task.ServiceName, err)
				}
			}
		}
	})
}

func asksNameServer(t *testing.T, namespace string) error {
	server := &net.UDPAddr{IP: net.IPv4(127, 0, 0, 11), Port: 53}
	c, err := netns.Dial(t.Context(), namespace, "tcp", server.String())
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := netnstest.ListenPacket(t.Context(), namespace, "udp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer p.Close()
	if _, err := p.WriteTo([]byte("?"), server); err != nil {
		return err
	}
	if err := p.SetReadDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	_, from, err := p.ReadFrom(make([]byte, 8))
	if err == nil && from.String() != server.String() {
		err = fmt.Errorf("%s answers", from)
	}
	return err
}

// TestLabTaskRoutes: a task with the capability NET_ADMIN can route for others with masquerading, as a VPN server or
// nested containers need it, and these reach virtual IPs and tasks. Its own packet filter knows its connections.
func TestLabTaskRoutes(t *testing.T) {
	withBalancers(t, func(t *testing.T, f *forgery) {
		l, err := netns.Listen(t.Context(), f.space("bob"), "tcp", "0.0.0.0:80")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		guest := filepath.Join(f.dir, "guest")
		if err := netns.Create(guest); err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := netns.Delete(guest); err != nil {
				t.Error(err)
			}
		}()
		inNamespace(t, f.space("alice"), fmt.Sprintf(`echo 1 >/proc/sys/net/ipv4/ip_forward
			ip link add guests type veth peer name up0 netns %s
			ip addr add 192.168.7.1/24 dev guests; ip link set guests up
			nft 'table ip own {
				chain leave { type nat hook postrouting priority srcnat; ip saddr 192.168.7.0/24 masquerade; }
				chain enter { type filter hook input priority filter; policy drop; ct state established accept; }
			}'`, guest))
		inNamespace(t, guest, `ip addr add 192.168.7.2/24 dev up0; ip link set up0 up
			ip route add default via 192.168.7.1`)
		for _, from := range []string{guest, f.space("alice")} {
			for _, to := range []string{"10.0.1.2:80", "10.0.1.13:80"} {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				c, err := netns.Dial(ctx, from, "tcp", to)
				cancel()
				if err != nil {
					t.Errorf("%s connects to %s: %v", filepath.Base(from), to, err)
					continue
				}
				c.Close()
			}
		}
	})
}

func inNamespace(t *testing.T, path, script string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+path, "sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
