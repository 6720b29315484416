// Package usage samples the CPU, memory, disk and connection usage of a node and its service tasks. It provides the
// managers with the node's busy state and the load of autoscaled services. It keeps the last sample of each task and
// the last hour of each service in memory, for display.
//
// The package never places or scales tasks: control/scheduler and control/autoscale do.
//
// A node samples itself and its autoscaled tasks every five seconds, and other tasks every 15 seconds.
package usage

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/dataplane/httpproxy"
	"shoal/internal/wait"
)

// Period is the time between two samples of the node, and of a task whose service scales. Other tasks are sampled once
// in a Step.
const Period = 5 * time.Second

// Task is a running task of a service.
type Task struct {
	ID, ServiceID, ContainerID string
	// PID is the id of its first process on the node.
	PID int
	// Policy is nil unless its service scales by its load.
	Policy *labels.ScalePolicy
}

// Machine reads the kernel.
type Machine interface {
	// Totals returns what the whole machine uses.
	Totals() (Totals, error)
	// Find looks up where the task's counters are, and returns the function that reads them.
	Find(t Task) (read func() (Counters, error), err error)
	// Clients counts the open TCP connections that others have made to the task.
	Clients(taskID string) (int, error)
	// Listen begins to notice new connections to the task.
	Listen(taskID string) (Listener, error)
}

// Listener notices new connections to one task.
type Listener interface {
	// Attempted reports whether one has come since the last call.
	Attempted() (bool, error)
	Close() error
}

// Config configures a Sampler. All fields are required except Requests and ScalesByRequests.
type Config struct {
	Machine Machine
	// Tasks returns the tasks to measure now.
	Tasks func(ctx context.Context) []Task
	// Disk returns the used part of the fullest file system that the node needs, 0 to 1.
	Disk   func() float64
	Limits Limits
	// Requests returns the counters of the node's HTTP proxy. ScalesByRequests selects the services whose request rate
	// the managers need.
	Requests         func() (httpproxy.Stats, error)
	ScalesByRequests func(serviceID string) bool
	// Changed is called with the conditions when the node has reached a limit, or has left it.
	Changed func([]api.Condition)
	Logger  *slog.Logger
}

// Sampler takes the samples of one node.
type Sampler struct {
	cfg Config
	// Only Run uses the fields up to mu. step is the beginning of the last Step that has its points.
	meters map[string]*meter
	load   load
	step   time.Time
	// requests and chartedRequests are the readings from which the next sample and the next point begin.
	requests, chartedRequests requestReading

	mu      sync.Mutex
	usage   []api.Usage
	busy    bool
	node    NodeSample
	tasks   []TaskSample
	history history
	// sessions counts the calls of KeepAwake by container ID. An entry stays until the sample after its last release.
	sessions map[string]int
}

// NodeSample is what a machine uses, in percent.
type NodeSample struct {
	// CPUPercent is of all processors during the last Period, without programs of low priority.
	CPUPercent, MemoryPercent float64
	// DiskPercent is of the fullest file system that the node needs.
	DiskPercent float64
}

// TaskSample is what a task uses.
type TaskSample struct {
	TaskID, ServiceID string
	// NanoCPUs is the average between its last two samples, 0 after the first. 1e9 is one processor.
	NanoCPUs    int64
	MemoryBytes int64
}

// New returns a Sampler. It has no sample before Run.
func New(cfg Config) *Sampler {
	return &Sampler{cfg: cfg, history: history{}, sessions: map[string]int{}}
}

// KeepAwake prevents the task of a container from counting as idle until release is called. It is for clients that
// connect from inside the task, which the Machine cannot distinguish from health checks. s may be nil.
func (s *Sampler) KeepAwake(containerID string) (release func()) {
	if s == nil {
		return func() {}
	}
	add := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sessions[containerID] += n
	}
	add(1)
	return func() { add(-1) }
}

// takeSessions returns an entry for each container that was kept awake since the previous call.
func (s *Sampler) takeSessions() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	sessions := maps.Clone(s.sessions)
	maps.DeleteFunc(s.sessions, func(_ string, open int) bool { return open == 0 })
	return sessions
}

// Usage returns the last sample of each service that scales, by their ids. s may be nil.
func (s *Sampler) Usage() []api.Usage {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.usage
}

// Busy reports whether the node is at one of its limits. s may be nil.
func (s *Sampler) Busy() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.busy
}

// Last returns the last samples of the node and of its tasks. The caller must not change them.
func (s *Sampler) Last() (NodeSample, []TaskSample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.node, s.tasks
}

// History returns the points of the service's tasks on this node, the oldest first.
func (s *Sampler) History(serviceID string) []Point {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.history[serviceID])
}

// Run takes a sample every Period until ctx ends.
func (s *Sampler) Run(ctx context.Context) {
	defer func() { s.forget(s.meters); s.cfg.Changed(nil) }()
	for wait.Tick(ctx, Period) == nil {
		s.sampleNode()
		s.sampleTasks(ctx, time.Now())
	}
}

func (s *Sampler) sampleNode() {
	totals, err := s.cfg.Machine.Totals()
	if err != nil {
		s.cfg.Logger.Warn("failed to measure the node's resource usage", "error", err)
		return
	}
	before := s.load.conditions(s.cfg.Limits)
	s.load.add(totals, s.cfg.Limits)
	s.load.disk = s.cfg.Disk()
	s.mu.Lock()
	s.node, s.busy = s.load.sample(), s.load.cpuFull || s.load.memoryFull
	s.mu.Unlock()
	if now := s.load.conditions(s.cfg.Limits); !slices.Equal(before, now) {
		s.cfg.Changed(now)
	}
}

// sampleTasks reads the tasks that are new or scale, and at the first call in a Step all. It takes no longer than
// Period. A task that is not measured is left out, and the managers count it so.
func (s *Sampler) sampleTasks(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, Period)
	defer cancel()
	step := now.Truncate(Step)
	all, gone := !step.Equal(s.step), s.meters
	s.step, s.meters = step, map[string]*meter{}
	sums, points := map[string]api.Usage{}, map[string]Point{}
	var tasks []TaskSample
	sessions := s.takeSessions()
	for _, t := range scalingFirst(s.cfg.Tasks(ctx)) {
		m := gone[t.ID]
		if m == nil || m.listener != nil && t.Policy == nil { // a service that no longer scales needs no listener
			m = &meter{used: now}
		} else {
			delete(gone, t.ID)
		}
		s.meters[t.ID] = m
		if _, awake := sessions[t.ContainerID]; awake {
			m.used = now
		}
		if all || t.Policy != nil || m.last.At.IsZero() {
			u, err := m.read(ctx, now, s.cfg.Machine, t)
			if err != nil {
				s.cfg.Logger.Debug("failed to measure a task's resource usage", "task", t.ID, "error",
					err) // mostly it has just ended
				continue
			}
			if u.Tasks > 0 {
				sums[t.ServiceID] = sums[t.ServiceID].Plus(u)
			}
		}
		if all {
			points[t.ServiceID] = points[t.ServiceID].plus(m.point())
		}
		tasks = append(tasks, TaskSample{t.ID, t.ServiceID, m.nanoCPUs, m.last.MemoryBytes})
	}
	s.forget(gone)
	s.addRequests(now, all, sums, points)
	var usage []api.Usage
	for _, id := range slices.Sorted(maps.Keys(sums))[:min(len(sums), validate.ReportedListMax)] {
		usage = append(usage, sums[id])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage, s.tasks = usage, tasks
	if all {
		s.history.add(step, points)
	}
}

// scalingFirst sorts tasks so that those that scale are measured even if the time does not suffice for all.
func scalingFirst(tasks []Task) []Task {
	rank := map[bool]int{false: 1}
	slices.SortFunc(tasks, func(a, b Task) int {
		return cmp.Or(rank[a.Policy != nil]-rank[b.Policy != nil], cmp.Compare(a.ID, b.ID))
	})
	return tasks
}

func (s *Sampler) forget(meters map[string]*meter) {
	for id, m := range meters {
		if m.listener == nil {
			continue
		}
		if err := m.listener.Close(); err != nil {
			s.cfg.Logger.Warn("failed to stop watching a task's connections", "task", id, "error", err)
		}
	}
}
