// Package runtimetest contains the test suite that every runtime must pass, and the test program that runs in the
// suite's containers. It does not depend on a particular runtime.
package runtimetest

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/node/runtime"
)

// Timeout bounds every wait of the suite; a slow kernel gets a lot.
const Timeout = 60 * time.Second

// Archive returns the suite's image as a docker-archive with the given name. Its program is the running test binary.
func Archive(t testing.TB, name string) io.Reader {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(self)
	if err != nil {
		t.Fatal(err)
	}
	var raw bytes.Buffer
	config := dockerspec.DockerOCIImageConfig{}
	config.Entrypoint, config.Shell = []string{Program}, []string{"/bin/ash", "-c"}
	config.ExposedPorts, config.Volumes = map[string]struct{}{"80/tcp": {}}, map[string]struct{}{Data: {}}
	config.Healthcheck = &container.HealthConfig{
		Test: []string{"CMD", Program, "exit", "0"}, Interval: time.Second, Retries: 2,
	}
	passwd := "root:x:0:0::/root:/bin/sh\nanna:x:1000:1001::/home/anna:/bin/sh\n"
	group := "root:x:0:\nanna:x:1001:\nboats:x:2000:anna\n"
	ofData := &tar.Header{Uid: os.Getuid() + owner, Gid: os.Getgid() + owner}
	err = WriteImage(&raw, fstest.MapFS{
		Program[1:]:        {Data: program, Mode: 0o755},
		"etc/passwd":       {Data: []byte(passwd), Mode: 0o644},
		"etc/group":        {Data: []byte(group), Mode: 0o644},
		Data[1:]:           {Mode: fs.ModeDir | 0o750, Sys: ofData},
		Data[1:] + "/seed": {Data: []byte("seed"), Mode: 0o644, Sys: ofData},
	}, config, name)
	if err != nil {
		t.Fatal(err)
	}
	return &raw
}

// NewID returns a random container id.
func NewID() string {
	var raw [32]byte
	if _, err := rand.Read(raw[:]); err != nil {
		panic(err)
	}
	return hex.EncodeToString(raw[:])
}

// Case is one runtime under test with the suite's image loaded.
type Case struct {
	*testing.T
	Runtime runtime.Runtime
}

// Ctx returns a context that ends after Timeout.
func (c *Case) Ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	c.Cleanup(cancel)
	return ctx
}

// Container returns the specification of a container of the suite's image. The container is removed at the end of the
// test.
func (c *Case) Container(args ...string) runtime.Container {
	spec := runtime.Container{
		ID: NewID(), Name: "web.1.x", Image: Image, Args: args, Hostname: "web",
		Labels:  map[string]string{"shoal.task": "t1"},
		LogPath: filepath.Join(c.TempDir(), "log", "out"),
	}
	c.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Timeout)
		defer cancel()
		if err := c.Runtime.Remove(ctx, spec.ID); err != nil {
			c.Errorf("remove: %v", err)
		}
	})
	return spec
}

// Start creates and starts a container.
func (c *Case) Start(spec runtime.Container) {
	c.Helper()
	c.must(c.Runtime.Create(c.Ctx(), spec))
	pid, err := c.Runtime.Start(c.Ctx(), spec.ID)
	c.must(err)
	if pid <= 0 {
		c.Fatalf("pid %d", pid)
	}
	if spec.Args[0] == "run" || spec.Args[0] == "stubborn" {
		c.Logged(spec, ready)
	}
}

// Logged waits until the container's log has an entry with the text.
func (c *Case) Logged(spec runtime.Container, text string) {
	c.Helper()
	ctx := c.Ctx()
	for {
		raw, err := os.ReadFile(spec.LogPath)
		if strings.Contains(string(raw), `"log":"`+text) {
			return
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			c.Fatalf("the log has no %q: %s %v", text, raw, err)
		}
	}
}

// End waits until the container has exited.
func (c *Case) End(id string) runtime.Status {
	c.Helper()
	status, err := c.Runtime.Wait(c.Ctx(), id)
	c.must(err)
	if status.State != runtime.Exited || status.FinishedAt.IsZero() || status.PID != 0 {
		c.Fatalf("after the end: %+v", status)
	}
	return status
}

func (c *Case) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// refused checks that an error has both classes.
func (c *Case) refused(err, class error, kind api.ErrorKind) {
	c.Helper()
	if !errors.Is(err, class) || api.KindOf(err) != kind {
		c.Errorf("error %v is not %v and %s", err, class, kind)
	}
}

// Suite runs every test on the runtime that open returns. open is called once, and its runtime must be empty.
func Suite(t *testing.T, open func(t *testing.T) runtime.Runtime) {
	r := open(t)
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	names, err := r.Load(ctx, Archive(t, Image))
	if err != nil || len(names) != 1 || names[0] != Image {
		t.Fatalf("load: %v %v", names, err)
	}
	for _, test := range []struct {
		name string
		run  func(*Case)
	}{
		{"version", testVersion}, {"images", testImages}, {"tags", testTags}, {"moved tag", testMovedTag},
		{"save", testSave}, {"no name", testNoName}, {"commit", testCommit}, {"image use", testImageUse},
		{"a damaged image leaves no name", testDamagedImage},
		{"missing image", testMissingImage},
		{"fetch", testFetch},
		{"life", testLife}, {"exit code", testExitCode}, {"stop", testStop}, {"stubborn", testStubborn},
		{"kill", testKill}, {"refusals", testRefusals}, {"remove running", testRemoveRunning},
		{"remove while waiting", testRemoveWhileWaiting}, {"image in use", testImageInUse}, {"list", testList},
		{"log limits", testLogLimits}, {"files", testFiles},
		{"attach", testAttach}, {"attach before start", testAttachBeforeStart}, {"attach late", testAttachLate},
		{"attach refusals", testAttachRefusals}, {"attach and remove", testAttachAndRemove}, {"recreate", testRecreate},
		{"attach and recreate", testAttachAndRecreate}, {"mark lost", testMarkLost}, {"restore", testRestore},
		{"exec", testExec}, {"exec hangs", testExecHangs}, {"exec refusals", testExecRefusals},
		{"exec outlives nothing", testExecEnds}, {"copy from image", testCopyFromImage}, {"root directory", testRootFS},
		{"process", testProcess}, {"process left", testProcessLeft}, {"process refusals", testProcessRefusals},
		{"pause", testPause}, {"stats", testStats}, {"rename", testRename},
		{"join", testJoin}, {"option refusals", testOptionRefusals},
		{"file system", testFileSystem}, {"files stay inside", testFilesStayInside},
	} {
		t.Run(strings.ReplaceAll(test.name, " ", "-"), func(t *testing.T) { test.run(&Case{T: t, Runtime: r}) })
	}
}
