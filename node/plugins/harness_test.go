package plugins

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	helper "github.com/docker/go-plugins-helpers/volume"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/plugin"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/volume"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shelfConfig is the configuration of a volume plugin, as registries have it.
const shelfConfig = `{
	"description": "a shelf", "entrypoint": ["/shelf"], "workdir": "/", "propagatedmount": "/mnt/volumes",
	"interface": {"types": ["docker.volumedriver/1.0"], "socket": "shelf.sock"}, "network": {"type": "host"},
	"args": {"name": "args", "settable": ["value"], "value": ["-v"]},
	"env": [{"name": "DEBUG", "settable": ["value"], "value": "0"}, {"name": "FIXED", "value": "1"}],
	"mounts": [{"name": "state", "source": "STATE", "destination": "/state", "type": "bind",
		"options": ["rbind", "ro", "nosuid"], "settable": ["source"]},
		{"name": "key", "source": "", "destination": "/key", "type": "bind", "options": ["rbind"],
		"settable": ["source"]}],
	"linux": {"capabilities": ["CAP_SYS_ADMIN"],
		"devices": [{"name": "fuse", "path": "/dev/null", "settable": ["path"]}]}
}`

func parse(t *testing.T, text string) (c plugin.Config) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

// kernel is a volume.Kernel in memory that binds directories only to themselves.
type kernel struct {
	mu     sync.Mutex
	mounts []string
	served []string // those of mounts that a program serves
}

func (k *kernel) Mount(_ context.Context, device, target, kind, options string) error {
	if _, err := os.Stat(target); err != nil || device != target || kind != "none" || options != "bind,rshared" {
		return unix.EINVAL
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mounts = append(k.mounts, target)
	return nil
}

func (k *kernel) Unmount(_ context.Context, target string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mounts = slices.DeleteFunc(k.mounts, func(other string) bool { return other == target })
	return nil
}

func (k *kernel) Mounted(target string) (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Contains(k.mounts, target), nil
}

func (*kernel) Filesystems() (map[string]string, error) { return map[string]string{}, nil }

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

func (k *kernel) ServedBelow(dir string) ([]string, error) {
	found, err := k.MountsBelow(dir)
	return slices.DeleteFunc(found, func(target string) bool { return !slices.Contains(k.served, target) }), err
}

// bench is a store under test, with the volumes that use its plugins.
type bench struct {
	*testing.T
	*Store
	volumes *volume.Store
	runtime *fake.Runtime
	kernel  *kernel
	dir     string
	sockets string
	mute    bool // plugins do not listen

	mu        sync.Mutex
	listeners map[string]net.Listener
	specs     map[string]runtime.Container
	events    []string
}

func newBench(t *testing.T) *bench {
	sockets, err := os.MkdirTemp("", "ip") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(sockets) })
	b := &bench{
		T: t, dir: t.TempDir(), sockets: sockets, kernel: &kernel{}, listeners: map[string]net.Listener{},
		specs: map[string]runtime.Container{},
	}
	if err := os.Mkdir(filepath.Join(b.dir, "state"), 0o755); err != nil {
		t.Fatal(err)
	}
	shelf := parse(t, strings.ReplaceAll(shelfConfig, "STATE", filepath.Join(b.dir, "state")))
	newer := shelf
	newer.Env = newer.Env[1:]
	network := shelf
	network.Interface.Types = []plugin.CapabilityID{{Prefix: "docker", Capability: "networkdriver", Version: "1.0"}}
	files := map[string]string{"/shelf": "program"}
	b.runtime = fake.New(fake.Config{
		Run: b.run, Registry: []string{"web:1"}, Plugins: map[string]fake.Plugin{
			"team/shelf": {Config: shelf, Files: files}, "team/shelf:2": {Config: newer, Files: files},
			"team/net": {Config: network},
		},
	})
	b.open()
	t.Cleanup(func() {
		b.Close()
		for _, l := range b.listeners {
			l.Close()
		}
	})
	return b
}

// open replaces the stores, as a restart of the node does.
func (b *bench) open() {
	b.Helper()
	if b.Store != nil {
		b.Close()
	}
	var err error
	b.Store, err = Open(Config{
		Dir: filepath.Join(b.dir, "plugins"), SocketDir: b.sockets, Runtime: b.runtime, Kernel: b.kernel,
		Volumes: func(name string) []volume.Volume { return b.volumes.VolumesOf(name) },
		Logger:  slog.New(slog.DiscardHandler),
		Emit: func(action events.Action, _ string, attributes map[string]string) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.events = append(b.events, string(action)+" "+attributes["name"])
		},
	})
	b.must(err)
	b.volumes, err = volume.Open(volume.Config{
		Dir: filepath.Join(b.dir, "volumes"), Kernel: b.kernel, Installed: b.Installed,
		Plugins: volume.PluginDirs{Sockets: b.sockets + "/none"}, Logger: slog.New(slog.DiscardHandler),
	})
	b.must(err)
	b.must(b.Start(b.Context()))
}

// run is what the containers of plugins do: they serve volumes on their socket.
func (b *bench) run(c runtime.Container) fake.Process {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.specs[c.ID] = c
	if b.mute {
		return fake.Process{}
	}
	if earlier := b.listeners[c.ID]; earlier != nil {
		earlier.Close()
	}
	l, err := net.Listen("unix", filepath.Join(c.MountAt(socketTarget).Source, "shelf.sock"))
	if err != nil {
		return fake.Process{StartError: err}
	}
	b.listeners[c.ID] = l
	go helper.NewHandler(&shelf{dir: c.MountAt("/mnt/volumes").Source}).Serve(l)
	return fake.Process{}
}

func (b *bench) spec(id string) runtime.Container {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.specs[id]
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

// install installs a plugin as the docker CLI does, and returns its id.
func (b *bench) install(remote, name string) string {
	b.Helper()
	granted, err := b.Privileges(b.Context(), remote, "")
	b.must(err)
	b.must(b.Install(b.Context(), name, Request{Remote: remote, Granted: granted}, discard{}))
	got, err := b.Get(name)
	b.must(err)
	return got.ID
}

type discard struct{}

func (discard) Write(p []byte) (int, error) { return len(p), nil }

// shelf is a volume plugin whose volumes are directories. It knows them by their paths in its container.
type shelf struct{ dir string }

func (s *shelf) Create(r *helper.CreateRequest) error {
	return os.Mkdir(filepath.Join(s.dir, r.Name), 0o755)
}

func (s *shelf) Remove(r *helper.RemoveRequest) error { return os.Remove(filepath.Join(s.dir, r.Name)) }

func (s *shelf) List() (*helper.ListResponse, error) {
	entries, err := os.ReadDir(s.dir)
	r := &helper.ListResponse{}
	for _, e := range entries {
		r.Volumes = append(r.Volumes, &helper.Volume{Name: e.Name(), Mountpoint: "/mnt/volumes/" + e.Name()})
	}
	return r, err
}

func (s *shelf) Get(r *helper.GetRequest) (*helper.GetResponse, error) {
	_, err := os.Stat(filepath.Join(s.dir, r.Name))
	return &helper.GetResponse{Volume: &helper.Volume{Name: r.Name, Mountpoint: "/mnt/volumes/" + r.Name}}, err
}

func (*shelf) Path(r *helper.PathRequest) (*helper.PathResponse, error) {
	return &helper.PathResponse{Mountpoint: "/mnt/volumes/" + r.Name}, nil
}

func (*shelf) Mount(r *helper.MountRequest) (*helper.MountResponse, error) {
	return &helper.MountResponse{Mountpoint: "/mnt/volumes/" + r.Name}, nil
}

func (*shelf) Unmount(*helper.UnmountRequest) error { return nil }

func (*shelf) Capabilities() *helper.CapabilitiesResponse {
	return &helper.CapabilitiesResponse{Capabilities: helper.Capability{Scope: "local"}}
}
