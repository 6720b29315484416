package httpproxy

import (
	"net"
	"os"
	"sync"
	"syscall"
)

// socket is a TCP connection whose writes do not notify the Go scheduler.
//
// A write never blocks in the kernel, but it carries the packet through the node's network. That takes long enough for
// the runtime to assume a blocked thread, wake another thread, and keep checking every 20 µs. Reads must remain
// ordinary system calls: they wake the runtime's monitor after an idle period, and the monitor preempts goroutines.
type socket struct {
	*net.TCPConn
	raw syscall.RawConn
	// onWritable is the method writeRest. Creating it for each write would allocate.
	onWritable func(fd uintptr) (done bool)

	// writeMu guards the state of the current write.
	writeMu sync.Mutex
	rest    []byte
	errno   syscall.Errno
}

func newSocket(c *net.TCPConn) *socket {
	s := &socket{TCPConn: c}
	s.raw, _ = c.SyscallConn() // it fails only for a connection that was never opened
	s.onWritable = s.writeRest
	return s
}

// Write implements net.Conn.
func (s *socket) Write(p []byte) (int, error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.rest, s.errno = p, 0
	err := s.raw.Write(s.onWritable)
	if err == nil && s.errno != 0 {
		err = &net.OpError{
			Op: "write", Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(),
			Err: os.NewSyscallError("write", s.errno),
		}
	}
	n := len(p) - len(s.rest)
	s.rest = nil
	return n, err
}

func (s *socket) writeRest(fd uintptr) (done bool) {
	for len(s.rest) > 0 && s.errno == 0 {
		switch n, errno := sendNow(fd, s.rest); errno {
		case 0:
			s.rest = s.rest[n:]
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			s.errno = errno
		}
	}
	return true
}
