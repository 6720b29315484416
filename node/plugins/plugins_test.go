package plugins

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/volume"
	"shoal/test/framework/stall"
)

// A plugin is installed, enabled, used, disabled and removed.
func TestLife(t *testing.T) {
	b := newBench(t)
	ctx := t.Context()
	id := b.install("team/shelf", "shelf")
	b.refused(b.Install(ctx, "shelf:latest", Request{Remote: "team/shelf"}, discard{}), api.Conflict,
		"plugin shelf:latest already exists")
	create := func(driver string) error {
		_, err := b.volumes.Create(ctx, volume.Spec{Name: "books", Driver: driver})
		return err
	}
	b.refused(create("shelf"), api.Conflict, "plugin shelf:latest found but disabled")
	b.must(b.Enable(ctx, "shelf", 0))
	b.refused(b.Enable(ctx, id[:6], 0), api.Conflict, "plugin shelf:latest is enabled")

	b.must(create("shelf"))
	b.must(create("shelf:latest"))
	use := volume.Use{Spec: volume.Spec{Name: "books"}, Container: "c", Task: "t", Target: "/data"}
	mounted, err := b.volumes.Mount(ctx, use)
	b.must(err)
	if want := filepath.Join(b.dir, "plugins", id, propagatedDir, "books"); mounted.Path != want ||
		mounted.Driver != "shelf:latest" {
		t.Errorf("mounted %+v, not %s", mounted, want)
	}
	if got, err := b.volumes.Get(ctx, "books"); err != nil || got.Mountpoint != mounted.Path {
		t.Errorf("volume %+v %v", got, err)
	}

	b.refused(b.Disable(ctx, "shelf", false), api.Conflict,
		"plugin shelf:latest is in use: it provides the volume books, which container c uses. Remove its volumes first")
	b.refused(b.Remove(ctx, "shelf", false), api.Conflict, "is in use")
	b.must(b.volumes.Unmount(ctx, "t"))
	b.must(b.volumes.Release(ctx, "c", false))
	b.must(b.volumes.Remove(ctx, "books", false))
	b.refused(b.Remove(ctx, "shelf", false), api.Conflict, "plugin shelf:latest is enabled")
	b.must(b.Disable(ctx, "shelf", false))
	b.refused(b.Disable(ctx, "shelf", false), api.Conflict, "already disabled")
	b.must(b.Remove(ctx, "shelf", false))
	left, err := os.ReadDir(filepath.Join(b.dir, "plugins"))
	if err != nil || len(left) > 0 || len(b.kernel.mounts) > 0 {
		t.Errorf("left %v %v, mounted %v", left, err, b.kernel.mounts)
	}
	want := []string{"pull shelf:latest", "enable shelf:latest", "disable shelf:latest", "remove shelf:latest"}
	if !slices.Equal(b.events, want) {
		t.Errorf("events %q", b.events)
	}
}

func TestRefusals(t *testing.T) {
	b := newBench(t)
	ctx := t.Context()
	_, err := b.Privileges(ctx, "team/net", "")
	b.refused(err, api.Unimplemented, "plugin team/net:latest has the type docker.networkdriver/1.0, but Shoal "+
		"supports only volume plugins")
	var disks plugin.Config
	disks.Interface.Types = []plugin.CapabilityID{{Prefix: "docker", Capability: "csinode", Version: "1.0"}}
	b.refused(check("disks", &disks), api.Unimplemented, "listens on /run/shoal/csi/NAME.sock")
	_, err = b.Privileges(ctx, "web:1", "")
	b.refused(err, api.Invalid, "web:1 is not a plugin")
	_, err = b.Privileges(ctx, "nope", "")
	b.refused(err, api.NotFound, "pull access denied for nope")
	b.refused(b.Install(ctx, "shelf", Request{Remote: "team/shelf"}, discard{}), api.Forbidden,
		"incorrect privileges: plugin team/shelf:latest requires network [host], mount [")
	_, err = b.Get("shelf")
	b.refused(err, api.NotFound, `plugin "shelf" not found`)
	if left, err := os.ReadDir(filepath.Join(b.dir, "plugins")); err != nil || len(left) > 0 {
		t.Errorf("left %v %v", left, err)
	}

	b.mute = true
	id := b.install("team/shelf", "shelf")
	b.refused(b.Enable(ctx, "shelf", 100*time.Millisecond), api.Unavailable, "is not listening on its socket")
	if got, err := b.Get("shelf"); err != nil || got.Enabled {
		t.Errorf("enabled: %v %v", got.Enabled, err)
	}
	if _, err := b.runtime.Get(ctx, id); api.KindOf(err) != api.NotFound {
		t.Errorf("its container is left: %v", err)
	}
}

// What users set, and what the configuration says, reaches the container.
func TestContainer(t *testing.T) {
	b := newBench(t)
	ctx := t.Context()
	id := b.install("team/shelf", "shelf")
	state := filepath.Join(b.dir, "mine")
	b.refused(b.Set(ctx, "shelf", []string{"FIXED=2"}), api.Invalid, `"FIXED" is not settable`)
	b.refused(b.Set(ctx, "shelf", []string{"state=mine"}), api.Invalid, `at /state is not an absolute path: "mine"`)
	b.must(b.Set(ctx, "shelf", []string{"DEBUG=1", "state.source=" + state, "args=-a -b"}))
	b.refused(b.Enable(ctx, "shelf", 0), api.Invalid, "bind source path does not exist: "+state)
	b.must(os.Mkdir(state, 0o755))
	b.must(b.Enable(ctx, "shelf", 0))
	b.refused(b.Set(ctx, "shelf", []string{"DEBUG=2"}), api.Conflict, "cannot set on an active plugin")
	c := b.spec(id)
	if !slices.Equal(c.Env, []string{"HOSTNAME", "FIXED=1", "DEBUG=1"}) ||
		!slices.Equal(c.Args, []string{"-a", "-b"}) ||
		!slices.Equal(c.CapAdd, []string{"CAP_SYS_ADMIN"}) || !slices.Equal(c.Access.Devices, []string{"/dev/null"}) ||
		c.Access.NewNetwork {
		t.Errorf("container %+v, access %+v", c, c.Access)
	}
	want := runtime.Mount{Type: "bind", Source: state, Target: "/state", ReadOnly: true, ReadOnlyNonRecursive: true,
		Options: "nosuid", Propagation: "rslave"}
	if got := c.MountAt("/state"); got == nil || *got != want || c.MountAt("/key") != nil {
		t.Errorf("mounts %+v", c.Mounts)
	}
}

// An enabled plugin runs again after its end, after a restart of the daemon, and after one of the machine.
func TestRestart(t *testing.T) {
	b := newBench(t)
	ctx := t.Context()
	id := b.install("team/shelf", "shelf")
	b.must(b.Enable(ctx, "shelf", 0))
	began := func() time.Time {
		st, err := b.runtime.Get(ctx, id)
		if err != nil || st.State != runtime.Running {
			return time.Time{}
		}
		return st.StartedAt
	}
	first := began()
	b.open()
	if !began().Equal(first) {
		t.Error("a restart of the daemon has stopped the plugin")
	}
	b.must(b.runtime.Exit(id, 1))
	for timeout := stall.After(20 * time.Second); !began().After(first); time.Sleep(10 * time.Millisecond) {
		if timeout.Expired() {
			t.Fatal("the plugin is not started again")
		}
	}
	b.must(b.Halt(ctx))
	if _, err := b.runtime.Get(ctx, id); api.KindOf(err) != api.NotFound || len(b.kernel.mounts) > 0 {
		t.Errorf("a halted plugin leaves its container (%v) and %q", err, b.kernel.mounts)
	}
	b.open()
	if began().IsZero() {
		t.Error("the plugin does not run after a halt of the node")
	}
	b.Close()
	b.runtime.KillAll()
	b.kernel.mounts = nil
	b.open()
	if _, err := b.volumes.Create(ctx, volume.Spec{Name: "books", Driver: "shelf"}); err != nil {
		t.Errorf("after a restart of the machine: %v", err)
	}
	b.must(b.Remove(ctx, "shelf", true))
	b.open()
	if len(b.List()) > 0 {
		t.Error("a removed plugin is back")
	}
}

// What a dead process has served is unmounted before the next one starts. Other mounts are the kernel's, and stay.
func TestCrash(t *testing.T) {
	b := newBench(t)
	id := b.install("team/shelf", "shelf")
	b.must(b.Enable(t.Context(), "shelf", 0))
	volumes := filepath.Join(b.dir, "plugins", id, propagatedDir)
	alive, dead := filepath.Join(volumes, "disk"), filepath.Join(volumes, "ssh")
	b.kernel.mu.Lock()
	b.kernel.mounts, b.kernel.served = append(b.kernel.mounts, alive, dead), []string{dead}
	b.kernel.mu.Unlock()
	b.must(b.runtime.Exit(id, 1))
	for timeout := stall.After(20 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		left, err := b.kernel.MountsBelow(b.dir)
		b.must(err)
		if slices.Equal(left, []string{alive, volumes}) {
			break
		}
		if timeout.Expired() {
			t.Fatalf("mounted %q", left)
		}
	}
	b.must(b.Disable(t.Context(), "shelf", false))
	if left, err := b.kernel.MountsBelow(b.dir); err != nil || len(left) > 0 {
		t.Errorf("a disabled plugin leaves %q %v", left, err)
	}
}

// The daemon may be killed while it enables or disables a plugin.
func TestInterrupted(t *testing.T) {
	b := newBench(t)
	id := b.install("team/shelf", "shelf")
	b.must(b.Enable(t.Context(), "shelf", 0))
	b.Close()
	r, err := b.find("shelf")
	b.must(err)
	_, err = b.change(r, func(r *record) { r.Enabled = false })
	b.must(err)
	b.open()
	left, err := b.kernel.MountsBelow(b.dir)
	if _, there := b.runtime.Get(t.Context(), id); api.KindOf(there) != api.NotFound || err != nil || len(left) > 0 {
		t.Errorf("left: container %v, mounts %q %v", there, left, err)
	}
}

func TestUpgrade(t *testing.T) {
	b := newBench(t)
	ctx := t.Context()
	id := b.install("team/shelf", "shelf")
	b.must(b.Set(ctx, "shelf", []string{"DEBUG=1", "args=-a"}))
	granted, err := b.Privileges(ctx, "team/shelf:2", "")
	b.must(err)
	q := Request{Remote: "team/shelf:2", Granted: granted}
	b.must(b.Enable(ctx, "shelf", 0))
	b.refused(b.Upgrade(ctx, "shelf", q, discard{}), api.Conflict, "plugin must be disabled before upgrading")
	b.must(b.Disable(ctx, "shelf", false))
	var said bytes.Buffer
	b.must(b.Upgrade(ctx, "shelf", q, &said))
	if !strings.Contains(said.String(), `setting \"DEBUG\" not found`) {
		t.Errorf("said %s", said.String())
	}
	b.open()
	got, err := b.Get(id)
	if err != nil || got.PluginReference != "docker.io/team/shelf:2" ||
		!slices.Equal(got.Settings.Args, []string{"-a"}) ||
		!slices.Equal(got.Settings.Env, []string{"FIXED=1"}) {
		t.Errorf("upgraded %+v %v", got, err)
	}
	if files, err := filepath.Glob(filepath.Join(b.dir, "plugins", id, filesPrefix+"*")); len(files) != 1 {
		t.Errorf("files of %v %v", files, err)
	}
	b.must(b.Enable(ctx, "shelf", 0))
}

// A plugin whose record is damaged can be removed, and says so.
func TestDamage(t *testing.T) {
	b := newBench(t)
	id := b.install("team/shelf", "shelf")
	b.must(os.WriteFile(filepath.Join(b.dir, "plugins", id, recordFile), []byte("garbage"), 0o600))
	b.open()
	b.refused(b.Enable(t.Context(), id, 0), api.Internal, "remove the plugin and install it again")
	b.must(b.Remove(t.Context(), id, false))
}

func TestSettings(t *testing.T) {
	c := parse(t, strings.ReplaceAll(shelfConfig, "STATE", "/state"))
	c.Mounts[0].Settable = []string{"source", "options"}
	for typed, want := range map[string]string{
		"=1": "invalid format", "nope=1": `setting "nope" not found`, "FIXED=1": `"FIXED" is not settable`,
		"DEBUG.path=1": `"DEBUG.path" is not settable`, "state=/x": "multiple fields are settable",
		"state.options=x": `"state.options" is not settable`,
	} {
		if _, err := settingsOf(&c, []string{typed}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, not %s", typed, err, want)
		}
	}
	s, err := settingsOf(&c, withSetting(withSetting(nil, "fuse=/dev/zero"), "fuse=/dev/fuse"))
	if err != nil || *s.Devices[0].Path != "/dev/fuse" || *c.Linux.Devices[0].Path != "/dev/null" {
		t.Errorf("settings %+v %v", s, err)
	}
}

func TestPrivileges(t *testing.T) {
	c := parse(t, shelfConfig)
	c.IpcHost, c.PidHost, c.Linux.AllowAllDevices = true, true, true
	var names []string
	needed := privileges(&c)
	for _, p := range needed {
		names = append(names, p.Name)
	}
	if !slices.Equal(names, []string{"network", "host ipc namespace", "host pid namespace", "mount", "mount",
		"device", "allow-all-devices", "capabilities"}) {
		t.Errorf("privileges %q", names)
	}
	turned := slices.Clone(needed)
	slices.Reverse(turned)
	if !same(needed, turned) || same(needed, needed[1:]) || !same(nil, plugin.Privileges{}) {
		t.Error("lists of privileges are not compared as sets")
	}
}
