package volume

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// quotingKernel rejects every mount with the error text of github.com/moby/sys/mount.
type quotingKernel struct{ Kernel }

func (quotingKernel) Mount(_ context.Context, device, target, _, options string) error {
	return fmt.Errorf("mount %s:%s, data: %s: permission denied", device, target, options)
}

// These errors reach the daemon's log and the status of tasks.
func TestErrorsContainNoCredentials(t *testing.T) {
	b := newBench(t)
	b.local.kernel = quotingKernel{b.local.kernel}
	plugin := newShelf(b)
	b.serve(plugin, filepath.Join(b.plugins, "shelf.sock"))
	plugin.setFault(func(call string, _ bool) error {
		if call == "Mount" {
			return errors.New("sshpass -p hunter2 sshfs u@host: exit status 1")
		}
		return nil
	})
	for _, spec := range []Spec{
		{Name: "cifs", Options: options("type", "cifs", "device", "//192.0.2.1/a",
			"o", "password=old,password2=hunter2")},
		{Name: "ceph", Options: options("type", "ceph", "device", "192.0.2.1:/", "o", "name=admin,secret=hunter2")},
		{Name: "url", Options: options("type", "cifs", "device", "//u:hunter2@192.0.2.1/a")},
		{Name: "plugin", Driver: "shelf", Options: options("sshcmd", "u@host", "password", "hunter2")},
	} {
		_, err := b.Mount(t.Context(), Use{Spec: spec, Container: "c", Task: "t", Target: "/data"})
		if err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "********") {
			t.Errorf("%s: %v", spec.Name, err)
		}
	}
}
