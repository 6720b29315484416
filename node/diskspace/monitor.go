// Package diskspace watches the file systems that a node writes to. It reports a condition for each file system that is
// nearly full, with the largest consumers and the commands that free their space.
//
// The package never deletes anything, and it reads directories only while a file system is nearly full.
package diskspace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/internal/wait"
)

const (
	period = 5 * time.Second
	// surveySamples is the number of samples after which a message is renewed: ten minutes. Each new message costs a
	// survey and an entry in the Raft log.
	surveySamples = 120
	// A condition ends below clearFactor times the limit, or after clearSamples samples below the limit. Image garbage
	// collection stops just below the default limit, so the first rule alone would leave the condition set.
	clearFactor  = 0.98
	clearSamples = 6
	// maxConditions limits the file systems that are reported as nearly full.
	maxConditions = 8
)

// Filesystem is one measurement of a file system.
type Filesystem struct {
	// Path is the first of the node's directories that the file system stores.
	Path string
	// Size and Free are in bytes. Free excludes the blocks that are reserved for root.
	Size, Free uint64
	// Inodes is 0 if the file system has no fixed number of inodes.
	Inodes, FreeInodes uint64
	// DataOnly is set if the file system stores only volumes or bind mounts, so that other tasks do not depend on it.
	DataOnly bool

	device   uint64
	readOnly bool
}

// Used returns the used fraction of the space or of the inodes, whichever is larger.
func (f Filesystem) Used() float64 { return max(used(f.Free, f.Size), used(f.FreeInodes, f.Inodes)) }

func (f Filesystem) lacksInodes() bool { return f.Used() > used(f.Free, f.Size) }

func used(free, total uint64) float64 {
	return float64(total-min(free, total)) / float64(max(total, 1))
}

func stat(path string) (Filesystem, error) {
	var fs unix.Statfs_t
	var dir unix.Stat_t
	if err := errors.Join(unix.Statfs(path, &fs), unix.Stat(path, &dir)); err != nil {
		return Filesystem{}, fmt.Errorf("read the free space of %s: %w", path, err)
	}
	block := uint64(fs.Frsize)
	return Filesystem{Path: path, Size: fs.Blocks * block, Free: fs.Bavail * block, Inodes: fs.Files,
		FreeInodes: fs.Ffree, device: dir.Dev, readOnly: fs.Flags&unix.ST_RDONLY != 0}, nil
}

// Config configures a Monitor. All fields are required.
type Config struct {
	// Dirs returns the directories whose file systems are watched, always in the same order.
	Dirs func(context.Context) []string
	// DataDirs returns the sources of the mounts that containers write to, in any order.
	DataDirs func(context.Context) []string
	// Consumers lists what may use the space. The survey measures the consumers in this order.
	Consumers func(context.Context) []Consumer
	// Limit is the percentage at which a file system is nearly full. 0 disables the conditions.
	Limit int
	// Report receives all conditions whenever they change.
	Report func([]api.Condition)
	Logger *slog.Logger
}

// Monitor watches the file systems of one node.
type Monitor struct {
	cfg  Config
	stat func(path string) (Filesystem, error)
	// Only Run uses probes and alarms, which are indexed by path, and reported.
	probes   map[string]*probe
	alarms   map[string]*alarm
	reported []api.Condition

	mu   sync.Mutex
	last []Filesystem
}

// alarm is the state of a nearly full file system. It counts samples, so that a clock jump has no effect.
type alarm struct {
	age, belowLimit int
	message         string
}

// New returns a Monitor. It has no measurements before Run.
func New(cfg Config) *Monitor {
	return &Monitor{cfg: cfg, stat: stat, probes: map[string]*probe{}, alarms: map[string]*alarm{}}
}

// Filesystems returns the last measurements without accessing a disk. The caller must not change them.
func (m *Monitor) Filesystems() []Filesystem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last
}

// Run takes a sample every five seconds until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	m.sample(ctx)
	for wait.Tick(ctx, period) == nil {
		m.sample(ctx)
	}
}

func (m *Monitor) sample(ctx context.Context) {
	var all []Filesystem
	own, data := m.cfg.Dirs(ctx), slices.Compact(slices.Sorted(slices.Values(m.cfg.DataDirs(ctx))))
	dirs := slices.Concat(own, data[:min(len(data), maxDataDirs)])
	results := m.statAll(ctx, dirs)
	for i, dir := range dirs {
		f, measured := results[dir]
		f.DataOnly = i >= len(own)
		cannotFill := f.DataOnly && (f.readOnly || f.Size == 0) // such as squashfs and /proc
		listed := slices.ContainsFunc(all, func(other Filesystem) bool { return other.device == f.device })
		if measured && !cannotFill && !listed {
			all = append(all, f)
			m.updateAlarm(f)
		}
	}
	maps.DeleteFunc(m.alarms, func(path string, _ *alarm) bool { return !slices.Contains(dirs, path) })
	m.mu.Lock()
	m.last = all
	m.mu.Unlock()
	m.report(all, dirs) // the scheduler must not wait for the survey
	for _, f := range all {
		if a := m.alarms[f.Path]; a != nil && a.age%surveySamples == 0 {
			a.message = summary(f) + m.survey(ctx, f)
			m.report(all, dirs)
		}
	}
}

func (m *Monitor) updateAlarm(f Filesystem) {
	a, limit := m.alarms[f.Path], float64(m.cfg.Limit)/100
	switch {
	case a == nil:
		if limit > 0 && f.Used() >= limit {
			m.alarms[f.Path] = &alarm{message: summary(f)}
		}
	case f.Used() >= limit:
		a.age, a.belowLimit = a.age+1, 0
	case f.Used() < limit*clearFactor || a.belowLimit+1 >= clearSamples:
		delete(m.alarms, f.Path)
	default:
		a.age, a.belowLimit = a.age+1, a.belowLimit+1
	}
}

func (m *Monitor) report(all []Filesystem, dirs []string) {
	var conditions []api.Condition
	for _, f := range all {
		if a := m.alarms[f.Path]; a != nil && len(conditions) < maxConditions {
			c := api.Condition{Code: problem.DiskNearlyFull, Object: f.Path, Message: a.message}
			if f.DataOnly { // the prefix keeps older managers from avoiding the node
				c.Code, c.Message = problem.DataDiskNearlyFull, "data "+c.Message
			}
			conditions = append(conditions, c)
		}
	}
	if stuck := m.stuck(dirs); len(stuck) > 0 {
		conditions = append(conditions, api.Condition{Code: problem.DiskUnresponsive, Object: stuck[0],
			Message: fmt.Sprintf("the file system of %s does not respond", stuck[0])})
	}
	if !slices.Equal(conditions, m.reported) {
		m.reported = conditions
		m.cfg.Report(conditions)
	}
}

// summary starts the message. Its beginning must match the rule in package problem, which applies while older managers
// drop the code.
func summary(f Filesystem) string {
	resource, free := "space", humanSize(int64(f.Free))
	if f.lacksInodes() {
		resource, free = "inodes", fmt.Sprint(f.FreeInodes)
	}
	return fmt.Sprintf("disk nearly full: the file system of %s has used %.0f%% of its %s (%s free)",
		f.Path, 100*f.Used(), resource, free)
}

func humanSize(bytes int64) string { return units.HumanSize(float64(bytes)) }
