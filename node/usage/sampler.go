// Package usage samples what a node and its tasks use: processors, memory and connections. It tells the managers when
// the node is at its limit, and the load of the services that scale by it. It keeps the last sample only, and reads
// nothing of tasks whose services do not scale.
//
// The package decides nothing about tasks: control/autoscale and control/scheduler do.
package usage

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
)

// Period is the time between two samples.
const Period = 5 * time.Second

// Task is a running task whose service scales.
type Task struct {
	ID, ServiceID, ContainerID string
	Policy                     api.ScalePolicy
}

// Machine reads the kernel.
type Machine interface {
	// Totals returns what the whole machine uses.
	Totals() (Totals, error)
	// Clients counts the open TCP connections that others have made to the task.
	Clients(taskID string) (int, error)
	// Listen begins to notice new connections to the task.
	Listen(taskID string) (Bell, error)
}

// Bell notices new connections to one task.
type Bell interface {
	// Rang reports whether one has come since the last call.
	Rang() (bool, error)
	Close() error
}

// Config configures a Sampler. All fields are required.
type Config struct {
	Machine Machine
	// Tasks returns the tasks to measure now.
	Tasks func() []Task
	// Stats reads what a container uses.
	Stats  func(ctx context.Context, containerID string) (container.StatsResponse, error)
	Limits Limits
	// Changed is called with the sentences for users when the node has reached a limit, or has left it.
	Changed func(messages []string)
	Logger  *slog.Logger
}

// Sampler takes the samples of one node.
type Sampler struct {
	cfg Config
	// meters and load are used by Run alone.
	meters map[string]*meter
	load   load

	mu    sync.Mutex
	usage []api.Usage
	busy  bool
}

// New returns a Sampler. It has no sample before Run.
func New(cfg Config) *Sampler { return &Sampler{cfg: cfg} }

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

// Run takes a sample every Period until ctx ends.
func (s *Sampler) Run(ctx context.Context) {
	defer func() { s.forget(s.meters); s.cfg.Changed(nil) }()
	tick := time.NewTicker(Period)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			s.sampleNode()
			s.sampleTasks(ctx, now)
		}
	}
}

func (s *Sampler) sampleNode() {
	totals, err := s.cfg.Machine.Totals()
	if err != nil {
		s.cfg.Logger.Warn("what the machine uses is not known", "error", err)
		return
	}
	before := s.load.messages(s.cfg.Limits)
	s.load.add(totals, s.cfg.Limits)
	if messages := s.load.messages(s.cfg.Limits); !slices.Equal(before, messages) {
		s.mu.Lock()
		s.busy = len(messages) > 0
		s.mu.Unlock()
		s.cfg.Changed(messages)
	}
}

// sampleTasks takes no longer than Period. A task that is not measured is left out, and the managers count it so.
func (s *Sampler) sampleTasks(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, Period)
	defer cancel()
	sums, gone := map[string]api.Usage{}, s.meters
	s.meters = map[string]*meter{}
	for _, t := range s.cfg.Tasks() {
		m := gone[t.ID]
		if delete(gone, t.ID); m == nil {
			m = &meter{used: now}
		}
		s.meters[t.ID] = m
		u, err := m.read(ctx, now, s.cfg, t)
		if err != nil {
			s.cfg.Logger.Debug("a task is not measured", "task", t.ID, "error", err) // mostly it has just ended
		} else if u.Tasks > 0 {
			sums[t.ServiceID] = sums[t.ServiceID].Plus(u)
		}
	}
	s.forget(gone)
	var usage []api.Usage
	for _, id := range slices.Sorted(maps.Keys(sums))[:min(len(sums), api.ReportedListMax)] {
		usage = append(usage, sums[id])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage = usage
}

func (s *Sampler) forget(meters map[string]*meter) {
	for id, m := range meters {
		if m.bell == nil {
			continue
		}
		if err := m.bell.Close(); err != nil {
			s.cfg.Logger.Warn("the connections to a task are still watched", "task", id, "error", err)
		}
	}
}

// meter holds what the next sample of a task is compared with.
type meter struct {
	// cpu is the processor time that the task had used at cpuAt.
	cpu   time.Duration
	cpuAt time.Time
	// bell is nil unless the service may scale to zero. used is when the task last had a client.
	bell Bell
	used time.Time
}

// read returns the load on the task. The first time it has no task in it: a rate needs two readings, and a program's
// start is no load.
func (m *meter) read(ctx context.Context, now time.Time, cfg Config, t Task) (api.Usage, error) {
	u := api.Usage{ServiceID: t.ServiceID}
	if t.Policy.Connections > 0 || t.Policy.Min == 0 {
		clients, err := cfg.Machine.Clients(t.ID)
		if err != nil {
			return u, err
		}
		u.Connections = int64(clients)
	}
	if t.Policy.Min == 0 {
		if err := m.listen(now, cfg.Machine, t.ID, u.Connections > 0); err != nil {
			return u, err
		}
		u.Idle = now.Sub(m.used)
	}
	stats, err := cfg.Stats(ctx, t.ContainerID)
	if err != nil {
		return u, err
	}
	cpu, passed := time.Duration(stats.CPUStats.CPUUsage.TotalUsage), stats.Read.Sub(m.cpuAt)
	if !m.cpuAt.IsZero() && passed > 0 && cpu >= m.cpu {
		u.Tasks, u.NanoCPUs = 1, int64(1e9*float64(cpu-m.cpu)/float64(passed))
	}
	m.cpu, m.cpuAt, u.MemoryBytes = cpu, stats.Read, workingSet(stats.MemoryStats)
	return u, nil
}

// listen notes whether the task has had a client since the last sample. Before the bell is there, it may have had one.
func (m *meter) listen(now time.Time, machine Machine, taskID string, connected bool) error {
	if m.bell == nil {
		bell, err := machine.Listen(taskID)
		if err == nil {
			m.bell, m.used = bell, now
		}
		return err
	}
	rang, err := m.bell.Rang()
	if rang || connected || err != nil {
		m.used = now
	}
	return err
}

// workingSet returns the memory that `docker stats` shows: without cached files that are not in use.
func workingSet(m container.MemoryStats) int64 {
	inactive, v1 := m.Stats["total_inactive_file"]
	if !v1 {
		inactive = m.Stats["inactive_file"]
	}
	return int64(m.Usage - min(inactive, m.Usage))
}
