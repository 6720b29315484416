package csi

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/orchestrate/volumes"
	"shoal/node/csi/csitest"
	"shoal/test/framework/stall"
)

// cluster has nodes with the driver disks, and plans one volume as the leader does.
type cluster struct {
	t       *testing.T
	ctx     context.Context
	storage *csitest.Storage
	nodes   map[string]*node

	mu     sync.Mutex
	volume *api.ClusterVolume
	tasks  []*api.Task
	secret *api.Secret
	log    buffer
	// fail has what a method of the drivers does before it begins. An error ends the call.
	fail map[string]func() error
	// change changes the answers of the drivers.
	change func(method string, answer any)
}

// buffer is a log that several goroutines write.
type buffer struct {
	mu sync.Mutex
	strings.Builder
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Builder.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Builder.String()
}

type node struct {
	*api.Node
	*Store
	driver *csitest.Driver
	kernel *csitest.Memory
	dir    string
	// stop ends the driver.
	stop func()
}

// quick are timeouts for drivers without disks.
var quick = timeouts{
	probe: 2 * time.Second, call: 2 * time.Second, pause: 50 * time.Millisecond, start: 20 * time.Second,
}

// newCluster returns a cluster whose nodes have found their drivers. The volume exists, and nobody has planned it yet.
func newCluster(t *testing.T, ids ...string) *cluster {
	t.Helper()
	c := &cluster{
		t: t, ctx: t.Context(), nodes: map[string]*node{}, fail: map[string]func() error{},
		storage: &csitest.Storage{Dir: t.TempDir(), Nodes: ids},
		secret:  &api.Secret{},
	}
	c.secret.ID, c.secret.Spec.Name, c.secret.Spec.Data = "s1", "key", []byte("sesame")
	for _, id := range ids {
		c.nodes[id] = c.newNode(id)
	}
	for _, n := range c.nodes {
		c.eventually("the driver is found", func() bool { return n.CSIInfo("disks") != nil })
	}
	c.volume = &api.ClusterVolume{ID: "v1"}
	c.volume.Spec.Name, c.volume.Spec.Driver = "data", "disks"
	c.volume.Spec.AccessMode = &volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: volume.SharingAll}
	c.volume.Spec.Secrets = []volume.Secret{{Key: "password", Secret: "key"}}
	return c
}

func (c *cluster) newNode(id string) *node {
	dir, err := os.MkdirTemp("", "csi") // the path of a socket must be short
	if err != nil {
		c.t.Fatal(err)
	}
	n := &node{Node: &api.Node{}, kernel: &csitest.Memory{}, dir: dir}
	n.ID, n.Status.State = id, swarm.NodeStateReady
	n.driver = &csitest.Driver{Storage: c.storage, NodeID: id, Mounter: n.kernel, Fail: c.failure, Change: c.changed}
	c.startDriver(n)
	c.t.Cleanup(func() { n.stop(); _ = os.RemoveAll(dir) })
	c.startStore(n)
	return n
}

func (c *cluster) startDriver(n *node) {
	stop, err := n.driver.Serve(filepath.Join(n.dir, "disks.sock"))
	if err != nil {
		c.t.Fatal(err)
	}
	n.stop = stop
}

// startStore is a start of shoald.
func (c *cluster) startStore(n *node) {
	n.Store = newStore(Config{
		Dir: n.dir, Kernel: n.kernel, Changed: func() {}, Logger: slog.New(slog.NewTextHandler(&c.log, nil)),
	}, quick)
}

func (c *cluster) failure(method string) error {
	c.mu.Lock()
	fail := c.fail[method]
	c.mu.Unlock()
	if fail == nil {
		return nil
	}
	return fail()
}

func (c *cluster) changed(method string, answer any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.change != nil {
		c.change(method, answer)
	}
}

// eventually lets the leader plan until the condition holds.
func (c *cluster) eventually(what string, holds func() bool) {
	c.t.Helper()
	for timeout := stall.After(20 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		c.plan()
		if holds() {
			return
		}
		if timeout.Expired() {
			c.t.Fatalf("%s: not after 20 seconds: %+v", what, c.volume)
		}
	}
}

// plan is one round of the leader: it hears the nodes, plans the volume, and tells the nodes.
func (c *cluster) plan() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		n.Description = swarm.NodeDescription{}
		n.Describe(&n.Description)
		n.VolumeResults = n.Results()
	}
	if c.volume == nil {
		return
	}
	for _, n := range c.nodes { // the managers refuse a report as a whole
		if err := validate.Reported("report", []any{n.Description, n.VolumeResults}); err != nil {
			c.t.Error(err)
		}
	}
	for _, op := range volumes.Plan(time.Now(), c, c.volume).Ops {
		if c.volume = op.Object.(*api.ClusterVolume); op.Action == api.ActionDelete {
			c.volume = nil
		}
	}
	for _, n := range c.nodes {
		known := map[string]*api.ClusterVolume{}
		if c.volume != nil && slices.Contains(c.volume.NodesOf(), n.ID) {
			known[c.volume.ID] = c.volume
		}
		n.Assign(c.ctx, n.ID, known, map[string]*api.Secret{"s1": c.secret})
	}
}

// Node implements volumes.View, as the methods below.
func (c *cluster) Node(id string) *api.Node {
	if n := c.nodes[id]; n != nil {
		return n.Node
	}
	return nil
}

func (c *cluster) Nodes() (all []*api.Node) {
	for _, n := range c.nodes {
		all = append(all, n.Node)
	}
	slices.SortFunc(all, func(a, b *api.Node) int { return strings.Compare(a.ID, b.ID) })
	return all
}

func (c *cluster) Services() []*api.Service { return nil }

func (c *cluster) TasksByVolume(string) []*api.Task { return c.tasks }

func (c *cluster) File(api.Kind, string) api.FileObject { return c.secret }

func (c *cluster) run(task, nodeID string) {
	t := &api.Task{}
	t.ID, t.NodeID, t.DesiredState, t.Status.State = task, nodeID, swarm.TaskStateRunning, swarm.TaskStatePreparing
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tasks = append(c.tasks, t)
}

// set makes a method of the drivers fail.
func (c *cluster) set(method string, err error) { c.before(method, func() error { return err }) }

// before has the drivers do something before a method.
func (c *cluster) before(method string, do func() error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail[method] = do
}

// answer has the drivers change their answers. nil ends that.
func (c *cluster) answer(change func(method string, answer any)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.change = change
}

// remove is what the API does for a user.
func (c *cluster) remove(how api.VolumeRemoval) {
	c.volume = c.volume.Copy()
	c.volume.Removal = how
}

func (c *cluster) end(task string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tasks = slices.DeleteFunc(c.tasks, func(t *api.Task) bool { return t.ID == task })
}

// mount mounts the volume for a task while the leader plans.
func (c *cluster) mount(task, nodeID string) (string, error) {
	type result struct {
		path string
		err  error
	}
	done := make(chan result, 1)
	go func() {
		v, err := c.nodes[nodeID].Mount(c.ctx, "v1", task, "/data", false)
		done <- result{v.Path, err}
	}()
	var r result
	c.eventually("mount", func() bool {
		select {
		case r = <-done:
			return true
		default:
			return false
		}
	})
	return r.path, r.err
}

// TestVolumeMovesBetweenNodes: a volume is made, serves tasks on one node and then on the next, and is deleted when the
// last has ended. What one task has written the next one finds.
func TestVolumeMovesBetweenNodes(t *testing.T) {
	c := newCluster(t, "n1", "n2")
	c.eventually("made", func() bool { return c.volume.Created() })
	name := c.volume.Info.VolumeID
	if got := c.storage.Secret(name, "password"); got != "sesame" {
		t.Errorf("the driver got the secret %q", got)
	}
	c.run("t1", "n1")
	path, err := c.mount("t1", "n1")
	if err != nil {
		t.Fatal(err)
	}
	if got := c.nodes["n1"].kernel.Source(path); got != filepath.Join(c.storage.Dir, name) {
		t.Errorf("the task has %s", got)
	}
	c.run("t2", "n2")
	c.remove(api.VolumeRemoval{Requested: true})
	c.end("t1") // its process has ended; the volume is unmounted a little later
	c.eventually("still mounted", func() bool {
		return strings.Contains(c.volume.Publication("n1").Error, "still mounted for the task t1")
	})
	if err := c.nodes["n1"].Unmount(t.Context(), "t1"); err != nil {
		t.Fatal(err)
	}
	if _, err = c.mount("t2", "n2"); err != nil {
		t.Fatal(err)
	}
	if got := c.storage.AttachedTo(name); !slices.Equal(got, []string{"n2"}) {
		t.Errorf("the nodes %v have the disk", got)
	}
	if err := c.nodes["n2"].Unmount(t.Context(), "t2"); err != nil {
		t.Fatal(err)
	}
	c.end("t2")
	c.eventually("deleted", func() bool { return c.volume == nil })
	if left := c.storage.Volumes(); len(left) > 0 {
		t.Errorf("the driver still has %v", left)
	}
	for _, n := range c.nodes {
		if left, _ := filepath.Glob(filepath.Join(n.dir, "volumes", "*")); len(left) > 0 {
			t.Errorf("%s still has %v", n.ID, left)
		}
	}
}

// TestAccessModes: a driver hears how many tasks write to a volume, in the words that it has.
func TestAccessModes(t *testing.T) {
	for _, sharing := range []volume.SharingMode{volume.SharingNone, volume.SharingOneWriter, volume.SharingAll} {
		c := newCluster(t, "n1")
		n := c.nodes["n1"]
		n.stop()
		n.driver.CountsWriters = true
		c.startDriver(n)
		c.eventually("found again", func() bool {
			d, err := n.drivers.get("disks")
			return err == nil && d.countsWriters && d.nodeCountsWriters
		})
		c.volume = c.volume.Copy() // the node still reads the previous object
		c.volume.Spec.AccessMode = &volume.AccessMode{Scope: volume.ScopeSingleNode, Sharing: sharing}
		c.run("t1", "n1")
		if _, err := c.mount("t1", "n1"); err != nil {
			t.Errorf("%s: %v", sharing, err)
		}
		mode := capability(c.volume, true).GetAccessMode().GetMode()
		if several := mode == spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER; several !=
			(sharing == volume.SharingAll) {
			t.Errorf("%s is %s", sharing, mode)
		}
	}
}

// TestDriverStartsLate: a task waits for a driver that starts again.
func TestDriverStartsLate(t *testing.T) {
	c := newCluster(t, "n1")
	n := c.nodes["n1"]
	c.eventually("made", func() bool { return c.volume.Created() })
	c.run("t1", "n1")
	c.eventually("attached", func() bool {
		p := c.volume.Publication("n1")
		return p != nil && p.State == volume.StatePublished
	})
	n.stop()
	done := make(chan error, 1)
	go func() {
		_, err := n.Mount(c.ctx, "v1", "t1", "/data", false)
		done <- err
	}()
	select {
	case err := <-done:
		t.Fatalf("the task does not wait: %v", err)
	case <-time.After(100 * time.Millisecond):
	}
	c.startDriver(n)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestDriverFails: the managers hear why a call fails, and it is repeated until it succeeds.
func TestDriverFails(t *testing.T) {
	c := newCluster(t, "n1")
	c.set("CreateVolume", status.Error(codes.ResourceExhausted, "the disk\x1b is full"))
	c.eventually("not made", func() bool {
		return c.volume.Error == "the storage driver disks failed to create the volume: the disk  is full"
	})
	c.set("CreateVolume", nil)
	c.eventually("made", func() bool { return c.volume.Created() && c.volume.Error == "" })
	c.set("NodePublishVolume", status.Error(codes.Internal, "no such file system"))
	c.run("t1", "n1")
	if _, err := c.mount("t1", "n1"); err == nil || !strings.Contains(err.Error(), "no such file system") {
		t.Errorf("the task hears %v", err)
	}
}

// TestForcedRemoval: without its driver, a node unmounts a volume that the managers have forgotten. The data stay.
func TestForcedRemoval(t *testing.T) {
	c := newCluster(t, "n1")
	c.eventually("made", func() bool { return c.volume.Created() })
	c.run("t1", "n1")
	if _, err := c.mount("t1", "n1"); err != nil {
		t.Fatal(err)
	}
	c.set("NodeUnpublishVolume", status.Error(codes.Unavailable, "away"))
	c.set("NodeUnstageVolume", status.Error(codes.Unavailable, "away"))
	c.remove(api.VolumeRemoval{Requested: true, Force: true})
	c.end("t1")
	c.eventually("forgotten", func() bool { return c.volume == nil })
	n := c.nodes["n1"]
	if err := n.Unmount(t.Context(), "t1"); err != nil {
		t.Fatal(err)
	}
	c.eventually("unmounted", func() bool {
		left, _ := filepath.Glob(filepath.Join(n.dir, "volumes", "*"))
		return len(left) == 0
	})
	if len(c.storage.Volumes()) != 1 {
		t.Error("the driver has lost the data")
	}
}
