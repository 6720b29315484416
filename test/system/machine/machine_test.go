//go:build lab

package machine

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// The ports of the machine that answer on a port of this host's loopback.
const (
	sshPort       = 22
	publishedPort = 8080 // of Shoal
	dockerPort    = 8081 // of a container of dockerd
)

// bootTime is how long the emulated machine may take until it answers.
const bootTime = 10 * time.Minute

// name is the Debian suite and the architecture of the machine under test.
var name = cmp.Or(os.Getenv("SHOAL_MACHINE"), "bookworm-amd64")

// arch is the architecture of the machine under test.
var arch = name[strings.LastIndex(name, "-")+1:]

// hardware describes how QEMU emulates each architecture. The CPUs lack features that are slow to emulate, such as
// AVX and pointer authentication.
var hardware = map[string]struct{ program, board, cpu, kernelFlags string }{
	"amd64": {"qemu-system-x86_64", "q35", "max,erms=off,la57=off,smap=off,smep=off,pku=off,avx=off,avx2=off",
		"console=ttyS0 tsc=reliable"},
	"arm64": {"qemu-system-aarch64", "virt", "neoverse-n1", "console=ttyAMA0"},
}

// machine is a running virtual machine.
type machine struct {
	files string // its disk, kernel and key
	own   string // for the socket of the SSH connection that all commands share
	ports map[int]int
	// session gets what the scripts type and what the machine answers.
	session *os.File
}

// start boots the machine. Its disk is as test/system/machine/image has made it; what the machine writes
// is lost in the end.
// It gets files of this host, by their paths below its root directory.
func start(t *testing.T, files map[string]string) *machine {
	t.Helper()
	m := &machine{files: filepath.Join(labtest.Cache(t), "machine", name), own: t.TempDir(), ports: map[int]int{}}
	if _, err := os.Stat(filepath.Join(m.files, "stamp")); err != nil {
		need.Feature(t, "machine", fmt.Errorf("%w: run make machine", err))
	}
	// QEMU's network reaches the internet, so systemd gives its services the environment of a lab's daemons.
	offline := " systemd.setenv=" + strings.Join(lab.OfflineEnv(), " systemd.setenv=")
	forward := "user,id=net"
	for _, port := range []int{sshPort, publishedPort, dockerPort} {
		m.ports[port] = freePort(t)
		forward += fmt.Sprintf(",hostfwd=tcp:127.0.0.1:%d-:%d", m.ports[port], port)
	}
	hw := hardware[arch]
	cmd := exec.Command("timeout", "3600", hw.program, "-machine", hw.board,
		"-accel", "tcg,thread=multi,tb-size=1024",
		"-cpu", hw.cpu, "-smp", "2", "-m", "3072", "-nodefaults", "-display", "none", "-monitor", "none",
		"-serial", "file:"+filepath.Join(m.files, "console"),
		"-kernel", filepath.Join(m.files, "kernel"), "-initrd", filepath.Join(m.files, "initrd"),
		"-append", "root=/dev/vda rw mitigations=off init_on_alloc=0 "+hw.kernelFlags+offline,
		"-device", "virtio-rng-pci",
		"-drive", "if=virtio,format=raw,snapshot=on,file="+filepath.Join(m.files, "disk"),
		"-drive", "if=virtio,format=raw,readonly=on,file="+pack(t, files),
		"-netdev", forward, "-device", "virtio-net-pci,netdev=net,romfile=")
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	if err := cmd.Start(); err != nil {
		t.Fatalf("start the machine: %v", err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // timeout passes it on
		_ = cmd.Wait()
		if t.Failed() && complaints.Len() > 0 {
			t.Log(complaints.String())
		}
	})
	m.awaitBoot(t.Context(), t.Fatalf)
	if err := m.run(t.Context(), "tar -xf /dev/vdb -C /", nil, os.Stderr, os.Stderr); err != nil {
		t.Fatalf("unpack the files on the machine: %v", err)
	}
	return m
}

// pack writes files into an archive that serves as a second disk: SSH would take minutes for them under emulation.
func pack(t *testing.T, files map[string]string) string {
	t.Helper()
	disk, err := os.Create(filepath.Join(t.TempDir(), "files.tar"))
	if err != nil {
		t.Fatal(err)
	}
	archive := tar.NewWriter(disk)
	for to, from := range files {
		content, err := os.ReadFile(from)
		if err == nil {
			err = archive.WriteHeader(&tar.Header{Name: to, Mode: 0o755, Size: int64(len(content))})
		}
		if err == nil {
			_, err = archive.Write(content)
		}
		if err != nil {
			t.Fatalf("pack %s: %v", from, err)
		}
	}
	if err := errors.Join(archive.Close(), disk.Close()); err != nil {
		t.Fatal(err)
	}
	return disk.Name()
}

// freePort returns a port on which nothing listens.
func freePort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port
}

// awaitBoot waits until systemd has started everything that it starts.
func (m *machine) awaitBoot(ctx context.Context, fail func(string, ...any)) {
	var last bytes.Buffer
	for end := time.Now().Add(bootTime); time.Now().Before(end); time.Sleep(time.Second) {
		last.Reset()
		try, cancel := context.WithTimeout(ctx, time.Minute)
		err := m.run(try, "systemctl is-system-running --wait", nil, &last, &last)
		cancel()
		if err == nil {
			return
		}
		if last.String() == "degraded\n" {
			_ = m.run(ctx, "systemctl --failed --no-pager", nil, &last, &last)
			break
		}
	}
	fail("the machine has not started: %s", last.String())
}

// run runs a shell's command line on the machine.
func (m *machine) run(ctx context.Context, line string, in io.Reader, out, complaints io.Writer) error {
	cmd := exec.CommandContext(ctx, "ssh", "-i", filepath.Join(m.files, "key"), "-p", fmt.Sprint(m.ports[sshPort]),
		"-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR",
		"-o", "ConnectTimeout=30", "-o", "ControlMaster=auto", "-o", "ControlPersist=60",
		"-o", "ControlPath="+filepath.Join(m.own, "ssh"), "root@127.0.0.1", line)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, complaints
	cmd.WaitDelay = time.Second // the shared connection keeps the streams open
	err := cmd.Run()
	if errors.Is(err, exec.ErrWaitDelay) {
		return nil
	}
	return err
}
