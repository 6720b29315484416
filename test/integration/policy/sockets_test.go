//go:build lab

package policy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/test/framework/labtest"
)

// The sample image has no SCTP and only one port, so the tests open their own sockets in the tasks' namespaces.

func openSocket(namespace, protocol string, six bool) (c *socket.Conn, err error) {
	family, kind, number := unix.AF_INET, unix.SOCK_STREAM, 0
	if six {
		family = unix.AF_INET6
	}
	switch protocol {
	case "udp":
		kind = unix.SOCK_DGRAM
	case "sctp":
		number = unix.IPPROTO_SCTP
	}
	err = netns.Do(namespace, func() (err error) {
		c, err = socket.Socket(family, kind, number, protocol, nil)
		return err
	})
	return c, err
}

func sockaddr(at netip.AddrPort) unix.Sockaddr {
	if at.Addr().Is4() {
		return &unix.SockaddrInet4{Port: int(at.Port()), Addr: at.Addr().As4()}
	}
	return &unix.SockaddrInet6{Port: int(at.Port()), Addr: at.Addr().As16()}
}

// echo serves a port in a namespace until the test ends. The unspecified IPv6 address includes IPv4.
func echo(t *testing.T, namespace, protocol string, at netip.AddrPort) {
	t.Helper()
	l, err := openSocket(namespace, protocol, at.Addr().Is6())
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close() // ends the loop below
		serving.Wait()
	})
	err = errors.Join(l.SetsockoptInt(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1), l.Bind(sockaddr(at)))
	if err == nil && protocol != "udp" {
		err = l.Listen(128)
	}
	if err != nil {
		t.Fatalf("listen on %s/%s: %v", at, protocol, err)
	}
	ctx := t.Context()
	serving.Go(func() {
		for buffer := make([]byte, 16); protocol == "udp"; {
			n, from, err := l.Recvfrom(ctx, buffer, 0)
			if err != nil {
				return
			}
			_ = l.Sendto(ctx, buffer[:n], 0, from) // the client repeats its request
		}
		for {
			c, _, err := l.Accept(ctx, 0)
			if err != nil {
				return
			}
			stop := context.AfterFunc(ctx, func() { _ = c.Close() })
			serving.Go(func() {
				defer stop()
				_, _ = io.Copy(c, c) // the client checks the result
				_ = c.Close()
			})
		}
	})
}

// anySource lets the kernel select the source address and port.
var anySource netip.AddrPort

// connect opens a connection and waits for one echo.
func connect(ctx context.Context, namespace, protocol string, from, to netip.AddrPort) (*socket.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, labtest.Within(10*time.Second))
	defer cancel()
	c, err := openSocket(namespace, protocol, to.Addr().Is6())
	if err != nil {
		return nil, err
	}
	if protocol == "sctp" && to.Addr().Is6() { // otherwise SCTP ignores the ICMPv6 error
		err = c.SetsockoptInt(unix.IPPROTO_IPV6, unix.IPV6_RECVERR, 1)
	}
	if err == nil && from != anySource {
		err = c.Bind(sockaddr(from))
	}
	if err == nil {
		_, err = c.Connect(ctx, sockaddr(to))
	}
	if err == nil {
		err = exchange(ctx, c)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// exchange repeats its request until a response or an error arrives, because the kernel limits the rate of ICMP errors.
func exchange(ctx context.Context, c *socket.Conn) error {
	for {
		if _, err := c.WriteContext(ctx, []byte("?")); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, labtest.Within(250*time.Millisecond))
		_, err := c.ReadContext(attempt, make([]byte, 1))
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, os.ErrDeadlineExceeded) || ctx.Err() != nil {
			return err
		}
	}
}

// reaches reports whether a connection succeeds. Every failure except an immediate rejection is an error.
func reaches(ctx context.Context, namespace, protocol string, from, to netip.AddrPort) (bool, error) {
	c, err := connect(ctx, namespace, protocol, from, to)
	switch {
	case err == nil:
		return true, c.Close()
	case errors.Is(err, unix.ECONNREFUSED), protocol == "sctp" && errors.Is(err, unix.ENOPROTOOPT):
		return false, nil
	}
	return false, fmt.Errorf("connect to %s/%s: %w", to, protocol, err)
}

// unlimitICMP lets a namespace reject many datagrams of one client per second.
func unlimitICMP(t *testing.T, namespace string) {
	t.Helper()
	err := netns.Do(namespace, func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/icmp_ratelimit", []byte("0"), 0),
			os.WriteFile("/proc/sys/net/ipv6/icmp/ratelimit", []byte("0"), 0))
	})
	if err != nil {
		t.Fatal(err)
	}
}

func hostPort(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}
