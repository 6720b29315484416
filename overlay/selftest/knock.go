package selftest

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// IsMissing reports whether a peer's namespace on the probe network does not respond before ctx ends. The peer's kernel
// resets the connection, so the test works while shoald is stopped there. The result is false if this node cannot test.
func IsMissing(ctx context.Context, namespace string, peer netip.Addr) bool {
	conn, err := netns.Dial(ctx, namespace, "tcp4", netip.AddrPortFrom(peer, port).String())
	if err == nil {
		conn.Close()
		return false
	}
	var failure net.Error
	return errors.Is(err, unix.EHOSTUNREACH) || errors.As(err, &failure) && failure.Timeout()
}
