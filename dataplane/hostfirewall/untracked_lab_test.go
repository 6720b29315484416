//go:build lab

package hostfirewall_test

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabUntrackedRedirectChecksums covers the loopback packets whose checksum the kernel computes and verifies.
func TestLabUntrackedRedirectChecksums(t *testing.T) {
	need.Feature(t, "nft", hostfirewall.Probe(t.Context()))
	task, ap := newNamespace(t, "untracked"), netip.MustParseAddrPort
	from, open, closed := ap("127.0.0.11:53"), ap("127.0.0.11:5353"), ap("127.0.0.11:5354")
	echo(t, task, open.String())
	translate(t, hostfirewall.New(), hostfirewall.Firewall{Namespace: task, Untracked: true,
		Redirects: []hostfirewall.Redirect{
			{Protocol: lb.UDP, From: from, To: open}, {Protocol: lb.TCP, From: from, To: closed}}})

	if _, err := ask(task, "tcp", from.String()); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("a connection to a closed port: %v, want a reset", err)
	}
	for name, prepare := range map[string]func(fd int) error{
		"in one write":    func(int) error { return nil },
		"in two writes":   func(fd int) error { return unix.Send(fd, []byte("?"), unix.MSG_MORE) },
		"with checksum 0": func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_NO_CHECK, 1) },
	} {
		if err := exchangeDatagram(t, task, from, prepare); err != nil {
			t.Errorf("a datagram %s: %v", name, err)
		}
	}
}

// exchangeDatagram calls prepare on a connected socket, sends a datagram, and waits for the response.
func exchangeDatagram(t *testing.T, namespace string, to netip.AddrPort, prepare func(fd int) error) (err error) {
	conn, err := netns.Dial(t.Context(), namespace, "udp", to.String())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	raw, err := conn.(*net.UDPConn).SyscallConn()
	if err != nil {
		return err
	}
	var prepareErr error
	err = raw.Control(func(fd uintptr) { prepareErr = prepare(int(fd)) })
	if err := errors.Join(err, prepareErr); err != nil {
		return err
	}
	_, err = talkFor(conn, 10*time.Second)
	return err
}
