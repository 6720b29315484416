package lab

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// runcState is the directory of runc's state when containerd runs it. It does not depend on containerd's
// configuration.
const runcState = "/run/containerd/runc"

// Down ends the lab's processes and removes everything that the lab created. It continues after a failure and returns
// all errors, including the data races that the daemons reported.
func (l *Lab) Down(ctx context.Context) error {
	l.clocks.Clear()
	// Stop containerd first. It would clean up after every killed shim and create files again that are removed here.
	errs := []error{l.stopContainerd(ctx)}
	for _, h := range l.Hosts() {
		errs = append(errs, l.LimitCPU(h, 0), l.killHost(ctx, h), l.wire(h).stop(ctx))
	}
	errs = append(errs, l.unmount(l.cfg.Dir))
	errs = append(errs, l.removeNetwork(ctx))
	for _, h := range l.Hosts() {
		errs = append(errs, removeCgroups(h.Namespace), remove(filepath.Join(runcState, h.Namespace)))
	}
	// The lab may have created these directories of the machine. Keep them if they are not empty.
	for _, dir := range append(cgroups(""), runcState, shimSockets, filepath.Dir(runcState)) {
		_ = os.Remove(dir)
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("take the lab down: %w", err)
	}
	l.cfg.Upgraded = nil
	return errors.Join(l.raceReports(), remove(l.cfg.Dir))
}

// raceReportPrefix returns the start of the paths to which processes built with -race write their reports. The race
// detector appends the process ID.
func (l *Lab) raceReportPrefix() string { return filepath.Join(l.cfg.Dir, "race-report") }

// raceReports returns an error with the text of each report of the race detector.
func (l *Lab) raceReports() error {
	paths, err := filepath.Glob(l.raceReportPrefix() + ".*")
	errs := []error{err}
	for _, path := range paths {
		report, err := os.ReadFile(path)
		errs = append(errs, err, fmt.Errorf("the race detector wrote %s:\n%s", filepath.Base(path), report))
	}
	return errors.Join(errs...)
}

func remove(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove %s: %w", dir, err)
	}
	return nil
}

// stopContainerd asks containerd to stop, and kills it after 10 s.
func (l *Lab) stopContainerd(ctx context.Context) error {
	p, runs := readPidFile(l.containerdPidFile())
	if !runs {
		return nil
	}
	if endAll(ctx, syscall.SIGTERM, 10*time.Second, p) == nil {
		return nil
	}
	return killAll(ctx, p)
}

// unmount detaches every mount below a directory of the lab, the newest first.
func (l *Lab) unmount(dir string) error {
	mounts, err := l.mounts()
	if err != nil {
		return err
	}
	var errs []error
	for _, point := range slices.Backward(mounts) {
		if !under(dir, point) {
			continue
		}
		if err := unix.Unmount(point, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
			errs = append(errs, fmt.Errorf("unmount %s: %w", point, err))
		}
	}
	return errors.Join(errs...)
}

func (l *Lab) mounts() ([]string, error) {
	file, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}
	defer file.Close()
	var points []string
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		if point, ok := mountPoint(lines.Text()); ok && under(l.cfg.Dir, point) {
			points = append(points, point)
		}
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}
	return points, nil
}

// mountPoint returns the fifth field of a line of mountinfo, which writes blanks as octal numbers.
func mountPoint(line string) (string, bool) {
	fields := strings.Fields(line)
	if len(fields) < 5 {
		return "", false
	}
	var point strings.Builder
	for rest := fields[4]; rest != ""; {
		if rest[0] == '\\' && len(rest) >= 4 {
			if code, err := strconv.ParseUint(rest[1:4], 8, 8); err == nil {
				point.WriteByte(byte(code))
				rest = rest[4:]
				continue
			}
		}
		point.WriteByte(rest[0])
		rest = rest[1:]
	}
	return point.String(), true
}

func under(dir, path string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

// cgroups returns the cgroup directories of a containerd namespace, or of all namespaces if it is "". It covers
// cgroups v1 and v2.
func cgroups(namespace string) []string {
	var found []string
	for _, pattern := range []string{"/sys/fs/cgroup/shoal", "/sys/fs/cgroup/*/shoal"} {
		// Glob fails only for a malformed pattern, and these are constant.
		matches, _ := filepath.Glob(filepath.Join(pattern, namespace))
		found = append(found, matches...)
	}
	quota, _ := Host{Namespace: namespace}.quotaCgroup()
	if _, err := os.Stat(quota); err == nil {
		found = append(found, quota)
	}
	return found
}

// removeCgroups removes the cgroups of a namespace, the deepest first. The kernel removes the files in them.
func removeCgroups(namespace string) error {
	var errs []error
	for _, top := range cgroups(namespace) {
		var dirs []string
		err := filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return nil
		})
		errs = append(errs, err, reportCPU(top))
		for _, dir := range slices.Backward(dirs) {
			if err := os.Remove(dir); err != nil && !errors.Is(err, os.ErrNotExist) {
				errs = append(errs, fmt.Errorf("remove a cgroup: %w", err))
			}
		}
	}
	return errors.Join(errs...)
}

// reportCPU appends the CPU time of a cgroup to the file SHOAL_TEST_CPU, from which the test runner adds it to the
// step. The runner ignores the cpu.stat of cgroup v1.
func reportCPU(cgroup string) error {
	path := os.Getenv("SHOAL_TEST_CPU")
	stat, err := os.ReadFile(filepath.Join(cgroup, "cpu.stat"))
	if path == "" || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the CPU time of the containers: %w", err)
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil // the lab has outlived the step that started it
	}
	if err != nil {
		return fmt.Errorf("report the CPU time of the containers: %w", err)
	}
	_, err = file.Write(stat)
	return errors.Join(err, file.Close())
}

// Leftovers lists everything on the machine that belongs to the lab: namespaces, links, mounts, processes, cgroups
// and files. After Down the list is empty. A process belongs to the lab if a command line argument is below the lab's
// directory, except this process and its ancestors.
func (l *Lab) Leftovers() ([]string, error) {
	var left []string
	note := func(kind string, paths ...string) {
		for _, path := range paths {
			if _, err := os.Lstat(path); err == nil {
				left = append(left, kind+" "+path)
			}
		}
	}
	for _, name := range l.namespaces() {
		note("namespace", filepath.Join(netnsDir, name))
		note("cgroup", cgroups(name)...)
		note("runc state", filepath.Join(runcState, name))
	}
	note("link", "/sys/class/net/"+l.uplink())
	note("directory", l.cfg.Dir)
	mounts, err := l.mounts()
	if err != nil {
		return nil, err
	}
	for _, point := range mounts {
		left = append(left, "mount "+point)
	}
	all, err := processes()
	if err != nil {
		return nil, err
	}
	callers := ancestry(all, os.Getpid())
	for _, p := range all {
		args := arguments(p.pid)
		if !callers[p.pid] &&
			slices.ContainsFunc(args[min(1, len(args)):], func(arg string) bool { return under(l.cfg.Dir, arg) }) {
			left = append(left, fmt.Sprintf("process %d %s", p.pid, strings.Join(args, " ")))
		}
	}
	return left, nil
}

// ancestry returns a process and its ancestors.
func ancestry(all []process, pid int) map[int]bool {
	parents := map[int]int{}
	for _, p := range all {
		parents[p.pid] = p.parent
	}
	line := map[int]bool{}
	for ; pid > 0 && !line[pid]; pid = parents[pid] {
		line[pid] = true
	}
	return line
}
