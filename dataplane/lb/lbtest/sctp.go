package lbtest

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/overlay/netns"
)

// SCTP returns nil, or why this kernel has no SCTP sockets.
func SCTP() error {
	_ = exec.Command("modprobe", "-q", "sctp").Run() // the socket below decides
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, unix.IPPROTO_SCTP)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

// sctp opens a socket in the host's namespace, at its address and the port.
func (h *host) sctp(port uint16) (c *socket.Conn, err error) {
	err = netns.Do(h.ns, func() (err error) {
		c, err = socket.Socket(unix.AF_INET, unix.SOCK_STREAM, unix.IPPROTO_SCTP, "sctp", nil)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := c.Bind(&unix.SockaddrInet4{Port: int(port), Addr: h.addr(false).As4()}); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// serveSCTP answers each association on a port with the host's name.
func (h *host) serveSCTP(port uint16) {
	t := h.n.t
	t.Helper()
	l, err := h.sctp(port)
	if err == nil {
		err = l.Listen(16)
	}
	if err != nil {
		t.Fatal(err)
	}
	var served sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		served.Wait()
	})
	served.Go(func() {
		for {
			c, _, err := l.Accept(context.Background(), 0)
			if err != nil {
				return
			}
			c.Write([]byte(h.name))
			_ = c.SetReadDeadline(time.Now().Add(h.n.s.timeout()))
			io.Copy(io.Discard, c) // Connect fails if the association has ended before it returns
			c.Close()
		}
	})
}

// askSCTP makes an association and returns the server's name.
func (h *host) askSCTP(to netip.AddrPort) (string, error) {
	c, err := h.sctp(0)
	if err != nil {
		return "", err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), h.n.s.timeout())
	defer cancel()
	_, err = c.Connect(ctx, &unix.SockaddrInet4{Port: int(to.Port()), Addr: to.Addr().As4()})
	if err != nil {
		return "", err
	}
	b := make([]byte, 64)
	n, err := c.ReadContext(ctx, b)
	return string(b[:max(n, 0)]), err
}

// sctp balances SCTP with a frontend of one port and one of every port, beside TCP and UDP on the same ports.
func (s *suite) sctp(t *testing.T) {
	c := &scene{t: t, s: s, d: s.newDriver(t), n: s.newNetwork(t)}
	c.client = c.n.join("client", 1)
	for i, name := range []string{"s1", "s2"} {
		h := c.n.join(name, byte(11+i))
		h.serve(81)
		h.serveSCTP(81)
		c.servers = append(c.servers, h)
	}
	one := c.port(lb.SCTP, onePort, 81, c.servers...)
	one.Addr = address(false, 101)
	beside := *one
	beside.Protocol, beside.Backends = lb.TCP, one.Backends[:1]
	c.apply(c.any(c.servers...), one, &beside)
	count := func(to netip.AddrPort, names ...string) {
		t.Helper()
		got := map[string]int{}
		for range 6 {
			name, err := c.client.askSCTP(to)
			if err != nil {
				t.Fatalf("sctp to %s: %v (after %v)", to, err, got)
			}
			got[name]++
		}
		c.expect(got, names...)
	}
	at := netip.AddrPortFrom(one.Addr, onePort)
	count(at, "s1", "s2")
	count(c.at(81), "s1", "s2")
	c.expect(c.client.count("tcp", at, 4, c.client.addr(false)), "s1")
	fewer := *one
	fewer.Backends = one.Backends[1:]
	c.apply(c.any(c.servers[0]), &fewer, &beside)
	count(at, "s2")
	count(c.at(81), "s1")
}
