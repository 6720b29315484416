package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/cilium/ebpf"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
)

// usageSteps is the number of steps between two measurements.
const usageSteps = 20

// gauges are the resources that could leak. Each is summed over all hosts.
var gauges = []struct {
	name string
	// unit divides the sum.
	unit int
	read func(context.Context, *lab.Lab, lab.Host) (int, error)
}{
	{"HEAP MIB", 1 << 20, profile("heap?gc=1&debug=1", `# HeapAlloc = (\d+)`)},
	{"GOROUTINES", 1, profile("goroutine?debug=1", `goroutine profile: total (\d+)`)},
	{"DESCRIPTORS", 1, func(_ context.Context, l *lab.Lab, h lab.Host) (int, error) {
		pid, _ := l.DaemonPid(h) // without a daemon, the directory does not exist
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		return len(open), err
	}},
	{"EBPF ENTRIES", 1, countEntries},
	{"NAMESPACES", 1, func(_ context.Context, _ *lab.Lab, h lab.Host) (int, error) {
		namespaces, err := os.ReadDir(filepath.Join(h.Dir, "exec", "netns"))
		return len(namespaces), err
	}},
	{"LINKS", 1, countLines("ip", "-oneline", "link")},
	{"NFTABLES LINES", 1, countLines("nft", "list", "ruleset")},
	{"DISK MIB", 1 << 20, func(_ context.Context, _ *lab.Lab, h lab.Host) (int, error) {
		var disk syscall.Statfs_t
		diskErr := syscall.Statfs(h.State, &disk)
		log, err := raftLogBytes(h.State)
		return int(disk.Blocks-disk.Bfree)*int(disk.Bsize) - log, errors.Join(diskErr, err)
	}},
}

// raftLogBytes returns the disk space of a manager's Raft log, or a violation if the log has too many segments.
//
// A segment takes 64 MiB from the start, and a manager adds a segment whenever it discards uncommitted entries after an
// election. The log would therefore look like a leak, and hide smaller leaks. It is checked against its limit instead.
func raftLogBytes(state string) (int, error) {
	const maxSegments = 8 + 1 // package raftstore shortens the log only after it has exceeded its limit
	segments, err := filepath.Glob(filepath.Join(state, "raft", "sealed", "log", "*.wal"))
	if len(segments) > maxSegments {
		return 0, Violation{"nothing leaks", fmt.Errorf("the Raft log has %d segments", len(segments))}
	}
	total := 0
	for _, segment := range segments {
		var file syscall.Stat_t
		if syscall.Stat(segment, &file) == nil { // a snapshot can remove it at any time
			total += int(file.Blocks) * 512
		}
	}
	return total, err
}

// profile returns a gauge for a number in a profile of the daemon.
func profile(name, pattern string) func(context.Context, *lab.Lab, lab.Host) (int, error) {
	return func(ctx context.Context, _ *lab.Lab, h lab.Host) (int, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+h.Name+"/debug/pprof/"+name, nil)
		if err != nil {
			return 0, err
		}
		response, err := h.Client().Do(request)
		if err != nil {
			return 0, err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		match := regexp.MustCompile(pattern).FindSubmatch(text)
		if match == nil {
			return 0, errors.Join(fmt.Errorf("the profile %s does not match %s: %.200q", name, pattern, text), err)
		}
		return strconv.Atoi(string(match[1]))
	}
}

func countLines(command ...string) func(context.Context, *lab.Lab, lab.Host) (int, error) {
	return func(ctx context.Context, _ *lab.Lab, h lab.Host) (int, error) {
		text, err := h.Command(ctx, command...).Output()
		return strings.Count(string(text), "\n"), err
	}
}

// countEntries counts the keys of the pinned hash maps. Arrays have a fixed size, and LRU maps are caches.
func countEntries(_ context.Context, _ *lab.Lab, h lab.Host) (entries int, err error) {
	for _, dir := range []string{"bpf", "fastpath"} {
		err = errors.Join(err, filepath.WalkDir(filepath.Join(h.Dir, "exec", dir),
			func(path string, _ fs.DirEntry, _ error) error {
				m, err := ebpf.LoadPinnedMap(path, nil)
				if err != nil {
					return nil //nolint:nilerr // it is a directory, a program or a link, or was just removed
				}
				var key any
				for m.Type() == ebpf.Hash && entries < 1<<24 {
					next, err := m.NextKeyBytes(key)
					if err != nil || next == nil {
						return errors.Join(err, m.Close())
					}
					key, entries = next, entries+1
				}
				return m.Close()
			}))
	}
	return entries, err
}

// usageTable shows whether the resources level off as the steps add up.
type usageTable struct {
	began time.Time
	rows  []string
	// values contains the measurements of each gauge.
	values map[string][]int
	// snapshots counts the first manager's Raft snapshots.
	snapshots int
	// tasks contains the IDs of the tasks that have had each address of the workload's network.
	tasks map[netip.Addr][]string
}

func newUsageTable() *usageTable {
	return &usageTable{began: time.Now(), values: map[string][]int{}, tasks: map[netip.Addr][]string{}}
}

// noteProgress records what shows that a run was long enough. It misses what exists only within a step.
func (t *usageTable) noteProgress(ctx context.Context, l *lab.Lab) error {
	log, logErr := os.ReadFile(l.Hosts()[0].LogFile())
	t.snapshots = bytes.Count(log, []byte("raft: snapshot complete"))
	tasks, err := lab.List[swarm.Task](ctx, l, "/tasks", nil)
	for _, task := range tasks {
		for _, a := range task.NetworksAttachments {
			if a.Network.Spec.Name == "soak_default" && len(a.Addresses) > 0 {
				if addr := a.Addresses[0].Addr(); !slices.Contains(t.tasks[addr], task.ID) {
					t.tasks[addr] = append(t.tasks[addr], task.ID)
				}
			}
		}
	}
	return errors.Join(logErr, err)
}

// record measures after the first step, and then at intervals.
func (t *usageTable) record(ctx context.Context, l *lab.Lab, steps int) error {
	if err := t.noteProgress(ctx, l); err != nil || steps != 1 && steps%usageSteps != 0 {
		return err
	}
	reused := 0
	for _, ids := range t.tasks {
		reused += min(len(ids)-1, 1)
	}
	row := fmt.Sprintf("%d\t%.0f\t%d\t%d/%d", steps, time.Since(t.began).Minutes(), t.snapshots, reused,
		len(t.tasks))
	for _, g := range gauges {
		total := 0
		for _, h := range l.Hosts() {
			n, err := g.read(ctx, l, h)
			if err != nil {
				return fmt.Errorf("%s of %s: %w", g.name, h.Name, err)
			}
			total += n
		}
		t.values[g.name] = append(t.values[g.name], total/g.unit)
		row += "\t" + strconv.Itoa(total/g.unit)
	}
	t.rows = append(t.rows, row)
	return nil
}

// check returns a violation if a resource keeps growing.
func (t *usageTable) check() error {
	for _, g := range gauges {
		if err := levelsOff(t.values[g.name]); err != nil {
			return Violation{"nothing leaks", fmt.Errorf("%s: %w", g.name, err)}
		}
	}
	return nil
}

// levelsOff compares the medians of the second and the last third of the values. The first third is the warm-up, and
// medians ignore the changing size of the workload. It accepts fewer than nine values.
func levelsOff(values []int) error {
	const percent, noise = 15, 5
	third := len(values) / 3
	if third < 3 {
		return nil
	}
	median := func(part []int) int { return slices.Sorted(slices.Values(part))[len(part)/2] }
	before, after := median(values[third:2*third]), median(values[2*third:])
	if after > before+max(before*percent/100, noise) {
		return fmt.Errorf("the median grew from %d to %d, by more than %d%%", before, after, percent)
	}
	return nil
}

func (t *usageTable) print(out io.Writer) {
	header := "STEPS\tMINUTES\tSNAPSHOTS\tREUSED ADDRESSES"
	for _, g := range gauges {
		header += "\t" + g.name
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s\n%s\n", header, strings.Join(t.rows, "\n"))
	_ = w.Flush() // it is only a log
}
