package sockdiag

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// Listener is a socket that takes TCP connections, or datagrams from everybody.
type Listener struct {
	Protocol string // tcp or udp
	// At is where it listens. An unspecified address stands for all of its family, and that of IPv6 for all.
	At netip.AddrPort
	// Inode identifies the socket, see Program.
	Inode uint32
}

// ErrNotListed means that the kernel does not list the sockets of a protocol.
var ErrNotListed = errors.New("the kernel does not support listing these sockets (CONFIG_INET_DIAG)")

// Listeners returns the listening sockets in the namespace at path, "" for the caller's own. These include all UDP
// sockets that are bound and not connected. With ErrNotListed it returns those of the other protocols. It omits
// the sockets that Shoal keeps open on published ports, because they serve no client and conflict with no port mapping.
func Listeners(path string) (out []Listener, err error) {
	conn, err := dial(path)
	if err != nil {
		return nil, fmt.Errorf("list listening sockets in network namespace %q: %w", path, err)
	}
	defer conn.Close()
	for _, kind := range []struct {
		name   string
		number byte
		states uint32
	}{{"tcp", unix.IPPROTO_TCP, listening}, {"udp", unix.IPPROTO_UDP, closed}} {
		sockets, failed := dump(conn, kind.states, kind.number)
		if errors.Is(failed, unix.ENOENT) {
			err = fmt.Errorf("list %s sockets: %w", kind.name, ErrNotListed)
		} else if failed != nil {
			return nil, fmt.Errorf("list listening %s sockets in network namespace %q: %w", kind.name, path, failed)
		}
		for _, s := range sockets {
			if s.Local.Port() != 0 && s.mark != netfilter.MarkHeldPort {
				out = append(out, Listener{Protocol: kind.name, At: s.Local, Inode: s.Inode})
			}
		}
	}
	return out, err
}

// BacklogRoom returns, for each listening TCP port in the namespace at path, how many further handshakes can begin
// without overflowing its backlog. The result can be negative.
func BacklogRoom(path string) (map[uint16]int, error) {
	sockets, err := list(path, listening|1<<unix.BPF_TCP_SYN_RECV, unix.IPPROTO_TCP)
	if err != nil {
		return nil, fmt.Errorf("list tcp sockets in network namespace %q: %w", path, err)
	}
	room := map[uint16]int{}
	for _, s := range sockets {
		if !s.listens {
			continue
		}
		// A client may reach any of the port's sockets.
		if before, seen := room[s.Local.Port()]; !seen || s.backlogRoom < before {
			room[s.Local.Port()] = s.backlogRoom
		}
	}
	for _, s := range sockets {
		if _, listens := room[s.Local.Port()]; listens && !s.listens {
			room[s.Local.Port()]--
		}
	}
	return room, nil
}

// Program returns the name and process id of a program that has the socket open, such as "nginx (process 812)". It
// returns "another process" if this process sees none: the socket may belong to the kernel.
func Program(inode uint32) string {
	link := socketLink(inode)
	files, _ := filepath.Glob("/proc/[0-9]*/fd/*")
	for _, file := range files {
		if to, err := os.Readlink(file); err != nil || to != link {
			continue
		}
		process := strings.TrimSuffix(filepath.Dir(file), "/fd")
		name, err := os.ReadFile(process + "/comm")
		if errors.Is(err, fs.ErrNotExist) {
			continue // it has just ended
		}
		return fmt.Sprintf("%s (process %s)", bytes.TrimSpace(name), filepath.Base(process))
	}
	return "another process"
}
