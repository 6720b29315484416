//go:build lab

package compat

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal/test/framework/labtest"
)

const (
	firstRelease = labtest.FirstComparedRelease
	// workers exceeds the number of CPUs, because some commands wait between their requests.
	workers = 4
	// batchSize is the number of templates that one line runs, unless their results differ.
	batchSize = 512
)

var (
	current = flag.Int("current", 0, "test the netctl of this `release` instead of the working tree")
	only    = flag.String("only", "", "run only the commands whose name matches this `regexp`")
	show    = flag.Bool("show", false, "log every result")
)

// job is a line that a release offers. A line with probeTemplate stands for all templates that work on that line.
type job struct {
	line
	// release is the index of the oldest release that has the line's command and flag.
	release int
	command command
}

// report collects the results of all workers.
type report struct {
	mu                          sync.Mutex
	lines, templates, differing int
	used                        map[*exception]bool
}

// TestLabReleasedCommandLines checks that each command line of a release has the same result with the current netctl.
func TestLabReleasedCommandLines(t *testing.T) {
	if *record != "" {
		recordResponses(t, *record)
		return
	}
	builds, recorded := buildAll(t), loadRecording(t)
	r := &report{used: map[*exception]bool{}}
	var caches []*resultCache
	for _, b := range builds[:len(builds)-1] {
		caches = append(caches, openCache(t, b))
	}
	var pool []*worker
	for range workers {
		w := &worker{t: t, caches: caches, recorded: recorded, report: r}
		for _, b := range builds {
			w.netctls = append(w.netctls, newNetctl(t, b))
		}
		pool = append(pool, w)
	}
	jobs := pool[0].generate()
	queue := make(chan job, len(jobs))
	for _, j := range jobs {
		queue <- j
	}
	close(queue)
	var running sync.WaitGroup
	for _, w := range pool {
		running.Go(func() {
			for j := range queue {
				w.do(j)
			}
		})
	}
	running.Wait()

	t.Logf("compared %d command lines and %d templates, of which %d differ", r.lines, r.templates, r.differing)
	for _, e := range exceptions {
		if !r.used[e] && *only == "" && *current == 0 {
			t.Errorf("no result differs as this exception describes, so remove it: %s", e.reason)
		}
	}
}

// buildAll returns the releases from the oldest to the newest, and then the netctl under test.
func buildAll(t *testing.T) (builds []build) {
	for i, release := range labtest.Releases[firstRelease-1:] {
		bin := filepath.Dir(release.Program(t, "netctl"))
		builds = append(builds, buildProbe(t, fmt.Sprint("release ", firstRelease+i), filepath.Dir(bin), bin))
	}
	if *current != 0 {
		return append(builds, builds[*current-firstRelease])
	}
	if err := os.MkdirAll(labtest.Cache(t), 0o755); err != nil {
		t.Fatal(err)
	}
	return append(builds, buildProbe(t, "the working tree", absolute(t, "../.."), labtest.Cache(t)))
}

// worker runs lines with its own process of each build.
type worker struct {
	t        *testing.T
	netctls  []*netctl
	caches   []*resultCache // of the releases
	recorded recording
	report   *report
}

func (w *worker) run(build int, l line) result {
	start := time.Now()
	r, err := w.netctls[build].run(l, w.recorded)
	if err != nil {
		w.t.Errorf("%.300s: %v", l, err)
	}
	if *show {
		w.t.Logf("build %d: %.200s: %v, exit code %d, %.200q, %.200q", build, l, time.Since(start), r.Exit, r.Stdout,
			r.Stderr)
	}
	return r
}

// released returns the result of a release, from its cache unless it must be fresh.
func (w *worker) released(release int, l line, fresh bool) result {
	r, found := w.caches[release].get(l)
	if !found || fresh {
		r = w.run(release, l)
		w.caches[release].put(l, r)
	}
	return r
}

// generate returns the lines of all releases. A command that repeats another one, as "run" repeats "container run",
// gets fewer lines.
func (w *worker) generate() (jobs []job) {
	selected, seen, since := regexp.MustCompile(*only), map[string]bool{}, map[[2]string]int{}
	for release := range len(w.netctls) - 1 {
		commands := w.run(release, line{}).Commands
		if len(commands) == 0 {
			w.t.Fatalf("release %d has no commands", firstRelease+release)
		}
		values, shapes := flagValues(w.t), map[string]bool{}
		for _, c := range commands {
			shape := fmt.Sprint(c.Short, c.Flags)
			lines := append(c.commandLines(shapes[shape]), c.flagLines(values, shapes[shape])...)
			if !shapes[shape] {
				lines = append(lines, c.templateLines()...)
			}
			shapes[shape] = true
			for _, l := range lines {
				offer := [2]string{c.name(), l.flag}
				if _, known := since[offer]; !known {
					since[offer] = release
				}
				if key := l.String(); !seen[key] && selected.MatchString(c.name()) {
					seen[key] = true
					jobs = append(jobs, job{l, since[offer], c})
				}
			}
		}
	}
	return jobs
}

func (w *worker) do(j job) {
	if !slices.Contains(j.args, "--format="+probeTemplate) {
		w.record(1, 0, j.line, w.compare(j.line, j.release, 1).differences(j.line, 0, 1))
		return
	}
	seen := map[string]bool{}
	for release := j.release; release < len(w.netctls)-1; release++ {
		if randomIn(firstRelease+release, j.line) {
			continue
		}
		for kind, templates := range w.released(release, j.line, false).Templates {
			if kind > 0 && !j.command.inspects() { // only inspect falls back to the JSON names
				break
			}
			templates = slices.DeleteFunc(templates, func(template string) bool {
				known := seen[template]
				seen[template] = true
				return known
			})
			// The function json changes which fields netctl decodes, so it must not hide other differences.
			groups := map[bool][]string{}
			for _, template := range templates {
				usesJSON := strings.Contains(template, "{{json ")
				groups[usesJSON] = append(groups[usesJSON], template)
			}
			for _, group := range groups {
				for batch := range slices.Chunk(group, batchSize) {
					w.compareTemplates(j, batch)
				}
			}
		}
	}
}

// compareTemplates runs templates together. If they fail, it splits them to find one that differs. It reports whether
// it has found such a template.
func (w *worker) compareTemplates(j job, templates []string) bool {
	c := w.compare(j.withTemplates(templates), j.release, len(templates))
	if len(templates) > 1 && (c.want.Exit != 0 || c.got.Exit != 0) {
		for part := range slices.Chunk(templates, (len(templates)+1)/2) {
			if w.compareTemplates(j, part) {
				return true
			}
		}
		return false
	}
	differs := false
	for i := range templates {
		l := j.withTemplates(templates[i : i+1])
		found := c.differences(l, i, len(templates))
		if len(found) > 0 && len(templates) > 1 { // the other templates may have caused the difference
			found = w.compare(l, j.release, 1).differences(l, 0, 1)
		}
		differs = w.record(0, 1, l, found) && c.want.Exit != c.got.Exit || differs
	}
	return differs
}

// comparison contains the results of one line.
type comparison struct {
	got, want result
	// from is the release that defines want.
	from int
	// later contains the results of later releases, if the output is JSON.
	later map[int]result
}

// compare runs a line with n templates. A cached result may be out of date, for example because it contains an age, so
// only a fresh result counts as a difference.
func (w *worker) compare(l line, oldest, n int) comparison {
	got := w.run(len(w.netctls)-1, l)
	c := w.expect(l, oldest, got, false)
	for i := range n {
		if slices.ContainsFunc(c.differences(l, i, n), func(d string) bool { return exceptionFor(l, d) == nil }) {
			return w.expect(l, oldest, got, true)
		}
	}
	return c
}

// expect adds the results of the releases to got. The oldest release in which the line succeeds defines the result. If
// it succeeds in none, the oldest release defines the exit code. The JSON fields of all releases must remain.
func (w *worker) expect(l line, oldest int, got result, fresh bool) comparison {
	c := comparison{got, w.released(oldest, l, fresh), oldest, map[int]result{}}
	for release := oldest + 1; release < len(w.caches); release++ {
		switch {
		case randomIn(firstRelease+release, l):
		case c.want.Exit != 0:
			if later := w.released(release, l, fresh); later.Exit == 0 {
				c.want, c.from = later, release
			}
		case strings.Contains(c.want.Stdout, `{"`) || strings.Contains(c.want.Stdout, "{\n"):
			c.later[release] = w.released(release, l, fresh)
		}
	}
	return c
}

// differences returns the differences in the ith of the line's n templates.
func (c comparison) differences(l line, i, n int) []string {
	if n > 1 && c.want.Exit == c.got.Exit && c.want.Stdout == c.got.Stdout && len(c.later) == 0 && i > 0 {
		return nil
	}
	found := label(c.from, differences(l, c.want.part(i, n), c.got.part(i, n)))
	for release, later := range c.later {
		found = append(found, label(release, missingFields(later.part(i, n), c.got.part(i, n)))...)
	}
	return found
}

func label(release int, differences []string) []string {
	for i, difference := range differences {
		differences[i] = fmt.Sprintf("release %d: %s", firstRelease+release, difference)
	}
	return differences
}

// record reports the differences that no exception covers, and whether there were any.
func (w *worker) record(lines, templates int, l line, found []string) bool {
	r := w.report
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines, r.templates = r.lines+lines, r.templates+templates
	found = slices.DeleteFunc(slices.Compact(found), func(difference string) bool {
		e := exceptionFor(l, difference)
		r.used[e] = true
		return e != nil
	})
	if len(found) > 0 {
		r.differing++
		w.t.Errorf("netctl %s\t%s", strings.ReplaceAll(l.String(), separator, ""), strings.Join(found, "; "))
	}
	return len(found) > 0
}
