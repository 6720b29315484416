package httpproxy

import (
	"bufio"
	"net"
	"os"
	"sync"
	"syscall"
)

// gatherBytes fits into one packet of TCP segmentation offload, which carries whole segments up to 64 KiB.
const gatherBytes = 60 << 10

var gatherBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, gatherBytes) }}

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

	// writeMu guards the following fields. rest and errno belong to the current write.
	writeMu sync.Mutex
	rest    []byte
	errno   syscall.Errno
	// gathered and progress are set between gather and sendGathered.
	gathered *bufio.Writer
	progress *progress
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
	if s.gathered != nil {
		return s.gathered.Write(p)
	}
	return directWriter{s}.Write(p)
}

// gather joins writes until sendGathered is called. crypto/tls writes each record of at most 16 KiB separately. A slow
// client needs longer for a joined write, so each part that the kernel accepts counts as progress.
func (s *socket) gather(p *progress) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.gathered, _ = gatherBuffers.Get().(*bufio.Writer)
	s.gathered.Reset(directWriter{s})
	s.progress = p
}

// sendGathered closes the connection if it fails, because the writers assume that their data was sent.
func (s *socket) sendGathered() {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if s.gathered.Flush() != nil {
		_ = s.Close() // the server's next read or write notices the failure
	}
	s.gathered.Reset(nil)
	gatherBuffers.Put(s.gathered)
	s.gathered, s.progress = nil, nil
}

// directWriter writes to the kernel. Its caller holds writeMu.
type directWriter struct{ *socket }

// Write implements io.Writer.
func (s directWriter) Write(p []byte) (int, error) {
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
			if s.progress != nil {
				s.progress.steps.Add(2) // the operation continues
			}
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			s.errno = errno
		}
	}
	return true
}
