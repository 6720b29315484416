package volume

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	helper "github.com/docker/go-plugins-helpers/volume"

	"shoal/control/api"
)

// shelf is a volume plugin on docker's own helper library. It has the truth about its volumes in memory.
type shelf struct {
	dir string

	mu      sync.Mutex
	volumes map[string]map[string]string // options
	mounts  map[string][]string          // ids
	// fault, if not nil, is asked before and after each call's work. An error is the call's answer.
	fault func(call string, done bool) error
}

var (
	errNone    = errors.New("the shelf has none of that name")
	errMounted = errors.New("it is mounted")
)

// work runs a call with the faults that the test wants.
func (s *shelf) work(call string, f func() error) error {
	s.mu.Lock()
	fault := s.fault
	s.mu.Unlock()
	if fault == nil {
		fault = func(string, bool) error { return nil }
	}
	if err := fault(call, false); err != nil {
		return err
	}
	s.mu.Lock()
	err := f()
	s.mu.Unlock()
	if err != nil {
		return err
	}
	return fault(call, true)
}

func (s *shelf) Create(r *helper.CreateRequest) error {
	return s.work("Create", func() error {
		if s.volumes[r.Name] != nil {
			return errors.New("the shelf has one of that name already")
		}
		s.volumes[r.Name] = map[string]string{}
		for k, v := range r.Options {
			s.volumes[r.Name][k] = v
		}
		return nil
	})
}

func (s *shelf) List() (*helper.ListResponse, error) {
	r := &helper.ListResponse{}
	return r, s.work("List", func() error {
		for name := range s.volumes {
			r.Volumes = append(r.Volumes, &helper.Volume{Name: name})
		}
		return nil
	})
}

func (s *shelf) Get(r *helper.GetRequest) (*helper.GetResponse, error) {
	return &helper.GetResponse{Volume: &helper.Volume{Name: r.Name, CreatedAt: "2026-01-02T03:04:05Z"}},
		s.work("Get", func() error {
			if s.volumes[r.Name] == nil {
				return errNone
			}
			return nil
		})
}

func (s *shelf) Remove(r *helper.RemoveRequest) error {
	return s.work("Remove", func() error {
		if s.volumes[r.Name] == nil {
			return errNone
		}
		if len(s.mounts[r.Name]) > 0 {
			return errMounted
		}
		delete(s.volumes, r.Name)
		return nil
	})
}

func (s *shelf) Path(*helper.PathRequest) (*helper.PathResponse, error) {
	return &helper.PathResponse{Mountpoint: s.dir}, s.work("Path", func() error { return nil })
}

func (s *shelf) Mount(r *helper.MountRequest) (*helper.MountResponse, error) {
	return &helper.MountResponse{Mountpoint: s.dir}, s.work("Mount", func() error {
		if s.volumes[r.Name] == nil {
			return errNone
		}
		s.mounts[r.Name] = append(s.mounts[r.Name], r.ID)
		return nil
	})
}

func (s *shelf) Unmount(r *helper.UnmountRequest) error {
	return s.work("Unmount", func() error {
		i := slices.Index(s.mounts[r.Name], r.ID)
		if i < 0 {
			return errors.New("it is not mounted under that id")
		}
		s.mounts[r.Name] = slices.Delete(s.mounts[r.Name], i, i+1)
		return nil
	})
}

func (*shelf) Capabilities() *helper.CapabilitiesResponse {
	return &helper.CapabilitiesResponse{Capabilities: helper.Capability{Scope: "global"}}
}

func (s *shelf) has(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.volumes[name] != nil
}

func (s *shelf) mounted(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mounts[name])
}

func (s *shelf) setFault(f func(string, bool) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
}

// serve starts a plugin at a socket. The returned function takes it away.
func (b *bench) serve(s *shelf, socket string) (stop func()) {
	b.Helper()
	l, err := net.Listen("unix", socket)
	b.must(err)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = helper.NewHandler(s).Serve(l) // it ends with the listener
	}()
	stop = sync.OnceFunc(func() { l.Close(); <-ended })
	b.Cleanup(stop)
	return stop
}

func newShelf(b *bench) *shelf {
	return &shelf{dir: b.TempDir(), volumes: map[string]map[string]string{}, mounts: map[string][]string{}}
}

func TestPlugin(t *testing.T) {
	b := newBench(t)
	s := newShelf(b)
	b.serve(s, filepath.Join(b.plugins, "shelf.sock"))
	if got := b.Drivers(t.Context()); !slices.Equal(got, []string{"local", "shelf"}) {
		t.Errorf("drivers %q", got)
	}
	u := on("host/path", "c")
	u.Driver, u.Options, u.Labels = "shelf", options("speed", "high"), options("team", "blue")
	if path := b.use(u); path != s.dir || s.volumes["host/path"]["speed"] != "high" {
		t.Errorf("mounted at %s, options %v", path, s.volumes)
	}
	b.use(u) // as after a restart of the node: the plugin counts it once
	if ids := s.mounted("host/path"); len(ids) != 1 {
		t.Errorf("mounted as %q", ids)
	}
	v, err := b.Get(t.Context(), "host/path")
	b.must(err)
	if v.Driver != "shelf" || v.Scope != "global" || v.Labels["team"] != "blue" || v.CreatedAt.Year() != 2026 {
		t.Errorf("volume %+v", v)
	}
	b.must(b.Unmount(t.Context(), u.Task))
	b.must(b.Release(t.Context(), "c", true))
	if len(s.mounted("host/path")) != 0 || !s.has("host/path") {
		t.Error("the plugin has it mounted, or no longer")
	}
	b.must(b.Remove(t.Context(), "host/path", false))
	if s.has("host/path") {
		t.Error("the plugin still has it")
	}
}

// What a plugin says is true: volumes that come and go behind our back come and go here too.
func TestPluginIsRight(t *testing.T) {
	b := newBench(t)
	s := newShelf(b)
	b.serve(s, filepath.Join(b.plugins, "shelf.sock"))
	s.volumes["theirs"] = map[string]string{}
	if got := b.names(); !slices.Equal(got, []string{"theirs"}) {
		t.Errorf("volumes %q", got)
	}
	_, err := b.Create(t.Context(), Spec{Name: "ours", Driver: "shelf", Labels: options("a", "b")})
	b.must(err)
	delete(s.volumes, "ours")
	if _, err := b.Get(t.Context(), "ours"); api.KindOf(err) != api.NotFound {
		t.Errorf("a volume that the plugin has lost: %v", err)
	}
	if got := b.names(); !slices.Equal(got, []string{"theirs"}) {
		t.Errorf("volumes %q", got)
	}
	_, err = b.Create(t.Context(), Spec{Name: "ours", Driver: "shelf"})
	b.must(err)
	if !s.has("ours") {
		t.Error("the volume was only remembered, not made")
	}
	b.must(b.Remove(t.Context(), "theirs", false))
	if s.has("theirs") {
		t.Error("the plugin still has it")
	}
}

// A plugin goes, comes back at another place, and hangs.
func TestPluginComesAndGoes(t *testing.T) {
	b := newBench(t)
	s := newShelf(b)
	stop := b.serve(s, filepath.Join(b.plugins, "shelf.sock"))
	u := on("data", "c")
	u.Driver = "shelf"
	b.use(u)
	stop()
	all, warnings := b.List(t.Context())
	if len(all) != 1 || len(warnings) > 0 {
		t.Errorf("without the plugin: %+v %q", all, warnings)
	}
	b.must(b.Unmount(t.Context(), u.Task))
	b.refused(b.Remove(t.Context(), "data", false), api.Conflict, "in use")
	b.must(b.Release(t.Context(), "c", true))
	if err := b.Remove(t.Context(), "data", false); err == nil {
		t.Error("removed without its plugin")
	}
	elsewhere := filepath.Join(b.plugins, "elsewhere")
	b.serve(s, elsewhere)
	write(t, filepath.Join(b.plugins, "shelf.spec"), "unix://"+elsewhere+"\n")
	u.Task = "next"
	b.use(u)
	if ids := s.mounted("data"); len(ids) != 1 || !strings.HasPrefix(ids[0], "next-") {
		t.Errorf("mounted as %q: the earlier mount was not taken back", ids)
	}
	hold := make(chan struct{})
	s.setFault(func(string, bool) error { <-hold; return nil })
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, warnings := b.List(ctx); len(warnings) != 1 || !strings.Contains(warnings[0], "did not respond") {
		t.Errorf("warnings of a plugin that hangs: %q", warnings)
	}
	close(hold)
}

// TestPluginStartsLate: whoever needs a volume waits for a plugin that has not registered yet, or has left its socket
// of an earlier run.
func TestPluginStartsLate(t *testing.T) {
	for what, use := range map[string]func(*bench, Use) error{
		"mount":  func(b *bench, u Use) error { _, err := b.Mount(t.Context(), u); return err },
		"refer":  func(b *bench, u Use) error { return b.Refer(t.Context(), u.Spec, u.Container, u.Target) },
		"create": func(b *bench, u Use) error { _, err := b.Create(t.Context(), u.Spec); return err },
	} {
		for _, left := range []bool{false, true} {
			b := newBench(t)
			b.cfg.PluginTimeout = PluginTimeout
			socket := filepath.Join(b.plugins, "shelf.sock")
			if left {
				l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
				b.must(err)
				l.SetUnlinkOnClose(false)
				b.must(l.Close())
			}
			u, done := on("data", "c"), make(chan error, 1)
			u.Driver = "shelf"
			go func() { done <- use(b, u) }()
			select {
			case err := <-done:
				t.Fatalf("%s with a socket %t does not wait: %v", what, left, err)
			case <-time.After(50 * time.Millisecond):
			}
			_ = os.Remove(socket) // as every plugin does
			b.serve(newShelf(b), socket)
			if err := <-done; err != nil {
				t.Errorf("%s with a socket %t: %v", what, left, err)
			}
		}
	}
}

// TestPluginRace has many clients create, list, mount and remove volumes of a plugin that fails on purpose. Each
// volume has one owner, who knows what must be true; the others list it all the time.
func TestPluginRace(t *testing.T) {
	b := newBench(t)
	s := newShelf(b)
	b.serve(s, filepath.Join(b.plugins, "shelf.sock"))
	const owners, steps = 8, 150
	runs := 3
	if testing.Short() {
		runs = 1
	}
	var operations, disagreements int
	for run := range runs {
		var faults sync.Mutex
		chance := rand.New(rand.NewPCG(1, uint64(run)))
		s.setFault(func(call string, done bool) error {
			faults.Lock()
			defer faults.Unlock()
			if chance.IntN(12) == 0 {
				return fmt.Errorf("%s fails on purpose, done %v", call, done)
			}
			return nil
		})
		var owning sync.WaitGroup
		results := make([]owner, owners)
		for i := range results {
			o := &results[i]
			*o = owner{bench: b, shelf: s, name: fmt.Sprint("v", i)}
			o.chance = rand.New(rand.NewPCG(uint64(i), uint64(run)))
			owning.Go(func() {
				for range steps {
					o.step()
				}
			})
		}
		owning.Wait()
		s.setFault(nil)
		for i := range results {
			results[i].compare()
			operations, disagreements = operations+results[i].operations, disagreements+results[i].disagreements
		}
	}
	t.Logf("runs %d, operations %d, disagreements %d", runs, operations, disagreements)
	if disagreements > 0 {
		t.Errorf("%d disagreements between plugin and node", disagreements)
	}
}

// owner is the only one who changes the volume of a name.
type owner struct {
	*bench
	*shelf
	name                      string
	chance                    *rand.Rand
	operations, disagreements int
}

func (o *owner) step() {
	o.operations++
	ctx := context.Background()
	switch o.chance.IntN(4) {
	case 0:
		_, err := o.bench.Create(ctx, Spec{Name: o.name, Driver: "shelf"})
		o.judge("create", err, true)
	case 1:
		o.judge("remove", o.bench.Remove(ctx, o.name, false), false)
	case 2:
		u := on(o.name, "c"+o.name)
		u.Driver = "shelf"
		_, err := o.bench.Mount(ctx, u)
		o.judge("mount", err, true)
		o.must(o.bench.Unmount(ctx, u.Task))
		o.must(o.Release(ctx, u.Container, false))
	case 3:
		there := o.has(o.name)
		all, warnings := o.bench.List(ctx)
		if listed := slices.ContainsFunc(all, func(v Volume) bool { return v.Name == o.name }); len(warnings) == 0 &&
			listed != there {
			o.disagree(fmt.Sprintf("listed: %v", listed))
		}
	}
}

// judge compares the result of an operation with the plugin. there says whether the volume must be there after a
// success. An operation may fail only where the plugin has.
func (o *owner) judge(what string, err error, there bool) {
	switch {
	case !there && !o.has(o.name): // it is as it was wanted, whatever the plugin has answered
	case err == nil && o.has(o.name) != there:
		o.disagree(what + " succeeded")
	case err != nil && !strings.Contains(err.Error(), "on purpose") &&
		!strings.Contains(err.Error(), errMounted.Error()):
		o.disagree(fmt.Sprintf("%s: %v", what, err))
	}
}

// compare asks both sides while nothing fails.
func (o *owner) compare() {
	_, err := o.bench.Get(context.Background(), o.name)
	if known := err == nil; known != o.has(o.name) {
		o.disagree(fmt.Sprintf("at the end: %v", err))
	}
	if left := o.record(o.name); left != nil && len(left.Containers)+len(left.Mounts) > 0 {
		o.disagree(fmt.Sprintf("at the end somebody uses it: %+v", left))
	}
}

func (o *owner) disagree(what string) {
	o.disagreements++
	o.Errorf("volume %s: %s; in the plugin: %v", o.name, what, o.has(o.name))
}
