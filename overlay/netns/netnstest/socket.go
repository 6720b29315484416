// Package netnstest opens sockets for tests in network namespaces.
package netnstest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// ListenPacket opens a datagram socket (network udp, udp4 or udp6) inside the namespace at path. It stays there,
// whichever goroutine uses it.
func ListenPacket(ctx context.Context, path, network, address string) (conn net.PacketConn, err error) {
	err = netns.Do(path, func() (err error) {
		conn, err = new(net.ListenConfig).ListenPacket(ctx, network, address)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen at %s in namespace %q: %w", address, path, err)
	}
	return conn, nil
}

// Receive reads from a socket as recvfrom(2) does, and fails with EAGAIN if nothing comes within timeout. Unlike a
// read with SO_RCVTIMEO it goes on after a signal, and Go's runtime sends its threads signals at any time.
func Receive(fd int, b []byte, timeout time.Duration) (n int, from unix.Sockaddr, err error) {
	end := time.Now().Add(timeout)
	for {
		n, from, err = unix.Recvfrom(fd, b, unix.MSG_DONTWAIT)
		left := time.Until(end)
		if !errors.Is(err, unix.EAGAIN) || left <= 0 {
			return n, from, err
		}
		_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(left.Milliseconds())+1)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return 0, nil, err
		}
	}
}
