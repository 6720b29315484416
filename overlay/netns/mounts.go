package netns

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// JoinMounts moves the calling goroutine into an open mount namespace, for the rest of its life. The goroutine gets a
// root and a working directory of its own, which are both that namespace's root. Other goroutines are not affected.
func JoinMounts(namespace *os.File) error {
	runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return fmt.Errorf("unshare the thread's file system attributes: %w", err)
	}
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("join the mount namespace %s: %w", namespace.Name(), err)
	}
	return nil
}
