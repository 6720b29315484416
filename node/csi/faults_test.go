package csi

import (
	"context"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"shoal/control/api"
)

// TestDriverHangs: a call that hangs is given up and repeated, and the volume is made once.
func TestDriverHangs(t *testing.T) {
	c := newCluster(t, "n1")
	answer := make(chan struct{})
	c.before("CreateVolume", func() error { <-answer; return nil })
	c.eventually("given up", func() bool { return strings.Contains(c.volume.Error, "failed to create the volume: ") })
	close(answer)
	c.eventually("made", func() bool { return c.volume.Created() && c.volume.Error == "" })
	if made := c.storage.Volumes(); len(made) != 1 {
		t.Errorf("the driver has %v", made)
	}
}

// TestLateMount: what a driver mounts after the node has stopped waiting is unmounted with the task.
func TestLateMount(t *testing.T) {
	c := newCluster(t, "n1")
	c.eventually("made", func() bool { return c.volume.Created() })
	asked, answer, mounted := make(chan struct{}), make(chan struct{}), make(chan struct{})
	c.before("NodePublishVolume", func() error { close(asked); <-answer; return nil })
	c.answer(func(method string, _ any) {
		if method == "NodePublishVolume" {
			close(mounted)
		}
	})
	c.run("t1", "n1")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	n := c.nodes["n1"]
	go func() {
		_, err := n.Mount(ctx, "v1", "t1", "/data", false)
		done <- err
	}()
	c.eventually("asked", func() bool {
		select {
		case <-asked:
			return true
		default:
			return false
		}
	})
	cancel()
	if err := <-done; err == nil {
		t.Fatal("the mount succeeds although its caller has gone")
	}
	close(answer)
	<-mounted
	if err := n.Unmount(t.Context(), "t1"); err != nil {
		t.Fatal(err)
	}
	c.end("t1")
	c.remove(api.VolumeRemoval{Requested: true})
	c.eventually("deleted", func() bool { return c.volume == nil })
}

// TestDriverGoesAway: if the driver of the node that makes the calls is away or ill, another node makes them.
func TestDriverGoesAway(t *testing.T) {
	for name, how := range map[string]struct{ leave, comeBack func(*cluster, *node) }{
		"stopped": {
			func(_ *cluster, n *node) { n.stop() },
			func(c *cluster, n *node) { c.startDriver(n) },
		},
		"killed, so that its socket stays": {
			func(c *cluster, n *node) {
				n.stop()
				l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(n.dir, "disks.sock"), Net: "unix"})
				if err != nil {
					c.t.Fatal(err)
				}
				l.SetUnlinkOnClose(false)
				_ = l.Close()
			},
			func(c *cluster, n *node) {
				_ = os.Remove(filepath.Join(n.dir, "disks.sock")) // as every driver does
				c.startDriver(n)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, "n1", "n2")
			c.eventually("made", func() bool { return c.volume.Created() })
			maker := c.nodes[c.volume.Controller]
			how.leave(c, maker)
			c.eventually("missed", func() bool { return maker.CSIInfo("disks") == nil })
			other := "n1"
			if maker.ID == other {
				other = "n2"
			}
			c.run("t1", other)
			if _, err := c.mount("t1", other); err != nil {
				t.Fatal(err)
			}
			how.comeBack(c, maker)
			c.eventually("back", func() bool { return maker.CSIInfo("disks") != nil })
		})
	}
}

// TestIllDriver: a driver that answers but cannot work is not used until it can.
func TestIllDriver(t *testing.T) {
	c := newCluster(t, "n1")
	c.set("Probe", status.Error(codes.FailedPrecondition, "no license"))
	n := c.nodes["n1"]
	c.eventually("not used", func() bool { return n.CSIInfo("disks") == nil && !n.HasController("disks") })
	if _, err := n.drivers.get("disks"); err == nil || !strings.Contains(err.Error(), "no license") {
		t.Errorf("nobody says why: %v", err)
	}
	c.set("Probe", nil)
	c.eventually("used again", func() bool { return n.CSIInfo("disks") != nil })
}

// TestNonsense: no answer of a driver makes the managers refuse the node's report, and none is believed that makes no
// sense.
func TestNonsense(t *testing.T) {
	large := map[string]string{"x": strings.Repeat("x", 1<<20)}
	for words, change := range map[string]func(*spec.Volume){
		"larger than max":    func(v *spec.Volume) { v.VolumeContext = large },
		"control characters": func(v *spec.Volume) { v.VolumeId = "disk\x00" },
		"without an ID":      func(v *spec.Volume) { v.VolumeId = "" },
		"maximum is 16384":   func(v *spec.Volume) { v.VolumeId = strings.Repeat("x", 20<<10) },
	} {
		t.Run(words, func(t *testing.T) {
			c := newCluster(t, "n1")
			c.answer(func(_ string, answer any) {
				if made, is := answer.(*spec.CreateVolumeResponse); is {
					change(made.Volume)
				}
			})
			c.eventually("refused", func() bool { return strings.Contains(c.volume.Error, words) })
			c.answer(nil)
			c.eventually("made", func() bool { return c.volume.Created() })
		})
	}
}

// TestRestart: a node whose shoald starts again gives back what tasks of the earlier run have mounted, once the
// managers have told it what that is.
func TestRestart(t *testing.T) {
	c := newCluster(t, "n1")
	c.eventually("made", func() bool { return c.volume.Created() })
	c.run("t1", "n1")
	path, err := c.mount("t1", "n1")
	if err != nil {
		t.Fatal(err)
	}
	n := c.nodes["n1"]
	c.mu.Lock()
	c.startStore(n)
	c.mu.Unlock()
	if err := n.Unmount(t.Context(), "t1"); api.KindOf(err) != api.Unavailable {
		t.Errorf("before the managers have told anything: %v", err)
	}
	c.eventually("found", func() bool { return n.CSIInfo("disks") != nil })
	if again, err := c.mount("t1", "n1"); err != nil || again != path {
		t.Errorf("the task has %s, and then %s: %v", path, again, err)
	}
	if err := n.Unmount(t.Context(), "t1"); err != nil {
		t.Fatal(err)
	}
	c.end("t1")
	c.remove(api.VolumeRemoval{Requested: true})
	c.eventually("deleted", func() bool { return c.volume == nil })
}

// TestNodeDies: a volume stays with a node that is down, and goes on once that is removed from the swarm.
func TestNodeDies(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	c.eventually("made", func() bool { return c.volume.Created() })
	c.run("t1", "n1")
	if _, err := c.mount("t1", "n1"); err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	c.tasks[0].DesiredState = "shutdown"
	c.nodes["n1"].Status.State = "down"
	c.mu.Unlock()
	c.run("t2", "n2")
	c.plan()
	if p := c.volume.Publication("n2"); p != nil {
		t.Errorf("two nodes get the volume: %+v", p)
	}
	name := c.volume.Info.VolumeID
	if got := c.storage.AttachedTo(name); !slices.Equal(got, []string{"n1"}) {
		t.Errorf("the nodes %v have the disk", got)
	}
	c.mu.Lock()
	delete(c.nodes, "n1")
	c.mu.Unlock()
	if _, err := c.mount("t2", "n2"); err != nil {
		t.Fatal(err)
	}
	if got := c.storage.AttachedTo(name); !slices.Equal(got, []string{"n2"}) {
		t.Errorf("the nodes %v have the disk", got)
	}
}

// TestSecretsStayInMemory: a driver that repeats its secrets in an error brings them neither to users and logs nor to a
// disk.
func TestSecretsStayInMemory(t *testing.T) {
	c := newCluster(t, "n1")
	c.secret.Spec.Data = []byte("sesame\n") // as from a file
	c.set("ControllerPublishVolume", status.Error(codes.Unauthenticated, "wrong password sesame"))
	c.run("t1", "n1")
	c.eventually("refused", func() bool {
		p := c.volume.Publication("n1")
		return p != nil && strings.HasSuffix(p.Error, "wrong password (secret)")
	})
	c.set("ControllerPublishVolume", nil)
	c.set("NodeStageVolume", status.Error(codes.Unauthenticated, "wrong password sesame"))
	if _, err := c.mount("t1", "n1"); err == nil || !strings.HasSuffix(err.Error(), "wrong password (secret)") {
		t.Errorf("the task hears %v", err)
	}
	if strings.Contains(c.log.String(), "sesame") {
		t.Errorf("the log has the secret: %s", c.log.String())
	}
	err := filepath.WalkDir(c.nodes["n1"].dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			t.Errorf("the node keeps the file %s", path)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

// TestClear: a node that leaves its swarm keeps no mount, and does not need its drivers for that.
func TestClear(t *testing.T) {
	c := newCluster(t, "n1")
	c.eventually("made", func() bool { return c.volume.Created() })
	c.run("t1", "n1")
	path, err := c.mount("t1", "n1")
	if err != nil {
		t.Fatal(err)
	}
	n := c.nodes["n1"]
	n.stop()
	if err := n.Clear(t.Context()); err != nil {
		t.Fatal(err)
	}
	if left, _ := filepath.Glob(filepath.Join(n.dir, "volumes", "*")); len(left) > 0 || n.kernel.Source(path) != path {
		t.Errorf("the node still has %v", left)
	}
	if len(c.storage.Volumes()) != 1 {
		t.Error("the driver has lost the data")
	}
}
