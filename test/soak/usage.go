package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/cilium/ebpf"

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
		err := syscall.Statfs(h.State, &disk)
		return int(disk.Blocks-disk.Bfree) * int(disk.Bsize), err
	}},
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
}

// record measures after the first step, and then at intervals.
func (t *usageTable) record(ctx context.Context, l *lab.Lab, steps int) error {
	if steps == 1 {
		t.began = time.Now()
	} else if steps%usageSteps != 0 {
		return nil
	}
	row := fmt.Sprintf("%d\t%.0f", steps, time.Since(t.began).Minutes())
	for _, g := range gauges {
		total := 0
		for _, h := range l.Hosts() {
			n, err := g.read(ctx, l, h)
			if err != nil {
				return fmt.Errorf("%s of %s: %w", g.name, h.Name, err)
			}
			total += n
		}
		row += "\t" + strconv.Itoa(total/g.unit)
	}
	t.rows = append(t.rows, row)
	return nil
}

func (t *usageTable) print(out io.Writer) {
	header := "STEPS\tMINUTES"
	for _, g := range gauges {
		header += "\t" + g.name
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s\n%s\n", header, strings.Join(t.rows, "\n"))
	_ = w.Flush() // it is only a log
}
