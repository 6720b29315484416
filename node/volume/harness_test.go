package volume

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/events"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"shoal/control/api"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// kernel is a Kernel in memory. It refuses what the real one refuses, and shows no other files at a mount point.
type kernel struct {
	mu     sync.Mutex
	mounts []string // targets, the newest last
	how    map[string]string
	host   map[string]string // the types of the host's file systems, by mount point
	busy   map[string]bool   // targets that cannot be unmounted
	away   string            // a device whose mount does not end
}

func (k *kernel) Mount(ctx context.Context, device, target, kind, options string) error {
	if device == k.away {
		<-ctx.Done()
		return ctx.Err()
	}
	if _, err := os.Stat(target); err != nil {
		return err
	}
	switch kind {
	case "nfs", "tmpfs", "ext4":
	case "none":
		if _, err := os.Stat(device); err != nil {
			return unix.ENOENT
		}
	default:
		return unix.ENODEV
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if to, err := os.Readlink(device); err == nil {
		device = to
	}
	k.mounts = append(k.mounts, target)
	k.how[target] = strings.Join([]string{device, kind, options}, " ")
	return nil
}

func (k *kernel) Unmount(_ context.Context, target string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.busy[target] {
		return unix.EIO
	}
	if i := slices.Index(k.mounts, target); i >= 0 {
		k.mounts = slices.Delete(k.mounts, i, i+1)
	}
	return nil
}

func (k *kernel) Mounted(target string) (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Contains(k.mounts, target), nil
}

// Filesystems gives a bind mount the type of its source, as Linux does.
func (k *kernel) Filesystems() (map[string]string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	kinds := map[string]string{"/": "ext4"}
	maps.Copy(kinds, k.host)
	for _, target := range k.mounts {
		how := strings.Fields(k.how[target])
		if kinds[target] = how[1]; how[1] == "none" {
			dir := how[0]
			for kinds[dir] == "" {
				dir = filepath.Dir(dir)
			}
			kinds[target] = kinds[dir]
		}
	}
	return kinds, nil
}

func (k *kernel) MountsBelow(dir string) (found []string, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, target := range slices.Backward(k.mounts) {
		if target == dir || strings.HasPrefix(target, dir+"/") {
			found = append(found, target)
		}
	}
	return found, nil
}

// bench is a store under test, with what outlives it.
type bench struct {
	*testing.T
	*Store
	kernel  *kernel
	dir     string
	plugins string // the directory of the plugins' sockets

	mu     sync.Mutex
	events []string
}

func newBench(t *testing.T) *bench {
	// The path of a socket must be short, so plugins are not below t.TempDir.
	plugins, err := os.MkdirTemp("", "vp")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(plugins) })
	b := &bench{
		T: t, dir: filepath.Join(t.TempDir(), "volumes"), plugins: plugins,
		kernel: &kernel{how: map[string]string{}, busy: map[string]bool{}},
	}
	b.open()
	return b
}

// open replaces the store, as a restart of the node does.
func (b *bench) open() {
	b.Helper()
	s, err := Open(Config{
		Dir: b.dir, Kernel: b.kernel, Plugins: PluginDirs{Sockets: b.plugins, Specs: []string{b.plugins}},
		Logger: slog.New(slog.DiscardHandler),
		Emit: func(action events.Action, name string, _ map[string]string) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.events = append(b.events, string(action)+" "+name)
		},
	})
	if err != nil {
		b.Fatal(err)
	}
	b.Store = s
}

func (b *bench) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// refused checks the kind of an error and a part of its text.
func (b *bench) refused(err error, kind api.ErrorKind, text string) {
	b.Helper()
	if err == nil || api.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		b.Errorf("error %v (%s), not %s: %s", err, api.KindOf(err), kind, text)
	}
}

func (b *bench) use(u Use) string {
	b.Helper()
	m, err := b.Mount(b.Context(), u)
	b.must(err)
	return m.Path
}

func (b *bench) data(name string) string { return filepath.Join(b.dir, name, "_data") }

func (b *bench) names() (names []string) {
	b.Helper()
	all, warnings := b.List(b.Context())
	if len(warnings) > 0 {
		b.Errorf("warnings %q", warnings)
	}
	for _, v := range all {
		names = append(names, v.Name)
	}
	return names
}

// on returns the use of a volume by a container's first task.
func on(name, container string) Use {
	return Use{Spec: Spec{Name: name}, Container: container, Task: "task" + container, Target: "/data"}
}

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func options(pairs ...string) map[string]string {
	out := map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		out[pairs[i]] = pairs[i+1]
	}
	return out
}
