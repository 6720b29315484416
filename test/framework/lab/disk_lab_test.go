//go:build lab

package lab

import (
	"os/exec"
	"syscall"
	"testing"

	"shoal/test/framework/need"
)

func TestPowerCutRemovesDiskFromOtherMountNamespaces(t *testing.T) {
	need.Feature(t, "ext4", HaveDisk("ext4"))
	l := newLabWithDisks(t, "ext4")
	h := l.Hosts()[0]
	if err := l.insertDisk(t.Context(), h); err != nil {
		t.Fatal(err)
	}
	holder := exec.CommandContext(t.Context(), "sleep", "600")
	holder.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = holder.Wait() }) // the end of the test kills the process
	if err := l.PowerCut(t.Context(), h); err != nil {
		t.Fatal(err)
	}
}
