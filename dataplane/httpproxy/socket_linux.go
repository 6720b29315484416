package httpproxy

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// isSilent reports whether a nonblocking socket is open and has nothing to read. Otherwise it may consume a byte.
func isSilent(fd uintptr) bool {
	var one [1]byte
	_, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&one)), 1, unix.MSG_DONTWAIT, 0, 0)
	return errno == unix.EAGAIN
}

// sendNow sends as much of p as fits into the socket's buffer. p must not be empty.
func sendNow(fd uintptr, p []byte) (int, syscall.Errno) {
	n, _, errno := unix.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)),
		unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, 0, 0)
	return int(n), errno
}

// hasUnreadData reports whether a read of the socket would return data immediately.
func (s *socket) hasUnreadData() (has bool) {
	raw, err := s.SyscallConn() // with s.raw, the closure would be allocated
	if err != nil {
		return false
	}
	err = raw.Control(func(fd uintptr) {
		n, err := unix.IoctlGetUint32(int(fd), unix.SIOCINQ)
		has = err == nil && n > 0
	})
	return err == nil && has
}
