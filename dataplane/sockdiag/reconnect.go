package sockdiag

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Reconnect connects datagram sockets of other programs again, as these programs could do themselves: to returns the
// address for each connected socket in the namespace at path, or false for those that are to stay as they are. The
// sockets keep their own addresses and what they have received. It returns the cookies of those that are connected
// now. The others belong to no program that this process may look into, or their network does not lead there.
func Reconnect(path string, to func(Socket) (netip.AddrPort, bool)) (done map[uint64]bool, err error) {
	sockets, err := Connected(path, unix.IPPROTO_UDP)
	if err != nil {
		return nil, err
	}
	wanted := map[string]Socket{}
	for _, s := range sockets {
		if _, ok := to(s); ok {
			wanted[socketLink(s.Inode)] = s
		}
	}
	done = map[uint64]bool{}
	if len(wanted) == 0 {
		return done, nil
	}
	programs, err := programsOf(path)
	for _, program := range programs {
		if len(wanted) == 0 {
			break
		}
		files, _ := filepath.Glob(program + "/fd/*")
		for _, file := range files {
			link, _ := os.Readlink(file)
			s, ok := wanted[link]
			if !ok {
				continue
			}
			addr, _ := to(s)
			if reconnect(program, file, s, addr) == nil {
				done[s.Cookie] = true
				delete(wanted, link)
			}
		}
	}
	return done, err
}

// socketLink is what the link of an open file in proc(5) says of a socket.
func socketLink(inode uint32) string { return "socket:[" + strconv.FormatUint(uint64(inode), 10) + "]" }

// programsOf returns the directories of all processes below /proc. Those in the namespace at path come first.
func programsOf(path string) (all []string, err error) {
	own, _ := netns.Identify(path)
	programs, err := filepath.Glob("/proc/[0-9]*")
	var others []string
	for _, program := range programs {
		if in, ok := netns.Identify(program + "/ns/net"); ok && in == own {
			all = append(all, program)
		} else {
			others = append(others, program)
		}
	}
	return append(all, others...), err
}

// reconnect connects the socket that a program has open as file. Both are paths below /proc.
func reconnect(program, file string, s Socket, to netip.AddrPort) error {
	process, err := strconv.Atoi(filepath.Base(program))
	number, failed := strconv.Atoi(filepath.Base(file))
	if err = errors.Join(err, failed); err != nil {
		return err
	}
	handle, err := unix.PidfdOpen(process, 0)
	if err != nil {
		return err
	}
	defer unix.Close(handle)
	fd, err := unix.PidfdGetfd(handle, number, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if cookie, err := unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE); err != nil || cookie != s.Cookie {
		return errors.Join(errors.New("the process has closed the socket"), err)
	}
	family, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return err
	}
	if family == unix.AF_INET {
		return unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
	}
	return unix.Connect(fd, &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())})
}
