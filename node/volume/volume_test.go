package volume

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/control/api"
)

// A volume is made for the first task, mounted once for all, unmounted after the last, and removed when no container
// refers to it.
func TestLife(t *testing.T) {
	b := newBench(t)
	one, two := on("data", "c1"), on("data", "c2")
	one.Options = options("type", "nfs", "o", "addr=192.0.2.1,rw", "device", ":/export")
	one.Labels = options("team", "blue")
	for _, u := range []Use{one, two, one} {
		if path := b.use(u); path != b.data("data") {
			t.Errorf("mounted at %s", path)
		}
	}
	if got := b.kernel.how[b.data("data")]; len(b.kernel.mounts) != 1 || got != ":/export nfs addr=192.0.2.1,rw" {
		t.Errorf("mounts %q, %s", b.kernel.mounts, got)
	}
	b.open()
	v, err := b.Get(t.Context(), "data")
	b.must(err)
	if v.Labels["team"] != "blue" || v.Options["type"] != "nfs" || v.Driver != "local" || len(v.Containers) != 2 {
		t.Errorf("after a restart: %+v", v)
	}
	b.must(b.Unmount(t.Context(), one.Task))
	if len(b.kernel.mounts) != 1 {
		t.Error("unmounted under a task")
	}
	b.must(b.Unmount(t.Context(), two.Task))
	if len(b.kernel.mounts) != 0 {
		t.Error("still mounted after the last task")
	}
	b.refused(b.Remove(t.Context(), "data", true), api.Conflict, "remove data: volume is in use - [c1, c2]")
	b.must(b.Release(t.Context(), "c1", true))
	b.must(b.Release(t.Context(), "c2", true))
	b.must(b.Remove(t.Context(), "data", false))
	b.refused(b.Remove(t.Context(), "data", false), api.NotFound, "get data: no such volume")
	b.must(b.Remove(t.Context(), "data", true))
	if exists(filepath.Join(b.dir, "data")) {
		t.Error("the directory is still there")
	}
	if want := []string{"create data", "mount data", "destroy data"}; !slices.Equal(unique(b.events), want) {
		t.Errorf("events %q", b.events)
	}
}

func unique(events []string) (out []string) {
	for _, e := range events {
		if !slices.Contains(out, e) && !strings.HasPrefix(e, "unmount") {
			out = append(out, e)
		}
	}
	return out
}

// What cannot be mounted is refused. It never becomes a directory of the node.
func TestRefusals(t *testing.T) {
	b := newBench(t)
	for text, spec := range map[string]Spec{
		`plugin "nope" not found`:             {Driver: "nope"},
		`invalid option: "typo"`:              {Options: options("typo", "nfs")},
		`missing required option: "device"`:   {Options: options("type", "nfs", "o", "addr=192.0.2.1")},
		`missing required option: "type"`:     {Options: options("type", "", "device", "", "o", "")},
		"quota size requested but no quota":   {Options: options("size", "1g")},
		"requires the option o: bind":         {Options: options("type", "none", "device", "/disk")},
		"port not allowed in CIFS device URL": {Options: options("type", "cifs", "device", "//a:1/b", "o", "")},
		"failed to mount local volume":        {Options: options("type", "odd", "device", "x")},
		"no such file or directory":           {Options: options("type", "none", "device", "/no/such", "o", "bind")},
	} {
		u := on("data", "c")
		u.Driver, u.Options = spec.Driver, spec.Options
		if m, err := b.Mount(t.Context(), u); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%+v: %+v, %v, not %s", spec, m, err, text)
		}
		b.must(b.Unmount(t.Context(), u.Task))
		b.must(b.Release(t.Context(), "c", true))
		b.must(b.Remove(t.Context(), "data", true))
	}
	for name, text := range map[string]string{
		"../x": "includes invalid characters for a local volume name", "x": "volume name is too short",
		strings.Repeat("n", 256): "must be 1 to 255 bytes",
	} {
		_, err := b.Create(t.Context(), Spec{Name: name})
		b.refused(err, api.Invalid, text)
	}
	if left, _ := os.ReadDir(b.dir); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// mount(8) would show the password to everybody on the node. The refusal says what the kernel lacks.
func TestUnknownFileSystemWithPassword(t *testing.T) {
	err := mountByProgram("//192.0.2.1/share", t.TempDir(), "cifs", "password=x", unix.ENODEV)
	if !errors.Is(err, unix.ENODEV) || !strings.Contains(err.Error(), "does not support the file system cifs") {
		t.Error(err)
	}
}

// A volume that exists is used only if it is the one that is asked for.
func TestConflicts(t *testing.T) {
	b := newBench(t)
	_, err := b.Create(t.Context(), Spec{Name: "data"})
	b.must(err)
	for range 2 {
		_, err = b.Create(t.Context(), Spec{Name: "data", Driver: "local", Labels: options("a", "b")})
		b.must(err)
	}
	_, err = b.Create(t.Context(), Spec{Name: "data", Options: options("type", "tmpfs", "device", "tmpfs")})
	b.refused(err, api.Conflict, "exists on this node with different options (none)")
	_, err = b.Create(t.Context(), Spec{Name: "data", Driver: "odd"})
	b.refused(err, api.Conflict, "driver 'local' already has volume 'data'")
}

// The options of a volume whose record is damaged are unknown, so nobody can mount it.
func TestDamagedRecord(t *testing.T) {
	b := newBench(t)
	u := on("data", "c")
	u.Options = options("type", "tmpfs", "device", "tmpfs")
	b.use(u)
	b.must(b.Unmount(t.Context(), u.Task))
	write(t, filepath.Join(b.dir, "data", recordFile), "{")
	b.open()
	_, err := b.Mount(t.Context(), on("data", "c"))
	b.refused(err, api.Internal, "the options of volume data are damaged")
	b.must(b.Remove(t.Context(), "data", false))
	b.use(u)
}

// Volumes of earlier versions have no record. The anonymous ones are called after their containers.
func TestEarlierVolumes(t *testing.T) {
	b := newBench(t)
	id := strings.Repeat("ab", 32)
	for _, name := range []string{"data", id + "-var-lib"} {
		b.must(os.MkdirAll(b.data(name), 0o755))
		write(t, filepath.Join(b.data(name), "old"), "")
	}
	b.must(os.MkdirAll(filepath.Join(b.dir, removedPrefix+"gone", "_data"), 0o755))
	b.open()
	if got := b.names(); !slices.Equal(got, []string{id + "-var-lib", "data"}) || exists(filepath.Join(b.dir,
		removedPrefix+"gone")) {
		t.Errorf("volumes %q", got)
	}
	if path := b.use(Use{Container: id, Task: "t", Target: "/var/lib"}); !exists(filepath.Join(path, "old")) {
		t.Errorf("another volume: %s", path)
	}
	b.must(b.Unmount(t.Context(), "t"))
	b.must(b.Release(t.Context(), id, true))
	if got := b.names(); !slices.Equal(got, []string{"data"}) {
		t.Errorf("volumes %q", got)
	}
}

func TestAnonymous(t *testing.T) {
	b := newBench(t)
	u := Use{Container: "c", Task: "t1", Target: "/a/b"}
	first := b.use(u)
	u.Task = "t2"
	if second := b.use(u); second != first {
		t.Errorf("the next start has %s instead of %s", second, first)
	}
	u.Target = "/a-b"
	if other := b.use(u); other == first {
		t.Error("two targets share a volume")
	}
	for _, task := range []string{"t1", "t2"} {
		b.must(b.Unmount(t.Context(), task))
	}
	b.must(b.Release(t.Context(), "c", false))
	if names := b.names(); len(names) != 2 || len(names[0]) != 64 {
		t.Errorf("volumes %q", names)
	}
	pruned, _, err := b.Prune(t.Context(), func(v Volume) bool { _, ok := v.Labels[AnonymousLabel]; return ok })
	if err != nil || len(pruned) != 2 || len(b.names()) != 0 {
		t.Errorf("pruned %q, left %q: %v", pruned, b.names(), err)
	}
}

// A volume that docker volume create has named, or one of another container, stays when a container that asked for it
// by name is removed: at each update of a service it would be lost.
func TestAnonymousUsedByName(t *testing.T) {
	b := newBench(t)
	ways := map[string]func(volume string) error{
		"mount": func(name string) error { _, err := b.Mount(t.Context(), on(name, "c")); return err },
		"refer": func(name string) error { return b.Refer(t.Context(), Spec{Name: name}, "c", "/data") },
		"adopt": func(name string) error { return b.Adopt(t.Context(), name, "c") },
	}
	for name, use := range ways {
		_, err := b.Create(t.Context(), Spec{Name: name, Labels: options(AnonymousLabel, "", "team", "blue")})
		b.must(err)
		b.must(use(name))
	}
	b.must(b.Unmount(t.Context(), "taskc"))
	b.must(b.Release(t.Context(), "c", true))
	if names := b.names(); !slices.Equal(names, []string{"adopt", "mount", "refer"}) {
		t.Errorf("left %q", names)
	}
	if v, err := b.Get(t.Context(), "mount"); err != nil || v.Labels["team"] != "blue" {
		t.Errorf("%+v, %v", v, err)
	}
	pruned, _, err := b.Prune(t.Context(), func(v Volume) bool { _, ok := v.Labels[AnonymousLabel]; return ok })
	if err != nil || len(pruned) != len(ways) {
		t.Errorf("pruned %q, %v", pruned, err)
	}
}

func TestPrune(t *testing.T) {
	b := newBench(t)
	b.use(on("used", "c"))
	for _, name := range []string{"free", "kept"} {
		_, err := b.Create(t.Context(), Spec{Name: name})
		b.must(err)
	}
	_, err := b.Create(t.Context(), Spec{Name: "disk", Options: options("type", "ext4", "device", "/dev/x")})
	b.must(err)
	write(t, filepath.Join(b.data("free"), "file"), "12345")
	names, bytes, err := b.Prune(t.Context(), func(v Volume) bool { return v.Name != "kept" })
	if err != nil || !slices.Equal(names, []string{"free"}) || bytes != 5 {
		t.Errorf("pruned %q, %d bytes: %v", names, bytes, err)
	}
	if got := b.names(); !slices.Equal(got, []string{"disk", "kept", "used"}) {
		t.Errorf("left %q", got)
	}
}

// An empty volume gets the image's files once, as a whole, also if the node is killed meanwhile.
func TestFill(t *testing.T) {
	b := newBench(t)
	u := on("data", "c1")
	cut := errors.New("power cut")
	u.Fill = func(_ context.Context, dir string) error {
		write(t, filepath.Join(dir, "half"), "")
		return cut
	}
	if _, err := b.Mount(t.Context(), u); !errors.Is(err, cut) || exists(filepath.Join(b.data("data"), "half")) {
		t.Errorf("after a cut: %v", err)
	}
	u.Fill = func(_ context.Context, dir string) error {
		write(t, filepath.Join(dir, "whole"), "")
		return os.Chmod(dir, 0o750)
	}
	path := b.use(u)
	info, err := os.Stat(path)
	b.must(err)
	if !exists(filepath.Join(path, "whole")) || info.Mode().Perm() != 0o750 {
		t.Errorf("filled: %v", info.Mode())
	}
	u.Fill = func(context.Context, string) error { return errors.New("filled again") }
	b.use(u)
}

// An administrator may have put the data of a volume on another disk. The image's files go there too.
func TestFillOtherDisk(t *testing.T) {
	b := newBench(t)
	_, err := b.Create(t.Context(), Spec{Name: "data"})
	b.must(err)
	disk := t.TempDir()
	b.must(os.Remove(b.data("data")))
	b.must(os.Symlink(disk, b.data("data")))
	u := on("data", "c")
	u.Fill = func(_ context.Context, dir string) error { write(t, filepath.Join(dir, "file"), ""); return nil }
	b.use(u)
	if !exists(filepath.Join(disk, "file")) {
		t.Error("the files are not on the other disk")
	}
}

// A volume that somebody has mounted is filled in place: its directory must stay the same.
func TestFillUnderUse(t *testing.T) {
	b := newBench(t)
	before, err := os.Stat(b.use(on("data", "c1")))
	b.must(err)
	u := on("data", "c2")
	u.Fill = func(_ context.Context, dir string) error { write(t, filepath.Join(dir, "file"), ""); return nil }
	path := b.use(u)
	if after, err := os.Stat(path); err != nil || !os.SameFile(before, after) || !exists(filepath.Join(path, "file")) {
		t.Errorf("replaced: %v", err)
	}
}

// A part of a volume is mounted by itself, is made if it is missing, and never leads out of the volume.
func TestSubpath(t *testing.T) {
	b := newBench(t)
	whole := b.use(on("data", "c1"))
	u := on("data", "c2")
	u.Subpath = "a/b"
	path := b.use(u)
	if got := b.kernel.how[path]; got != filepath.Join(whole, "a/b")+" none rbind" {
		t.Errorf("at %s is %q", path, got)
	}
	b.use(u)
	if len(b.kernel.mounts) != 1 {
		t.Errorf("mounts %q", b.kernel.mounts)
	}
	b.must(b.Unmount(t.Context(), u.Task))
	if len(b.kernel.mounts) != 0 || exists(path) || !exists(filepath.Join(whole, "a/b")) {
		t.Errorf("after its end: %q", b.kernel.mounts)
	}
	b.must(os.Symlink("/etc", filepath.Join(whole, "out")))
	for _, bad := range []string{"out", "out/ssl", "../x"} {
		u.Subpath = bad
		if m, err := b.Mount(t.Context(), u); err == nil {
			t.Errorf("%s leads to %s", bad, m.Path)
		}
	}
}

// What is mounted over a volume belongs to others, and stays when the volume is removed.
func TestRemoveKeepsWhatIsMounted(t *testing.T) {
	b := newBench(t)
	u := on("data", "c")
	u.Options = options("type", "nfs", "device", ":/x", "o", "addr=192.0.2.1")
	b.use(u)
	b.must(b.Release(t.Context(), "c", true))
	b.kernel.busy[b.data("data")] = true
	if err := b.Remove(t.Context(), "data", false); err == nil || !exists(b.data("data")) {
		t.Errorf("deleted what is mounted: %v", err)
	}
	b.kernel.busy[b.data("data")] = false
	b.must(b.Remove(t.Context(), "data", false))
}

// A server that is away holds up its own volume only.
func TestServerIsAway(t *testing.T) {
	b := newBench(t)
	b.kernel.away = ":/away"
	u := on("data", "c")
	u.Options = options("type", "nfs", "device", ":/away", "o", "addr=192.0.2.1")
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	hung := make(chan error)
	go func() {
		_, err := b.Mount(ctx, u)
		hung <- err
	}()
	b.use(on("other", "c"))
	if err := <-hung; err == nil {
		t.Error("mounted from a server that is away")
	}
}

// Containers that are gone leave no volume in use.
func TestSweep(t *testing.T) {
	b := newBench(t)
	u := on("data", "gone")
	u.Options = options("type", "tmpfs", "device", "tmpfs")
	b.use(u)
	b.use(on("other", "here"))
	b.open()
	b.must(b.Sweep(t.Context(), func(container string) bool { return container == "here" }))
	if len(b.kernel.mounts) != 0 {
		t.Errorf("mounts %q", b.kernel.mounts)
	}
	b.must(b.Remove(t.Context(), "data", false))
	b.refused(b.Remove(t.Context(), "other", false), api.Conflict, "in use")
}

// TestSweepKeepsData: a volume outlives a container that seems to be gone, whoever made the volume and however.
func TestSweepKeepsData(t *testing.T) {
	b := newBench(t)
	id := strings.Repeat("ab", 32)
	earlier := id + "-data" // an earlier version's anonymous volume, which has no record
	b.must(os.MkdirAll(b.data(earlier), 0o755))
	b.open()
	labelled, disk := on("labelled", id), on("disk", id)
	labelled.Labels = options(AnonymousLabel, "")
	disk.Options = options("type", "none", "o", "bind", "device", t.TempDir())
	uses := map[string]Use{
		"anonymous": {Container: id, Task: "t", Target: "/other"},
		"earlier":   {Container: id, Task: "t", Target: "/data"},
		"labelled":  labelled, "named": on("named", id), "bound to a directory": disk,
	}
	for kind, u := range uses {
		write(t, filepath.Join(b.use(u), "file"), kind)
	}
	b.must(b.Refer(t.Context(), Spec{}, id, "/never/mounted"))
	before := b.names()
	b.open()
	b.must(b.Sweep(t.Context(), func(string) bool { return false }))
	if after := b.names(); !slices.Equal(after, before) || len(after) != len(uses)+1 {
		t.Errorf("volumes %q, before %q", after, before)
	}
	for kind, u := range uses { // the container was there after all
		if content, err := os.ReadFile(filepath.Join(b.use(u), "file")); string(content) != kind {
			t.Errorf("%s: the data are %q, %v", kind, content, err)
		}
	}
}
