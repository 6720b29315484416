package edits

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/test/framework/lab"
	"shoal/test/soak"
)

// diskRun is the state of a sequence of disk steps. Its oracle reads the hosts' disks, their lists of containers and
// netctl status. Records are consecutive numbers.
type diskRun struct {
	*run
	// task is nil while the application waits. source is the index of the host on which it ran last.
	task   *runningTask
	source int
	images map[int][]image

	newest int
	// surviving contains the acknowledged records that no step has destroyed, so Shoal must not destroy them either.
	surviving map[int]bool
	// knownProblems contains the problems that status showed when all surviving records were last served.
	knownProblems map[string]bool
	// deletedFiles contains the unique names of the files that the application deleted when it emptied a volume.
	deletedFiles []string
	// largest is the largest size that the application's volumes have had, in bytes.
	largest     int64
	emptied     bool
	lastMessage string
}

// runningTask is the application's container. dirs contains the host's path for each mount target.
type runningTask struct {
	id, version string
	dirs        map[string]string
}

var number = regexp.MustCompile(`[\d.]+`)

// logOnce omits a message that differs from the previous message only in numbers.
func (d *diskRun) logOnce(message string) {
	if shape := number.ReplaceAllString(message, ""); shape != d.lastMessage {
		d.logf("  %s", message)
		d.lastMessage = shape
	}
}

func (d *diskRun) step(ctx context.Context, step soak.Step) error {
	if d.files == nil {
		if err := d.start(ctx, step.Operation == singleServer); err != nil {
			return err
		}
	}
	d.random = rand.New(rand.NewPCG(step.Seed, 0))
	d.logf("%s", step)
	d.search.count(step.Operation)
	if err := diskSteps[step.Operation](d, ctx); err != nil {
		return err
	}
	for _, check := range []func(context.Context) error{
		d.settle, d.recordsSurvive, d.olderDataIsNamed, d.copiesAreCheap,
	} {
		if err := check(ctx); err != nil {
			return err
		}
	}
	return d.writeRecord()
}

// start deploys the application. With two workers, its first copy is complete afterwards.
func (d *diskRun) start(ctx context.Context, single bool) error {
	d.newCheckout()
	d.random = rand.New(rand.NewPCG(0, 0))
	d.images, d.surviving = map[int][]image{}, map[int]bool{}
	d.services[0].mounts = []*volume{
		{source: "one", target: databaseDir}, {source: "two", target: inboxDir}, {source: "media", target: mediaDir},
	}
	if single {
		d.onlyHost = d.Hosts[1].Name
	}
	err := d.deploy(ctx)
	if err == nil {
		err = d.writeRecord()
	}
	if err == nil && !single {
		err = d.copiesContinue(ctx)
	}
	return errors.Join(err, d.olderDataIsNamed(ctx))
}

// target returns the host that must keep the copy.
func (d *diskRun) target() int {
	if d.onlyHost != "" {
		return d.source
	}
	return 3 - d.source
}

// findTask queries the workers, because the managers' list of tasks is outdated after a power cut.
func (d *diskRun) findTask(ctx context.Context) error {
	var found *runningTask
	for host := 1; host < len(d.Hosts); host++ {
		list, err := lab.List[container.Summary](ctx, d.Hosts[host], "/containers/json", d.filter())
		if err != nil {
			return err
		}
		for _, summary := range list {
			var c container.InspectResponse
			err := d.Hosts[host].Call(ctx, http.MethodGet, routes.ContainerInspect.Path(summary.ID), nil, &c)
			if lab.Status(err) == http.StatusNotFound {
				continue
			} else if err != nil {
				return err
			}
			if found != nil {
				return &fault{kind: "the application runs twice"}
			}
			found, d.source = &runningTask{id: c.ID, dirs: map[string]string{}}, host
			for _, m := range c.Mounts {
				found.dirs[m.Destination] = m.Source
			}
			for _, variable := range c.Config.Env {
				if strings.HasPrefix(variable, "VERSION=") {
					found.version = variable
				}
			}
		}
	}
	d.task = found
	return nil
}

// saysTasksWait matches the problems that keep a task from starting. Other problems can exist while a task restarts.
var saysTasksWait = regexp.MustCompile(`is waiting for|its tasks wait`)

// settle waits until the application runs, or until status has explained for some time why it does not.
func (d *diskRun) settle(ctx context.Context) error {
	var since time.Time
	return await(ctx, func() error {
		if err := d.findTask(ctx); err != nil || d.task != nil {
			return err
		}
		switch status := d.newProblems(ctx); {
		case !saysTasksWait.MatchString(status):
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) > 2*time.Second:
			d.logOnce("the task waits: " + status)
			return nil
		}
		return d.describe(ctx, "the application does not run, and status does not say why")
	})
}

// problems returns the text of each problem that names one of the volumes, by its ID and code.
func (d *diskRun) problems(ctx context.Context) map[string]string {
	var overview struct {
		Problems []struct{ ID, Code, Title, Reason, Advice string }
	}
	if err := d.get(ctx, routes.Overview.Path(), &overview); err != nil {
		d.logOnce(err.Error())
	}
	found := map[string]string{}
	for _, p := range overview.Problems {
		text := fmt.Sprintln(p.Title+".", p.Reason, p.Advice)
		if names(text, d.stack+"_one", d.stack+"_two", d.stack+"_media") {
			found[p.ID+" "+p.Code] = text // all problems of a copy have the same ID
		}
	}
	return found
}

func (d *diskRun) newProblems(ctx context.Context) (text string) {
	problems := d.problems(ctx)
	for _, id := range keys(problems) {
		if !d.knownProblems[id] {
			text += problems[id]
		}
	}
	return text
}

func (d *diskRun) copies(ctx context.Context) (list []api.StandbyStatus, err error) {
	err = d.get(ctx, routes.VolumeStandbyList.Path(), &list)
	return list, err
}

func (d *diskRun) writeRecord() error {
	if d.task == nil {
		return nil
	}
	f, err := os.OpenFile(d.task.database(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	d.newest++
	d.surviving[d.newest] = true
	d.search.count("records written")
	_, err = fmt.Fprintln(f, d.newest)
	return errors.Join(err, f.Sync(), f.Close())
}

func (t *runningTask) database() string { return filepath.Join(t.dirs[databaseDir], recordFile) }

func (d *diskRun) forget(destroyed func(record int) bool) {
	maps.DeleteFunc(d.surviving, func(record int, _ bool) bool { return destroyed(record) })
}

// readRecords treats an unreadable file as empty.
func readRecords(file string) map[int]bool {
	records := map[int]bool{}
	text, _ := os.ReadFile(file) //nolint:errcheck // The caller reports missing records.
	for field := range strings.FieldsSeq(string(text)) {
		if record, err := strconv.Atoi(field); err == nil {
			records[record] = true
		}
	}
	return records
}

// walk visits the regular files below a directory. It skips the files that a concurrent round removes.
func walk(dir string, visit func(path string, stat *syscall.Stat_t)) {
	//nolint:errcheck // The function returns no error.
	filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err == nil && e.Type().IsRegular() && syscall.Lstat(path, &stat) == nil {
			visit(path, &stat)
		}
		return nil
	})
}

// databases returns the records of each database on the disks of the hosts, by its path.
func (d *diskRun) databases(hosts ...int) map[string]map[int]bool {
	found := map[string]map[int]bool{}
	for _, host := range hosts {
		walk(d.Hosts[host].State, func(path string, _ *syscall.Stat_t) {
			if filepath.Base(path) == recordFile {
				found[path] = readRecords(path)
			}
		})
	}
	return found
}

func (d *diskRun) recordsOn(hosts ...int) map[int]bool {
	all := map[int]bool{}
	for _, records := range d.databases(hosts...) {
		maps.Copy(all, records)
	}
	return all
}

func sorted(records map[int]bool) []int { return slices.Sorted(maps.Keys(records)) }

// missingFrom returns the surviving records that a set lacks.
func (d *diskRun) missingFrom(records map[int]bool) []int {
	return slices.DeleteFunc(sorted(d.surviving), func(record int) bool { return records[record] })
}

// describe returns a fault with everything that the oracle can see.
func (d *diskRun) describe(ctx context.Context, kind string, detail ...any) error {
	text, databases := fmt.Sprintln(detail...), d.databases(0, 1, 2)
	for _, path := range keys(databases) {
		text += fmt.Sprintln(path, sorted(databases[path]))
	}
	copies, err := d.copies(ctx)
	text += fmt.Sprintf("disks: %v, %v\ncopies: %+v (%v)\nstatus: %v", d.usage(1), d.usage(2), copies, err,
		slices.Collect(maps.Values(d.problems(ctx))))
	return &fault{kind: kind, detail: text}
}

func (d *diskRun) recordsSurvive(ctx context.Context) error {
	return await(ctx, func() error { // a round may rename a directory during the search
		if missing := d.missingFrom(d.recordsOn(0, 1, 2)); len(missing) > 0 {
			return d.describe(ctx, "the last copy of a record was destroyed", missing)
		}
		return nil
	})
}

func (d *diskRun) olderDataIsNamed(ctx context.Context) error {
	if d.task == nil {
		return nil
	}
	missing := d.missingFrom(readRecords(d.task.database()))
	if len(missing) == 0 {
		d.knownProblems = map[string]bool{}
		for id := range d.problems(ctx) {
			d.knownProblems[id] = true
		}
		return nil
	}
	return await(ctx, func() error {
		if d.newProblems(ctx) == "" {
			return d.describe(ctx, "older data is served, and status does not name it", "not served:", missing)
		}
		return nil
	})
}

// copiesContinue requests rounds until another file than the database contains the newest record.
func (d *diskRun) copiesContinue(ctx context.Context) error {
	return await(ctx, func() error {
		if err := errors.Join(d.round(ctx), d.findTask(ctx)); err != nil || d.task == nil {
			return err
		}
		for path, records := range d.databases(d.target()) {
			if path != d.task.database() && records[d.newest] {
				d.search.count("rounds that copied the newest record")
				return nil
			}
		}
		if lacks, err := d.lacksSpace(ctx); lacks || err != nil {
			d.search.count("rounds without space")
			return err
		}
		return d.describe(ctx, "no copy receives the newest record", d.newest)
	})
}

// diskUsage is in bytes. free is the space that an unprivileged application can use.
type diskUsage struct{ capacity, free, copies int64 }

func (u diskUsage) String() string {
	return fmt.Sprintf("%d of %d MiB free and %d MiB of copies", u.free>>20, u.capacity>>20, u.copies>>20)
}

// diskSpace returns zeros for a missing disk.
func diskSpace(dir string) (capacity, free int64) {
	var stat syscall.Statfs_t
	if syscall.Statfs(dir, &stat) != nil {
		return 0, 0
	}
	return int64(stat.Blocks) * stat.Bsize, int64(stat.Bavail) * stat.Bsize
}

// allocated counts a file with several links once.
func allocated(dir string) (size int64) {
	seen := map[uint64]bool{}
	walk(dir, func(_ string, stat *syscall.Stat_t) {
		if !seen[stat.Ino] {
			size += stat.Blocks * 512
		}
		seen[stat.Ino] = true
	})
	return size
}

// copiesDir is the documented location of the standby copies in the state directory.
const copiesDir = "volumes/.standby"

func (d *diskRun) usage(host int) (u diskUsage) {
	u.capacity, u.free = diskSpace(d.Hosts[host].State)
	u.copies = allocated(filepath.Join(d.Hosts[host].State, copiesDir))
	return u
}

// copyCost returns the space that one copy may use: the size of the volumes, 10% more, and some metadata.
func (d *diskRun) copyCost() int64 {
	if d.task != nil {
		var size int64
		for _, dir := range d.task.dirs {
			size += allocated(dir)
		}
		d.largest = max(d.largest, size)
	}
	return d.largest*11/10 + 3*fileSize
}

// listedOn returns the number of copies that netctl lists for a host, and how many of them are no longer updated.
func (d *diskRun) listedOn(ctx context.Context, host int) (all, stopped int64, err error) {
	copies, err := d.copies(ctx)
	for _, s := range copies {
		if s.To == d.Hosts[host].Name {
			all++
			if s.Stopped != "" {
				stopped++
			}
		}
	}
	return all, stopped, err
}

// lacksSpace reports whether a current copy would leave less than a tenth of the target's disk. A round also saves
// the last changes on the source's disk, of which it must leave a twentieth free.
func (d *diskRun) lacksSpace(ctx context.Context) (bool, error) {
	_, stopped, err := d.listedOn(ctx, d.target())
	u, source := d.usage(d.target()), d.usage(d.source)
	reusable := max(0, u.copies-stopped*d.copyCost())
	return u.free+reusable-d.copyCost() < u.capacity/10 || source.free < source.capacity/20, err
}

func (d *diskRun) copiesAreCheap(ctx context.Context) error {
	return await(ctx, func() error {
		for host := range d.Hosts {
			listed, _, err := d.listedOn(ctx, host)
			if err != nil {
				return err
			}
			if d.usage(host).copies > max(1, listed)*d.copyCost() {
				return d.describe(ctx, "a copy of unchanging files costs more than their size",
					"the volumes have", d.largest>>20, "MiB")
			}
		}
		return nil
	})
}

// judgeFullDisk accepts a full disk only if the copies contain the last instance of a record, or a file that the
// application has deleted, and status names them. Shoal cannot know whether a deleted file also exists elsewhere. The
// current copy of a running application must give way in any case.
func (d *diskRun) judgeFullDisk(ctx context.Context, host int) error {
	outside := map[int]bool{}
	for path, records := range d.databases(0, 1, 2) {
		if !strings.HasPrefix(path, filepath.Join(d.Hosts[host].State, copiesDir)) {
			maps.Copy(outside, records)
		}
	}
	copies, err := d.copies(ctx)
	if err != nil {
		return err
	}
	dispensable := d.task != nil && slices.ContainsFunc(copies, func(s api.StandbyStatus) bool {
		return s.To == d.Hosts[host].Name && isCurrent(s)
	})
	if !dispensable && len(d.missingFrom(outside)) > 0 && d.newProblems(ctx) != "" {
		d.search.count("full disks with the last copy of a record")
		return nil
	}
	needed := func(s api.StandbyStatus) bool { return d.keepsDeletedFile(host, s.ID) && d.offersRemoval(ctx, s.ID) }
	if !dispensable && slices.ContainsFunc(copies, needed) {
		d.search.count("full disks with a copy of a deleted file")
		return nil
	}
	return d.describe(ctx, "a write keeps failing for lack of space that copies use", "on", d.Hosts[host].Name)
}

func (d *diskRun) keepsDeletedFile(host int, copyID string) (found bool) {
	walk(filepath.Join(d.Hosts[host].State, copiesDir, copyID), func(path string, _ *syscall.Stat_t) {
		found = found || slices.Contains(d.deletedFiles, filepath.Base(path))
	})
	return found
}

// offersRemoval reports whether status shows the command that deletes a copy.
func (d *diskRun) offersRemoval(ctx context.Context, copyID string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(d.problems(ctx))), func(text string) bool {
		return strings.Contains(text, "netctl volume rm --standby "+copyID)
	})
}
