package httpproxy

import "golang.org/x/sys/unix"

// isSilent reports whether a nonblocking socket is open and has nothing to read. Otherwise it may consume a byte.
func isSilent(fd uintptr) bool {
	var one [1]byte
	_, err := unix.Read(int(fd), one[:])
	return err == unix.EAGAIN //nolint:errorlint // a system call returns the errno itself
}
