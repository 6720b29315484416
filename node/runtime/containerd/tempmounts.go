package containerd

import (
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"
)

// UseTempMountDir makes the process mount images and containers below dir when it reads or unpacks them, and unmounts
// what an earlier process left there. Only root can access the directory. The library's default is /tmp, where other
// users could reach the setuid files of an image. The setting applies to the whole process, so call it before New.
func UseTempMountDir(dir string) error {
	if err := mount.SetTempMountLocation(dir); err != nil {
		return fmt.Errorf("create the directory for temporary mounts: %w", err)
	}
	failures, err := mount.CleanupTempMounts(unix.MNT_DETACH)
	if err := errors.Join(append(failures, err)...); err != nil {
		return fmt.Errorf("remove the temporary mounts in %s: %w", dir, err)
	}
	return nil
}
