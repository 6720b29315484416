package agent_test

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/runtime"
	"shoal/overlay/endpoint"
)

// standalone are standalone containers, by id.
type standalone struct {
	mu    sync.Mutex
	specs map[string]swarm.ContainerSpec
	owner map[string]string // task ids by container ids
	names map[string]string // of renamed containers
	moved map[string][]swarm.TaskState
	// applied is the task of the last call of NetworksApplied.
	applied *api.Task
}

func (s *standalone) set(id, taskID string, spec swarm.ContainerSpec) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.specs == nil {
		s.specs, s.owner, s.moved = map[string]swarm.ContainerSpec{}, map[string]string{},
			map[string][]swarm.TaskState{}
	}
	s.specs[id], s.owner[id] = spec, taskID
}

func (s *standalone) drop(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.specs, id)
	delete(s.owner, id)
}

func (*standalone) LocalTasks() map[string]*api.Task { return nil }

func (s *standalone) Complete(t *api.Task) *api.Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	id := t.Spec.NetworkAttachmentSpec.ContainerID
	spec, known := s.specs[id]
	if !known || s.owner[id] != t.ID {
		return nil
	}
	whole := *t
	whole.Name, whole.Spec.ContainerSpec, whole.OnNode = cmp.Or(s.names[id], t.Name), &spec, &api.OnNode{}
	return &whole
}

func (s *standalone) Customize(string, *runtime.Container) {}

func (s *standalone) RunsAs(id, taskID string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	owner, known := s.owner[id]
	return !known || owner == taskID
}

func (s *standalone) Exists(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.specs[id]
	return known
}

func (s *standalone) StatusChanged(taskID string, st swarm.TaskStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.moved[taskID] = append(s.moved[taskID], st.State)
}

func (s *standalone) NetworksApplied(t *api.Task, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.applied = t
}

const boxID = "b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0"

// box returns the task of a standalone container.
func box(id string) *api.Task {
	t := task(id, "", swarm.TaskStateRunning)
	t.ServiceID, t.ServiceName, t.Slot, t.Ports, t.Name = "", "", 0, nil, "box"
	t.Spec = swarm.TaskSpec{
		Runtime:               swarm.RuntimeNetworkAttachment,
		NetworkAttachmentSpec: &swarm.NetworkAttachmentSpec{ContainerID: boxID},
		Networks:              []swarm.NetworkAttachmentConfig{{Target: "net", Aliases: []string{"other"}}},
	}
	return t
}

// createBox does what a user's docker create does.
func (n *node) createBox(image string) {
	n.t.Helper()
	if err := n.runtime.Create(n.t.Context(), runtime.Container{ID: boxID, Name: "box", Image: image}); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) container(id string) runtime.Status {
	n.t.Helper()
	st, err := n.runtime.Get(n.t.Context(), id)
	if err != nil {
		n.t.Fatal(err)
	}
	return st
}

// A standalone container has its own name and files, is ready as soon as it runs, survives a restart of the
// daemon, and stays when its task has ended.
func TestStandalone(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.deaf["t1"] = true }) // the agent must not wait until it listens
	n.createBox("exposed")
	n.alone.set(boxID, "t1", swarm.ContainerSpec{Image: "exposed", Env: []string{"A={{.Task.ID}}"}})
	n.assign(true, box("t1"))
	n.untilState("t1", swarm.TaskStateRunning)
	home := filepath.Join(agent.StandaloneDir(n.dir), boxID)
	st := n.container(boxID)
	if st.Name != "box" || st.State != runtime.Running || st.LogPath != filepath.Join(home, "log") ||
		st.Labels["com.docker.swarm.task.id"] != "" {
		t.Errorf("container %+v", st)
	}
	v, _ := n.table.record("t1")
	if v.ServiceID != "" || v.TaskName != "box" || v.ContainerID != boxID ||
		!slices.Equal(v.Attachments[0].Aliases, []string{"other"}) {
		t.Errorf("published %+v", v)
	}
	hosts, err := os.ReadFile(filepath.Join(agent.EtcDir(home, boxID), "hosts"))
	if err != nil || !strings.Contains(string(hosts), "10.0.1.3\t"+boxID[:12]) {
		t.Errorf("hosts %q %v", hosts, err)
	}
	n.restart()
	n.untilState("t1", swarm.TaskStateRunning)
	if again := n.container(boxID); again.PID != st.PID {
		t.Errorf("after a restart of the node: %+v", again)
	}
	if err := n.runtime.Exit(boxID, 7); err != nil {
		t.Fatal(err)
	}
	ended := n.untilState("t1", swarm.TaskStateFailed)
	if ended.ContainerStatus.ExitCode != 7 || ended.ContainerStatus.ContainerID != boxID {
		t.Errorf("ended %+v", ended)
	}
	n.unassign(box("t1"))
	n.untilGone("t1")
	if st := n.container(boxID); st.State != runtime.Exited || st.ExitCode != 7 {
		t.Errorf("after its task: %+v", st)
	}
}

// The container runs again as another task, and cleaning up the first task does not stop it.
func TestStandaloneRunsAgain(t *testing.T) {
	n := newNode(t)
	n.createBox("web")
	n.alone.set(boxID, "t1", swarm.ContainerSpec{Image: "web"})
	n.assign(true, box("t1"))
	n.untilState("t1", swarm.TaskStateRunning)
	if err := n.runtime.Exit(boxID, 0); err != nil {
		t.Fatal(err)
	}
	n.untilState("t1", swarm.TaskStateComplete)
	n.alone.set(boxID, "t2", swarm.ContainerSpec{Image: "web"})
	n.assign(false, box("t2"))
	n.untilState("t2", swarm.TaskStateRunning)
	n.unassign(box("t1"))
	n.until("the first task is gone", func() bool { _, here := n.agent.Status("t1"); return !here })
	if st := n.container(boxID); st.State != runtime.Running {
		t.Errorf("the second run: %+v", st)
	}
}

// If the managers remove the task, the container stops and stays. If the user removed the container, it is deleted.
func TestStandaloneTakenBack(t *testing.T) {
	n := newNode(t)
	n.createBox("web")
	n.alone.set(boxID, "t1", swarm.ContainerSpec{Image: "web"})
	n.assign(true, box("t1"))
	n.untilState("t1", swarm.TaskStateRunning)
	n.unassign(box("t1"))
	n.untilGone("t1")
	if st := n.container(boxID); st.State != runtime.Exited {
		t.Errorf("taken back: %+v", st)
	}
	n.alone.set(boxID, "t2", swarm.ContainerSpec{Image: "web"})
	n.assign(false, box("t2"))
	n.untilState("t2", swarm.TaskStateRunning)
	n.alone.drop(boxID)
	n.unassign(box("t2"))
	n.untilGone("t2")
	if _, err := n.runtime.Get(t.Context(), boxID); !errors.Is(err, errdefs.ErrNotFound) {
		t.Errorf("removed, and still there: %v", err)
	}
}

// The agent rejects the task of a container that the node does not know, or that is to run as another task.
func TestStandaloneUnknown(t *testing.T) {
	n := newNode(t)
	n.alone.set(boxID, "other", swarm.ContainerSpec{Image: "web"})
	n.assign(true, box("t1"))
	n.untilState("t1", swarm.TaskStateRejected)
	n.until("the container's owner is told", func() bool {
		n.alone.mu.Lock()
		defer n.alone.mu.Unlock()
		return slices.Contains(n.alone.moved["t1"], swarm.TaskStateRejected)
	})
	if _, err := n.runtime.Get(t.Context(), boxID); !errors.Is(err, errdefs.ErrNotFound) {
		t.Errorf("a container was made: %v", err)
	}
}

// The other nodes learn the new name of a container that runs.
func TestStandaloneRenamed(t *testing.T) {
	n := newNode(t)
	n.createBox("web")
	n.alone.set(boxID, "t1", swarm.ContainerSpec{Image: "web"})
	n.assign(true, box("t1"))
	n.untilState("t1", swarm.TaskStateRunning)
	n.alone.mu.Lock()
	n.alone.names = map[string]string{boxID: "tin"}
	n.alone.mu.Unlock()
	n.agent.Refresh()
	n.until("the new name is published", func() bool {
		v, _ := n.table.record("t1")
		return v.TaskName == "tin" && v.State == endpoint.Ready
	})
}

// A change that arrives while the agent connects the container after a restart of the daemon is applied.
func TestStandaloneChangedDuringRestart(t *testing.T) {
	n := newNode(t)
	n.createBox("web")
	n.alone.set(boxID, "t1", swarm.ContainerSpec{Image: "web"})
	n.assign(true, box("t1"))
	n.untilState("t1", swarm.TaskStateRunning)
	hold := make(chan struct{})
	n.network.set(func(w *network) { w.hold = hold })
	n.restart()
	n.agent.AwaitAdopted(t.Context())
	n.alone.mu.Lock()
	n.alone.names = map[string]string{boxID: "tin"}
	n.alone.mu.Unlock()
	n.agent.Refresh()
	close(hold)
	n.until("the change is applied and confirmed", func() bool {
		n.alone.mu.Lock()
		defer n.alone.mu.Unlock()
		return n.alone.applied != nil && n.alone.applied.Name == "tin"
	})
}
