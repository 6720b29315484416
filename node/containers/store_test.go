package containers

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"go.uber.org/goleak"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/bridges"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
	"shoal/node/volume"
	"shoal/test/framework/stall"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// world is a node with its runtime, its managers, and a minimal agent: it creates and starts the container of each
// attached task.
type world struct {
	t       *testing.T
	dir     string
	runtime *fake.Runtime
	// containers is the runtime as the store has it.
	containers *agent.Containers
	store      *Store
	volumes    *volume.Store
	bridges    *bridges.Store
	local      sync.Map // the ids of the local tasks that were started

	mu      sync.Mutex
	refuse  error  // the managers' answer to a new task
	fails   string // why the agent cannot make containers
	tasks   map[string]api.AttachRequest
	events  []events.Action
	outside bool // the node is in no swarm
	// oldManagers is set if the leader is older than api.AttachVersion.
	oldManagers bool
	// noAgent is set while nothing starts the tasks.
	noAgent atomic.Bool
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, dir: t.TempDir(), tasks: map[string]api.AttachRequest{}}
	w.runtime = fake.New(fake.Config{Images: []string{"web:1"}, Run: func(c runtime.Container) fake.Process {
		return fake.Process{Output: c.Args, Echoes: c.OpenStdin}
	}})
	w.open()
	t.Cleanup(func() { w.store.Close() })
	return w
}

func (w *world) open() {
	w.t.Helper()
	volumes, err := volume.Open(volume.Config{
		Dir: filepath.Join(w.dir, "volumes"), Kernel: &volume.Machine{}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.volumes = volumes
	w.bridges, err = bridges.Open(bridges.Config{Dir: filepath.Join(w.dir, "bridges"),
		Logger: slog.New(slog.DiscardHandler),
		InUse:  func() (bridges.InUse, error) { return bridges.InUse{}, nil }})
	if err != nil {
		w.t.Fatal(err)
	}
	w.containers = agent.NewContainers(w.runtime, func(a events.Action, _ string, _ map[string]string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.events = append(w.events, a)
	})
	s, err := Open(Config{
		Dir: filepath.Join(w.dir, "standalone"), Volumes: volumes, Runtime: w.containers,
		Cluster: func() Cluster {
			if w.outside {
				return nil
			}
			return w
		},
		Bridges: w.bridges, Node: func() (Node, error) { return w, nil },
		Refresh: w.refresh, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.mu.Lock()
	w.store = s
	w.mu.Unlock()
	s.Begin()
}

// Attach acts as the managers, and then as the agent.
func (w *world) Attach(ctx context.Context, r api.AttachRequest) (reply api.AttachReply, err error) {
	w.mu.Lock()
	refuse, fails := w.refuse, w.fails
	w.mu.Unlock()
	if len(r.Networks) == 0 {
		return reply, api.Errorf(api.Invalid, "a container outside services needs a network to be on")
	}
	for _, n := range r.Networks {
		switch n.Target {
		case "open", "id-open":
			if len(reply.Networks) > 0 {
				return reply, api.Errorf(api.Invalid, "network open is named twice")
			}
			reply.Networks = append(reply.Networks, api.AttachedNetwork{ID: "id-open", Name: "open"})
		case "shut":
			return reply, api.Errorf(api.Forbidden, "network shut is not manually attachable")
		default:
			return reply, api.Errorf(api.NotFound, "network %s not found", n.Target)
		}
	}
	if !w.oldManagers {
		reply.Version = api.AttachVersion
	}
	if r.TaskID == "" || refuse != nil || w.noAgent.Load() {
		return reply, refuse
	}
	w.mu.Lock()
	w.tasks[r.TaskID] = r
	w.mu.Unlock()
	if _, started := w.local.LoadOrStore(r.TaskID, true); started {
		w.refresh()
		return reply, nil
	}
	return reply, w.run(ctx, r, fails)
}

func (w *world) run(ctx context.Context, r api.AttachRequest, fails string) error {
	whole := w.store.Complete(taskOf(r))
	if whole == nil || fails != "" {
		w.store.StatusChanged(r.TaskID, swarm.TaskStatus{State: swarm.TaskStateRejected, Err: fails})
		return nil
	}
	spec := whole.Spec.ContainerSpec
	c := runtime.Container{ID: r.ContainerID, Name: r.Name, Image: spec.Image, Args: spec.Args,
		OpenStdin: spec.OpenStdin, NetNS: cmp.Or(whole.OnNode.Namespace, "/run/ns/"+r.TaskID)}
	w.store.Customize(c.ID, &c)
	if err := w.containers.Recreate(ctx, c); err != nil { // as the agent does
		return err
	}
	if _, err := w.containers.Start(ctx, c.ID); err != nil {
		return err
	}
	w.store.StatusChanged(r.TaskID, swarm.TaskStatus{State: swarm.TaskStateRunning})
	return nil
}

// taskOf returns the task that the managers create for a request.
func taskOf(r api.AttachRequest) *api.Task {
	task := &api.Task{}
	task.ID, task.Spec.NetworkAttachmentSpec = r.TaskID, &swarm.NetworkAttachmentSpec{ContainerID: r.ContainerID}
	for _, n := range r.Networks {
		task.NetworksAttachments = append(task.NetworksAttachments, swarm.NetworkAttachment{
			Network: swarm.Network{ID: n.Target}, Addresses: []netip.Prefix{netip.MustParsePrefix("10.0.1.9/24")}})
	}
	return task
}

// Detach removes a task.
func (w *world) Detach(_ context.Context, taskID string) error {
	defer w.refresh()
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.tasks, taskID)
	return nil
}

func on(network string) Network {
	return Network{NetworkAttachmentConfig: swarm.NetworkAttachmentConfig{Target: network}}
}

// BindingCheck acts as the host, whose port 22 is taken.
func (*world) BindingCheck() (func(api.Binding) error, error) {
	return func(b api.Binding) error {
		if b.Published == 22 {
			return b.TakenError("sshd")
		}
		return nil
	}, nil
}

// refresh acts as the agent for the tasks that the store makes.
func (w *world) refresh() {
	if w.noAgent.Load() {
		return
	}
	w.mu.Lock()
	store, assigned, fails := w.store, maps.Clone(w.tasks), w.fails
	w.mu.Unlock()
	if store == nil {
		return
	}
	tasks := store.LocalTasks()
	for id, r := range assigned {
		tasks[id] = taskOf(r)
	}
	for id, t := range tasks {
		r := api.AttachRequest{TaskID: id, ContainerID: t.Spec.NetworkAttachmentSpec.ContainerID}
		if _, known := w.local.LoadOrStore(id, true); known {
			if whole := store.Complete(t); whole != nil {
				store.NetworksApplied(whole, nil)
			}
			continue
		}
		record, _ := store.Get(r.ContainerID)
		r.Name = record.Name
		if err := w.run(context.Background(), r, fails); err != nil {
			w.t.Error(err)
		}
	}
}

func (w *world) request(name string, args ...string) Request {
	return Request{
		Name: name, Spec: swarm.ContainerSpec{Image: "web:1", Args: args},
		Networks: []Network{on("open")},
		Config:   &container.Config{}, Host: &container.HostConfig{},
	}
}

func (w *world) create(desired Request) string {
	w.t.Helper()
	id, err := w.store.Create(w.t.Context(), desired)
	if err != nil {
		w.t.Fatal(err)
	}
	return id
}

func (w *world) start(id string) {
	w.t.Helper()
	if err := w.store.Start(w.t.Context(), id); err != nil {
		w.t.Fatal(err)
	}
}

// wait calls Await and returns a function that returns the exit code.
func (w *world) wait(id string, until container.WaitCondition) func() int {
	w.t.Helper()
	wait, err := w.containers.Await(w.t.Context(), id, until)
	if err != nil {
		w.t.Fatal(err)
	}
	return func() int {
		ctx, cancel := stall.WithTimeout(w.t.Context(), 10*time.Second)
		defer cancel()
		last, err := wait(ctx)
		if err != nil {
			w.t.Fatalf("wait until %s: %v", until, err)
		}
		return last.ExitCode
	}
}

func (w *world) left() (names []string) {
	w.t.Helper()
	entries, err := os.ReadDir(filepath.Join(w.dir, "standalone"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		w.t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestRefusals(t *testing.T) {
	w := newWorld(t)
	w.create(w.request("box"))
	before := len(w.left())
	noImage, shut, nope := w.request("a1"), w.request("a2"), w.request("a3")
	noImage.Spec.Image = "nope"
	shut.Networks[0].Target, nope.Networks[0].Target = "shut", "nope"
	for name, c := range map[string]struct {
		request Request
		kind    api.ErrorKind
		text    string
	}{
		"bad name":    {w.request("a b"), api.Invalid, "Invalid container name (a b)"},
		"taken name":  {w.request("box"), api.Conflict, `The container name "/box" is already in use`},
		"no image":    {noImage, api.NotFound, "No such image: nope:latest"},
		"shut":        {shut, api.Forbidden, "not manually attachable"},
		"no network":  {nope, api.Invalid, "network nope not found"}, // not 404, at which a client fetches the image
		"two of kind": {Request{Name: "a4", Spec: noImage.Spec}, api.NotFound, "No such image"},
	} {
		_, err := w.store.Create(t.Context(), c.request)
		if err == nil || api.KindOf(err) != c.kind || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v (%s)", name, err, api.KindOf(err))
		}
	}
	w.outside = true
	if _, err := w.store.Create(t.Context(), w.request("a5")); api.KindOf(err) != api.Invalid {
		t.Errorf("in no swarm: %v", err)
	}
	if after := len(w.left()); after != before {
		t.Errorf("refusals leave %d directories, there were %d", after, before)
	}
}

// A container runs, exits, keeps its exit code, runs again as another task, and is removed.
func TestLife(t *testing.T) {
	w := newWorld(t)
	id := w.create(w.request("box"))
	if code := w.wait(id, container.WaitConditionNotRunning)(); code != 0 {
		t.Errorf("what never ran ended with %d", code)
	}
	next := w.wait(id, container.WaitConditionNextExit)
	w.start(id)
	if err := w.store.Start(t.Context(), id); !AlreadyRuns(err) {
		t.Errorf("a second start: %v", err)
	}
	first, _ := w.store.Get(id)
	if err := w.store.Remove(t.Context(), id, false, false); api.KindOf(err) != api.Conflict {
		t.Errorf("removed while it runs: %v", err)
	}
	if err := w.runtime.Exit(id, 5); err != nil {
		t.Fatal(err)
	}
	if code := next(); code != 5 {
		t.Errorf("it ended with %d", code)
	}
	w.start(id)
	second, _ := w.store.Get(id)
	if first.TaskID == "" || first.TaskID == second.TaskID || !w.store.RunsAs(id, second.TaskID) ||
		w.store.RunsAs(id, first.TaskID) {
		t.Errorf("tasks %q and %q", first.TaskID, second.TaskID)
	}
	removed := w.wait(id, container.WaitConditionRemoved)
	if err := w.store.Remove(t.Context(), id, true, false); err != nil {
		t.Fatal(err)
	}
	removed()
	if _, known := w.store.Get(id); known || w.store.Exists(id) || len(w.left()) != 0 {
		t.Errorf("left: %v", w.left())
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, want := range []events.Action{
		events.ActionCreate, events.ActionStart, events.ActionDie, events.ActionDestroy} {
		if !slices.Contains(w.events, want) {
			t.Errorf("no event %s in %v", want, w.events)
		}
	}
}

// TestImageIsFixed gives the name of a container's image to another one after the container was created, before its
// first start or before its files are first read. The container keeps the first image, across restarts of the node and
// of the container.
func TestImageIsFixed(t *testing.T) {
	for name, use := range map[string]func(*world, string){
		"start": func(w *world, id string) { w.start(id) },
		"files": func(w *world, id string) {
			_, release, err := w.store.MountFiles(w.t.Context(), id)
			if err != nil {
				w.t.Fatal(err)
			}
			release()
			w.start(id)
		},
		"restart of the node": func(w *world, id string) {
			w.store.Close()
			w.open()
			w.start(id)
		},
	} {
		w := newWorld(t)
		w.runtime.AddImage("web:2")
		was, err := w.runtime.Image(t.Context(), "web:1")
		if err != nil {
			t.Fatal(err)
		}
		id := w.create(w.request("app"))
		if err := w.runtime.Tag(t.Context(), "web:2", "web:1"); err != nil {
			t.Fatal(err)
		}
		if c, err := w.runtime.Get(t.Context(), id); err != nil || c.ImageID != was.ID {
			t.Errorf("%s: before the start it has the image %s, not %s: %v", name, c.ImageID, was.ID, err)
		}
		use(w, id)
		if st, err := w.runtime.Get(t.Context(), id); err != nil || st.ImageID != was.ID || st.Image != was.Name {
			t.Errorf("%s: it runs %s %s, not %s: %v", name, st.Image, st.ImageID, was.ID, err)
		}
	}
}

// TestContainersOfEarlierVersions: earlier versions gave a container to the runtime with its first start, and the first
// of them recorded only the name of the image. The container is listed and starts, also if the image was away
// meanwhile.
func TestContainersOfEarlierVersions(t *testing.T) {
	for _, away := range []bool{false, true} {
		w := newWorld(t)
		id := w.create(w.request("app"))
		e, err := w.store.find(id)
		if err == nil {
			err = w.store.change(e, func(r *Record) { r.ImageID, r.ImageName = "", "" })
		}
		if err := errors.Join(err, w.runtime.Remove(t.Context(), id)); err != nil {
			t.Fatal(err)
		}
		w.store.Close()
		next := w.runtime.AddImage("web:2")
		if away {
			err = w.runtime.RemoveImage(t.Context(), "web:1")
		} else {
			err = w.runtime.Tag(t.Context(), "web:2", "web:1")
		}
		if err != nil {
			t.Fatal(err)
		}
		w.open()
		st, err := w.runtime.Get(t.Context(), id)
		if r, _ := w.store.Get(id); err != nil || st.Name != "app" || st.State != runtime.Created ||
			st.NoFiles != away || !st.CreatedAt.Equal(r.CreatedAt) {
			t.Errorf("image away: %v: listed as %+v: %v", away, st, err)
		}
		if !slices.Equal(w.events, []events.Action{events.ActionCreate}) {
			t.Errorf("image away: %v: events %v", away, w.events)
		}
		if err := w.runtime.Tag(t.Context(), "web:2", "web:1"); err != nil {
			t.Fatal(err)
		}
		w.start(id)
		st, err = w.runtime.Get(t.Context(), id)
		if err != nil || st.ImageID != next.ID || st.Image != "web:1" || st.State != runtime.Running {
			t.Errorf("image away: %v: it runs %s %s, not %s: %v", away, st.Image, st.ImageID, next.ID, err)
		}
	}
}

// With --rm a container is removed when it exits, with its anonymous volumes.
func TestAutoRemove(t *testing.T) {
	w := newWorld(t)
	desired := w.request("box")
	desired.AutoRemove = true
	desired.Spec.Mounts = []mount.Mount{
		{Type: mount.TypeVolume, Target: "/data"}, {Type: mount.TypeVolume, Source: "named", Target: "/named"}}
	id := w.create(desired)
	if err := w.volumes.Remove(t.Context(), "named", true); api.KindOf(err) != api.Conflict {
		t.Errorf("the volume of a container that has not started is removed: %v", err)
	}
	removed := w.wait(id, container.WaitConditionRemoved)
	w.start(id)
	if err := w.runtime.Exit(id, 3); err != nil {
		t.Fatal(err)
	}
	if code := removed(); code != 3 {
		t.Errorf("code %d", code)
	}
	if left, _ := w.volumes.List(t.Context()); len(w.left()) != 0 || len(left) != 1 || left[0].Name != "named" {
		t.Errorf("left: %v, volumes %v", w.left(), left)
	}
}

// After a failed start the managers have no task, and with --rm the container is removed.
func TestStartFails(t *testing.T) {
	for name, spoil := range map[string]func(*world){
		"no address": func(w *world) { w.refuse = api.Errorf(api.Unavailable, "no address left") },
		"no program": func(w *world) { w.fails = "no such file or directory" },
	} {
		for _, autoRemove := range []bool{false, true} {
			w := newWorld(t)
			desired := w.request("box")
			desired.AutoRemove = autoRemove
			id := w.create(desired)
			attached, err := w.runtime.Attach(t.Context(), id)
			if err != nil {
				t.Fatal(err)
			}
			spoil(w)
			err = w.store.Start(t.Context(), id)
			if err == nil || !strings.Contains(err.Error(), w.fails) || len(w.tasks) != 0 {
				t.Errorf("%s: %v, tasks %v", name, err, w.tasks)
			}
			if _, _, err := attached.Next(); !errors.Is(err, io.EOF) {
				t.Errorf("%s: whoever is attached hears %v", name, err)
			}
			if r, known := w.store.Get(id); known == autoRemove || r.Wanted || (len(w.left()) == 0) != autoRemove {
				t.Errorf("%s with --rm %v: %+v, left %v", name, autoRemove, r, w.left())
			}
		}
	}
}

// The daemon dies while it starts a container. The next one takes the start for a failed one: the container does not
// run later, when nobody waits for it any more, and with --rm it is removed.
func TestRestartDuringAStart(t *testing.T) {
	for _, autoRemove := range []bool{false, true} {
		w := newWorld(t)
		desired := w.request("box")
		desired.AutoRemove = autoRemove
		id := w.create(desired)
		e, err := w.store.find(id)
		if err == nil {
			err = w.store.change(e, func(r *Record) { r.TaskID, r.Wanted = "t1", true })
		}
		if err != nil {
			t.Fatal(err)
		}
		w.store.Close()
		w.open()
		task := &api.Task{}
		task.ID, task.Spec.NetworkAttachmentSpec = "t1", &swarm.NetworkAttachmentSpec{ContainerID: id}
		if w.store.Complete(task) != nil {
			t.Error("the agent may go on with the start")
		}
		if autoRemove {
			removed, err := w.containers.Await(t.Context(), id, container.WaitConditionRemoved)
			if err == nil { // it may be removed already
				_, err = removed(t.Context())
			}
			if err != nil && api.KindOf(err) != api.NotFound {
				t.Fatal(err)
			}
		}
		if _, known := w.store.Get(id); !autoRemove && !known {
			t.Error("a container without --rm is removed")
		}
	}
}

// A client that attaches before the start gets the output from the first byte on.
func TestAttachBeforeStart(t *testing.T) {
	w := newWorld(t)
	desired := w.request("box", "hello")
	desired.Spec.OpenStdin = true
	id := w.create(desired)
	early, err := w.runtime.Attach(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	w.start(id)
	if _, p, err := early.Next(); err != nil || string(p) != "hello\n" {
		t.Errorf("heard %q %v", p, err)
	}
	if _, err := early.Write([]byte("x")); err != nil {
		t.Error(err)
	}
	end := w.wait(id, container.WaitConditionNotRunning)
	if err := early.CloseStdin(t.Context()); err != nil {
		t.Error(err)
	}
	if code := end(); code != 0 {
		t.Errorf("code %d", code)
	}
	if err := early.Close(); err != nil {
		t.Error(err)
	}
}

// If a client disconnects before it has started its --rm container, the container is removed. A container that was
// started, or has no --rm, stays.
func TestAbandon(t *testing.T) {
	w := newWorld(t)
	goes, stays, runs := w.request("goes"), w.request("stays"), w.request("runs")
	goes.AutoRemove, runs.AutoRemove = true, true
	ids := map[string]string{"goes": w.create(goes), "stays": w.create(stays), "runs": w.create(runs)}
	w.start(ids["runs"])
	for name, id := range ids {
		if err := w.store.RemoveUnstarted(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		if _, known := w.store.Get(id); known == (name == "goes") {
			t.Errorf("%s: known %v", name, known)
		}
	}
}

// A user can remove a created container whose record is damaged, or gone since the daemon died while it removed the
// container.
func TestRemoveWithoutRecord(t *testing.T) {
	w := newWorld(t)
	damaged, half := w.create(w.request("damaged")), w.create(w.request("half"))
	w.store.Close()
	err := errors.Join(os.WriteFile(filepath.Join(w.dir, "standalone", damaged, recordFile), []byte("{"), 0o600),
		os.RemoveAll(filepath.Join(w.dir, "standalone", half)))
	if err != nil {
		t.Fatal(err)
	}
	w.open()
	for _, id := range []string{damaged, half} {
		if err := w.store.Remove(t.Context(), id, true, true); err != nil {
			t.Error(err)
		}
		if err := w.store.Remove(t.Context(), id, true, true); api.KindOf(err) != api.NotFound {
			t.Errorf("a second time: %v", err)
		}
	}
	if all, err := w.runtime.List(t.Context()); len(all) != 0 || len(w.left()) != 0 {
		t.Errorf("left: %+v, %v, %v", all, w.left(), err)
	}
}

// After a restart of the node, the store has the containers that ran, and removes those with --rm that have exited.
func TestRestart(t *testing.T) {
	w := newWorld(t)
	once := w.request("once")
	once.AutoRemove = true
	box, gone := w.create(w.request("box")), w.create(once)
	w.start(box)
	w.start(gone)
	w.store.Close()
	if err := w.runtime.Exit(gone, 1); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(w.dir, "standalone", "half"), 0o700); err != nil {
		t.Fatal(err)
	}
	w.open()
	removed, err := w.containers.Await(t.Context(), gone, container.WaitConditionRemoved)
	if err == nil { // it may be removed already
		if _, err := removed(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if r, _ := w.store.Get(box); !r.Wanted || r.Name != "box" || !slices.Equal(w.left(), []string{box}) {
		t.Errorf("found %+v, left %v", r, w.left())
	}
}
