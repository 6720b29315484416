//go:build lab

package containerd

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	shoal "shoal/node/runtime"
	"shoal/node/runtime/runtimetest"
)

// TestDefaultConfinement checks what a process of a user other than root may do with no-new-privileges. As in Docker,
// it gains the file capabilities of its program and no other capabilities.
func TestDefaultConfinement(t *testing.T) {
	b := newBench(t)
	self, err := os.ReadFile("/proc/self/exe")
	b.must(err)
	program := filepath.Join(t.TempDir(), "program")
	b.must(os.WriteFile(program, self, 0o755))
	const revision2Effective = 0x02000001 // struct vfs_cap_data in linux/capability.h
	attribute, err := binary.Append(nil, binary.LittleEndian, [5]uint32{revision2Effective, 1 << unix.CAP_NET_RAW})
	b.must(err)
	b.must(unix.Setxattr(program, "security.capability", attribute, 0))

	c := b.spec("run")
	c.User, c.NoNewPrivileges = "anna", true
	c.Mounts = []shoal.Mount{{Type: "bind", Source: program, Target: runtimetest.Program, ReadOnly: true}}
	b.start(c)
	text := b.said(c.ID, shoal.Process{Args: []string{runtimetest.Program, "probe"}}) +
		b.said(c.ID, shoal.Process{Args: []string{runtimetest.Program, "files", "/proc/1/status"}})
	for _, want := range []string{
		"unix: <nil>", "tcp: <nil>", "netlink: <nil>", "raw: <nil>", "alg: operation not permitted",
		"io_uring: operation not permitted", "CapPrm:\t0000000000002000", "CapEff:\t0000000000002000", "NoNewPrivs:\t1",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}
