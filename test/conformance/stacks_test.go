//go:build lab

package conformance

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/sys/unix"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestStacks deploys stacks of real programs, as people have them, on three managers and a worker.
func TestStacks(t *testing.T) {
	images := stackImages(t)
	cli := clients(t)[0]
	l := labtest.Up(t, lab.Config{Hosts: 4, Dir: "/run/shoal-stacks", Prefix: "sstk", Subnet: "10.87.0.0/24"})
	runStacks(t, l, cli, "stacks", images)
}

// TestNFS moves a database between nodes. Its files are on the last host, which runs no tasks of the stack.
func TestNFS(t *testing.T) {
	images := stackImages(t)
	if errors.Is(unix.Mount("x", t.TempDir(), "nfs", 0, ""), unix.ENODEV) { // any other error comes from NFS
		need.Feature(t, "nfs", errors.New("this kernel has no NFS"))
	}
	cli := clients(t)[0]
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-nfs", Prefix: "snfs", Subnet: "10.88.0.0/24"})
	serveNFS(t, l)
	runStacks(t, l, cli, "nfs", images)
}

// stackImages returns the directory of the images that test/system/stacks/build makes.
func stackImages(t *testing.T) string {
	dir := filepath.Join(labtest.Cache(t), "stacks")
	if _, err := os.Stat(filepath.Join(dir, "wordpress.tar")); err != nil {
		need.Feature(t, "stack-images", fmt.Errorf("%w: test/system/stacks/build makes it", err))
	}
	return dir
}

// runStacks runs the scripts of a directory below testdata. It also works in a virtual machine, which starts tests in
// the repository's root.
func runStacks(t *testing.T, l *lab.Lab, cli client, scripts, images string) {
	tests := filepath.Join(filepath.Dir(labtest.Cache(t)), "test")
	p := params(l, cli, map[string]string{
		"IMAGES": images, "STACKS": filepath.Join(filepath.Dir(tests), "examples"),
		"PATIENCE": "3m", // nodes copy large images
	})
	p.Dir = filepath.Join(tests, "conformance", "testdata", scripts)
	testscript.RunT(labtest.OneByOne{T: t}, p)
}

// serveNFS makes the last host of the lab a server for the others, until the test ends.
func serveNFS(t *testing.T, l *lab.Lab) {
	hosts := l.Hosts()
	server := hosts[len(hosts)-1]
	program := filepath.Join(filepath.Dir(labtest.Cache(t)), "test", "system", "stacks", "nfs-server")
	args := []string{"unshare", "--mount", program, t.TempDir()}
	for _, h := range hosts[:len(hosts)-1] {
		args = append(args, h.Address.String())
		// A server tells its clients apart by their host names, and the hosts of a lab have the same.
		name := "mount -t sysfs none /sys && echo " + h.Name + " >/sys/fs/nfs/net/nfs_client/identifier"
		if out, err := h.Command(t.Context(), "unshare", "--mount", "sh", "-c", name).CombinedOutput(); err != nil {
			t.Fatalf("name the NFS client of %s: %v: %s", h.Name, err, out)
		}
	}
	cmd := server.Command(context.Background(), args...)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(input.Close(), cmd.Wait()) }) // the server ends with its input
	if line, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		t.Fatalf("nfs-server says %q: %v", line, err)
	}
}
