//go:build !linux

package httpproxy

import "syscall"

// isSilent exists because netctl uses this package's types on other systems. The proxy runs only on Linux.
func isSilent(uintptr) bool { return false }

func sendNow(uintptr, []byte) (int, syscall.Errno) { return 0, syscall.ENOSYS }

func (*socket) hasUnreadData() bool { return false }
