//go:build lab

package floating

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/overlay/netns"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// cluster has the managers h1 to h3, and the worker h4, which runs all tasks.
type cluster struct {
	*testing.T
	lab            *lab.Lab
	h1, h2, h3, h4 lab.Host
	// dir lasts as long as the lab.
	dir string
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{T: t, dir: t.TempDir()}
	c.lab = labtest.Up(t, lab.Config{
		Hosts: 4, Router: true, Dir: "/run/shoal-float", Prefix: "float", Subnet: "10.97.7.0/24",
	})
	hosts := c.lab.Hosts()
	c.h1, c.h2, c.h3, c.h4 = hosts[0], hosts[1], hosts[2], hosts[3]
	c.must(c.h4.LoadImage(t.Context(), labtest.Program(t, "whoami.tar")),
		c.h4.LoadImage(t.Context(), labtest.Program(t, "webapp.tar")))
	return c
}

// step runs a subtest, and ends the test if it fails, because the subtests share the cluster.
func (c *cluster) step(name string, test func(*cluster)) {
	if !c.Run(name, func(t *testing.T) {
		sub := *c
		sub.T = t
		test(&sub)
	}) {
		c.FailNow()
	}
}

func (c *cluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) eventually(what string, check func() error) {
	c.Helper()
	labtest.Eventually(c, time.Minute, what, check)
}

func (c *cluster) run(h lab.Host, command string) string {
	c.Helper()
	out, err := h.Command(c.Context(), strings.Fields(command)...).CombinedOutput()
	if err != nil {
		c.Fatalf("%s on %s: %v: %s", command, h.Name, err, out)
	}
	return string(out)
}

// listen runs a program on a host that replies "task=host" on all addresses, over TCP and UDP.
func (c *cluster) listen(h lab.Host, port int) {
	c.Helper()
	const reply = "task=host\n"
	var listener net.Listener
	var packets net.PacketConn
	c.must(netns.Do(h.NamespacePath(), func() (err error) {
		if listener, err = net.Listen("tcp", fmt.Sprintf(":%d", port)); err == nil {
			packets, err = net.ListenPacket("udp", fmt.Sprintf(":%d", port))
		}
		return err
	}))
	server := &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, reply) }),
	}
	c.Cleanup(func() { c.must(server.Close(), packets.Close()) })
	go func() { _ = server.Serve(listener) }() // ends with Close
	go func() {
		for buffer := make([]byte, 64); ; {
			_, from, err := packets.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = packets.WriteTo([]byte(reply), from) // the client retries
		}
	}()
}

// attemptTimeout is short, because a check repeats an attempt that was sent to a failed host.
const attemptTimeout = 500 * time.Millisecond

// ask sends a request from the client over a new connection, and returns the response.
func (c *cluster) ask(protocol string, addr netip.Addr, port uint16) (string, error) {
	timeout := labtest.Within(attemptTimeout)
	conn, err := failover.Dialer(c.lab, timeout)(c.Context(), protocol, netip.AddrPortFrom(addr, port).String())
	if err != nil {
		return "", err
	}
	return get(conn)
}

// get sends a request, returns the response, and closes the connection.
func get(conn net.Conn) (string, error) {
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(labtest.Within(attemptTimeout))); err != nil {
		return "", err
	}
	if _, err := fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	response := make([]byte, 1024) // one packet
	n, err := conn.Read(response)
	return string(response[:n]), err
}

// expect waits for a response that contains all wanted strings.
func (c *cluster) expect(protocol string, addr netip.Addr, port uint16, want ...string) {
	c.Helper()
	c.eventually(fmt.Sprintf("%d/%s at %s", port, protocol, addr), func() error {
		response, err := c.ask(protocol, addr, port)
		if err == nil && slices.ContainsFunc(want, func(s string) bool { return !strings.Contains(response, s) }) {
			return fmt.Errorf("the response %q lacks one of %q", response, want)
		}
		return err
	})
}

// clientOf returns the client's address in the family of addr.
func clientOf(addr netip.Addr) netip.Addr {
	if addr.Is4() {
		return lab.ClientAddrs()[0]
	}
	return lab.ClientAddrs()[1]
}

// serves waits until the published port works at the addresses, and the task sees the client's address.
func (c *cluster) serves(addrs []netip.Addr) {
	c.Helper()
	for _, addr := range addrs {
		c.expect("tcp", addr, appPort, "task=app.", "client="+net.JoinHostPort(clientOf(addr).String(), ""))
	}
}

// heldByOneOf waits until one of the hosts is the only holder of web, and returns that host. The router must learn of
// it from announcements, because the client sends nothing until then.
func (c *cluster) heldByOneOf(hosts ...lab.Host) (holder lab.Host) {
	c.Helper()
	c.eventually("one holder that the router knows", func() (err error) {
		if holder, err = failover.Holder(c.lab, webAddrs...); err != nil {
			return err
		}
		if !slices.Contains(hosts, holder) {
			return fmt.Errorf("%s holds the address", holder.Name)
		}
		return failover.RouterKnows(c.lab, holder, webAddrs...)
	})
	c.serves(webAddrs)
	return holder
}

// settled waits until the host reports the holder of web, and all managers as healthy candidates.
func (c *cluster) settled(from, holder lab.Host) {
	c.Helper()
	c.eventually("the report of "+from.Name, func() error {
		ctx, cancel := context.WithTimeout(c.Context(), labtest.Within(10*time.Second))
		defer cancel()
		return failover.Settled(ctx, from, "web", holder, lab.Managers)
	})
}

// move moves an address, and waits until the target is its only holder.
func (c *cluster) move(name string, to lab.Host) {
	c.Helper()
	c.eventually("the request to move "+name, func() error { return failover.Move(c.Context(), c.lab, name, to) })
	c.eventually("the move of "+name, func() error {
		a, err := failover.Report(c.Context(), to, name)
		if err == nil && (a.Holder != to.Name || a.MovingTo != "" || len(a.OtherHolders) > 0) {
			return fmt.Errorf("the report is %+v", a)
		}
		return err
	})
}

// awaitNoMove waits until no host is the target of a move of web. Until then, a former holder takes the address back.
func (c *cluster) awaitNoMove() {
	c.Helper()
	for _, h := range []lab.Host{c.h2, c.h3} {
		c.eventually("the end of the move on "+h.Name, func() error {
			a, err := failover.Report(c.Context(), h, "web")
			if err == nil && a.MovingTo != "" {
				return fmt.Errorf("the report is %+v", a)
			}
			return err
		})
	}
}

// staysInPlace fails if any host takes or releases web while event runs.
func (c *cluster) staysInPlace(event func()) {
	c.Helper()
	changes, err := failover.Watch(c.lab, webAddrs, func() error {
		event()
		return nil
	})
	if err != nil || len(changes) > 0 {
		c.Fatalf("the address has changed hands: %+v %v", changes, err)
	}
}

// holders returns an error unless n hosts hold each address.
func (c *cluster) holders(n int, addrs []netip.Addr) error {
	for _, addr := range addrs {
		if holders, err := failover.Holders(c.lab, addr); err != nil || len(holders) != n {
			return errors.Join(fmt.Errorf("%d hosts hold %s, want %d", len(holders), addr, n), err)
		}
	}
	return nil
}

// released waits until a host runs no VRRP process.
func (c *cluster) released(h lab.Host) {
	c.Helper()
	c.eventually("the end of the VRRP process of "+h.Name, func() error {
		pids, err := h.VRRPPids()
		if len(pids) > 0 {
			return fmt.Errorf("%v still runs", pids)
		}
		return err
	})
}
