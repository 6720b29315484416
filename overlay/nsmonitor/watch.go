package nsmonitor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net/netip"
	"time"
	"unsafe"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// watch is the subscription to one namespace.
type watch struct {
	path     string
	id       netns.ID
	sockets  map[int]source // by file descriptor
	notified bool           // a notification has arrived since the last check
	sysctls  []string       // the values that were read last
	readAt   time.Time
	files    netns.Sysctls
}

func openWatch(path string, isUnderlay bool) (*watch, error) {
	id, exists := netns.Identify(path)
	if path != "" && !exists {
		return nil, fs.ErrNotExist
	}
	w := &watch{path: path, id: id, sockets: map[int]source{}, notified: true}
	err := netns.Do(path, func() error {
		for _, s := range sources {
			if s.underlayOnly && !isUnderlay {
				continue
			}
			switch fd, err := s.open(); {
			case err == nil:
				w.sockets[fd] = s
			case !s.underlayOnly || !isUnsupported(err):
				return fmt.Errorf("subscribe to %s: %w", s.name, err)
			}
		}
		return nil
	})
	if err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

func (w *watch) close() {
	w.files.Close()
	for fd := range w.sockets {
		_ = unix.Close(fd) // Linux releases the descriptor even after an error
	}
}

// isReplaced reports whether the path no longer refers to the watched namespace.
func (w *watch) isReplaced() bool {
	if w.path == "" {
		return false
	}
	id, exists := netns.Identify(w.path)
	return !exists || id != w.id
}

// receiveMax limits the datagrams that one call reads from a socket, so that a process that keeps changing its
// namespace cannot block the caller. It exceeds the capacity of a socket with the default buffer size.
const receiveMax = 4096

// receive empties one of the sockets. It reads only the beginning of each datagram, and the kernel discards the rest.
func (w *watch) receive(fd int) {
	var head [256]byte // enough for a whole address message
	for range receiveMax {
		n, err := unix.Read(fd, head[:])
		if errors.Is(err, unix.EAGAIN) {
			return
		}
		// The usual error is ENOBUFS, which means that the socket was full and the kernel dropped notifications.
		if isChange := w.sockets[fd].isChange; err != nil || isChange == nil || isChange(head[:n]) {
			w.notified = true
		}
	}
	w.notified = true
}

// isLearnedNeighbor reports whether an rtnetlink message is about an entry that the kernel learned from traffic. ARP
// and bridges update such entries all the time. A neighbor message that a process caused contains its port ID.
func isLearnedNeighbor(head []byte) bool {
	if len(head) < unix.SizeofNlMsghdr+unix.SizeofNdMsg {
		return false
	}
	const learned = unix.NUD_INCOMPLETE | unix.NUD_REACHABLE | unix.NUD_STALE | unix.NUD_DELAY | unix.NUD_PROBE
	kind := binary.NativeEndian.Uint16(head[unsafe.Offsetof(unix.NlMsghdr{}.Type):])
	sender := binary.NativeEndian.Uint32(head[unsafe.Offsetof(unix.NlMsghdr{}.Pid):])
	state := binary.NativeEndian.Uint16(head[unix.SizeofNlMsghdr+unsafe.Offsetof(unix.NdMsg{}.State):])
	return (kind == unix.RTM_NEWNEIGH || kind == unix.RTM_DELNEIGH) && sender == 0 && state != 0 && state&^learned == 0
}

// isFloatingRenewal reports whether an rtnetlink message assigns a floating address. Its holder does that every second.
func isFloatingRenewal(message []byte) bool {
	const attributes = unix.SizeofNlMsghdr + unix.SizeofIfAddrmsg
	if len(message) < attributes ||
		binary.NativeEndian.Uint16(message[unsafe.Offsetof(unix.NlMsghdr{}.Type):]) != unix.RTM_NEWADDR {
		return false
	}
	list, err := netlink.UnmarshalAttributes(message[attributes:])
	if err != nil {
		return false
	}
	var addr netip.Addr
	valid := uint32(math.MaxUint32)
	for _, a := range list {
		switch {
		case a.Type == unix.IFA_ADDRESS:
			addr, _ = netip.AddrFromSlice(a.Data) // an invalid address is not floating
		case a.Type == unix.IFA_CACHEINFO && len(a.Data) >= unix.SizeofIfaCacheinfo:
			valid = binary.NativeEndian.Uint32(a.Data[unsafe.Offsetof(unix.IfaCacheinfo{}.Valid):])
		}
	}
	bits := message[unix.SizeofNlMsghdr+unsafe.Offsetof(unix.IfAddrmsg{}.Prefixlen)]
	return vxlan.IsFloating(netip.PrefixFrom(addr, int(bits)), valid)
}
