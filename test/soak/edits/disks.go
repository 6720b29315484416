package edits

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/test/framework/lab"
	"shoal/test/soak"
)

// DiskSize is the size in bytes of the disk that a host needs for the sequences of GenerateDisks.
const DiskSize = 192 << 20

// Machines changes the hosts of a cluster, which it receives as indexes of Cluster.Hosts. The state directory of each
// host must be an ext4 file system of DiskSize.
type Machines interface {
	// SaveDisk writes an image of the disk of a running host.
	SaveDisk(ctx context.Context, host int, image string) error
	// RestoreDisk cuts the power, and starts the host with an image.
	RestoreDisk(ctx context.Context, host int, image string) error
	// WithClone runs another machine with an image of the host, at another address, until use returns.
	WithClone(ctx context.Context, host int, image string, use func(clone lab.Host) error) error
	// SetDelay delays the host's packets in each direction.
	SetDelay(ctx context.Context, host int, delay time.Duration) error
	// StopDaemon leaves the containers running. Cluster.Start starts the daemon again.
	StopDaemon(ctx context.Context, host int) error
}

// The mount targets of the application that the disk steps use. Only the database contains records.
const (
	databaseDir = "/store"
	inboxDir    = "/inbox"
	mediaDir    = "/media"
)

// singleServer is a step that confines the application to one node. It only has an effect as the first step.
const singleServer = "single-server"

// diskSteps do to a running application what years of operation do. Their sequences need their own cluster.
var diskSteps = map[string]func(*diskRun, context.Context) error{
	singleServer: func(*diskRun, context.Context) error { return nil },
	"rounds":     (*diskRun).rounds,
	"save-image": func(d *diskRun, ctx context.Context) error { return d.saveImage(ctx, d.worker()) },
	"save-images": func(d *diskRun, ctx context.Context) error {
		return errors.Join(d.saveImage(ctx, 1), d.saveImage(ctx, 2))
	},
	"restore-image":  func(d *diskRun, ctx context.Context) error { return d.restoreImage(ctx, d.worker()) },
	"restore-source": func(d *diskRun, ctx context.Context) error { return d.restoreImage(ctx, d.source) },
	"follow-status":  (*diskRun).followStatus,
	"clone-worker":   func(d *diskRun, ctx context.Context) error { return d.clone(ctx, d.worker(), 0) },
	"clone-slow":     func(d *diskRun, ctx context.Context) error { return d.clone(ctx, d.worker(), slowLink) },
	"clone-manager":  func(d *diskRun, ctx context.Context) error { return d.clone(ctx, 0, 0) },
	"fill-inbox":     func(d *diskRun, _ context.Context) error { return d.grow(inboxDir, 1) },
	"empty-inbox":    func(d *diskRun, _ context.Context) error { return d.empty(inboxDir) },
	"empty-data":     (*diskRun).emptyDatabase,
	"grow":           func(d *diskRun, _ context.Context) error { return d.grow(mediaDir, 10+d.random.IntN(35)) },
	"fill-disk":      (*diskRun).fillDisk,
	"free-disk":      (*diskRun).freeDisks,
}

// GenerateDisks returns the sequence of a seed. It interleaves a few stories, so that each fault has its preconditions
// and also meets the other faults.
func GenerateDisks(seed uint64) (sequence []soak.Step) {
	random := rand.New(rand.NewPCG(seed, 0))
	add := func(name string) { sequence = append(sequence, soak.Step{Operation: name, Seed: random.Uint64N(1000)}) }
	if random.IntN(5) == 0 {
		add(singleServer)
	}
	var stories [][]string
	for range 2 + random.IntN(2) {
		stories = append(stories, strings.Fields(pick(random,
			"save-image rounds restore-image rounds follow-status",
			"save-image rounds restore-image follow-status",
			"save-images rounds restore-source follow-status "+pick(random, "", "rounds")+
				" restore-source follow-status",
			"save-image rounds "+pick(random, "clone-worker", "clone-slow", "clone-slow", "clone-manager"),
			"fill-inbox rounds empty-inbox rounds",
			"rounds empty-data rounds",
			"grow rounds",
			"grow rounds fill-disk rounds free-disk",
			pick(random, keys(diskSteps)...))))
	}
	for len(stories) > 0 {
		i := pick(random, 0, 0, random.IntN(len(stories)))
		add(stories[i][0])
		if stories[i] = stories[i][1:]; len(stories[i]) == 0 {
			stories = append(stories[:i], stories[i+1:]...)
		}
	}
	add("follow-status")
	add("rounds")
	return sequence
}

// image is a saved disk, with the records that it contains.
type image struct {
	file    string
	records map[int]bool
	// copies lists the standby copies before the image was saved. ended is when the image was complete.
	copies []api.StandbyStatus
	ended  time.Time
}

// overlapsLastRound reports whether the last round of a copy ran while the image was saved.
func (i image) overlapsLastRound(s api.StandbyStatus) bool {
	hadEnded := func(then api.StandbyStatus) bool { return then.ID == s.ID && then.Time.Equal(s.Time) }
	return isCurrent(s) && s.Time.Before(i.ended) && !slices.ContainsFunc(i.copies, hadEnded)
}

// worker returns the worker that stores the volumes, or less often the other worker.
func (d *diskRun) worker() int {
	host := pick(d.random, d.source, d.source, d.source, 3-d.source)
	d.logf("  on %s", d.Hosts[host].Name)
	return host
}

func (d *diskRun) deploy(ctx context.Context) error {
	d.services[0].version++
	if output, err := deploy(Deployment{})(d.run, ctx); err != nil {
		return fmt.Errorf("deploy: %w: %s", err, output)
	}
	return await(ctx, func() error {
		err := d.findTask(ctx)
		if err == nil && (d.task == nil || d.task.version != fmt.Sprint("VERSION=", d.services[0].version)) {
			err = errors.New("the deployed version does not run")
		}
		return err
	})
}

// round requests a round, and waits for its end. The oracle judges the result.
func (d *diskRun) round(ctx context.Context) error {
	query := url.Values{"name": {d.stack + "_one"}, "from": {d.Hosts[d.source].Name}}
	var requested api.StandbyStatus
	if err := d.post(ctx, routes.VolumeStandbySync.Path()+"?"+query.Encode(), nil, &requested); err != nil {
		d.logOnce(err.Error())
		return nil
	}
	return await(ctx, func() error {
		copies, err := d.copies(ctx)
		for _, s := range copies {
			if s.ID == requested.ID && s.Syncing && s.Stopped == "" {
				return fmt.Errorf("the round has not ended: %+v", s)
			} else if s.ID == requested.ID && s.Error != "" {
				d.logOnce(s.Error)
			}
		}
		return err
	})
}

// rounds runs enough rounds to update every generation of a copy.
func (d *diskRun) rounds(ctx context.Context) error {
	for range 2 + d.random.IntN(2) {
		if err := errors.Join(d.writeRecord(), d.copiesContinue(ctx)); err != nil {
			return err
		}
	}
	return nil
}

func (d *diskRun) saveImage(ctx context.Context, host int) error {
	copies, err := d.copies(ctx)
	if err != nil {
		return err
	}
	saved := image{file: filepath.Join(d.Dir, d.unique(d.stack+"-image")), records: d.recordsOn(host), copies: copies}
	err = d.Machines.SaveDisk(ctx, host, saved.file)
	saved.ended = time.Now()
	d.images[host] = append(d.images[host], saved)
	return err
}

func (d *diskRun) restoreImage(ctx context.Context, host int) error {
	if d.images[host] == nil {
		host = 3 - host
	}
	if d.images[host] == nil {
		return nil
	}
	saved := pick(d.random, d.images[host]...)
	// The files of an unfinished first round can be from different moments, so Shoal never offers them.
	_, elsewhere, err := d.splitRecords(ctx, 3-host, isIncomplete)
	if err != nil {
		return err
	}
	d.logf("  %s of %s has the records %v", filepath.Base(saved.file), d.Hosts[host].Name, sorted(saved.records))
	d.forget(func(record int) bool { return !saved.records[record] && !elsewhere[record] })
	// Such an image can count as older than the copy, although it contains the writes that followed the round's pause.
	overlapping, _, err := d.splitRecords(ctx, 3-host, saved.overlapsLastRound)
	if err != nil {
		return err
	}
	if len(overlapping) > 0 {
		last := slices.Max(sorted(overlapping))
		d.forget(func(record int) bool { return record > last && !elsewhere[record] })
		d.search.count("restored images from the time of a round")
	}
	d.search.count("restored images")
	if err := d.Machines.RestoreDisk(ctx, host, saved.file); err != nil {
		return err
	}
	return await(ctx, func() error { return errors.Join(d.reachesNodes(ctx), d.knowsDatabase(ctx, host)) })
}

// knowsDatabase returns an error if a host has the database volume, and the manager does not list it there. After a
// restart, the manager keeps the node's previous report for some seconds.
func (d *diskRun) knowsDatabase(ctx context.Context, host int) error {
	if _, err := os.Stat(d.databaseOn(host)); err != nil {
		return nil
	}
	var copies []api.VolumeCopy
	if err := d.get(ctx, routes.VolumeCopies.Path()+"?node="+d.Hosts[host].Name, &copies); err != nil {
		return err
	}
	isDatabase := func(c api.VolumeCopy) bool { return c.Name == d.stack+"_one" && c.Status != "missing" }
	if !slices.ContainsFunc(copies, isDatabase) {
		return fmt.Errorf("the manager lists only these volumes on %s: %+v", d.Hosts[host].Name, copies)
	}
	return nil
}

// databaseOn returns the file that contains the records if a host has the database volume.
func (d *diskRun) databaseOn(host int) string {
	return filepath.Join(d.Hosts[host].State, "volumes", d.stack+"_one", "_data", recordFile)
}

// splitRecords returns the records in the selected standby copies on a host, and the records in its other databases.
func (d *diskRun) splitRecords(ctx context.Context, host int, selected func(api.StandbyStatus) bool) (
	inside, outside map[int]bool, err error,
) {
	copies, err := d.copies(ctx)
	inside, outside = map[int]bool{}, map[int]bool{}
	for path, records := range d.databases(host) {
		contains := func(s api.StandbyStatus) bool { return selected(s) && strings.Contains(path, s.ID) }
		if slices.ContainsFunc(copies, contains) {
			maps.Copy(inside, records)
		} else {
			maps.Copy(outside, records)
		}
	}
	return inside, outside, err
}

func isIncomplete(s api.StandbyStatus) bool { return s.Time.IsZero() }

func isCurrent(s api.StandbyStatus) bool { return s.Stopped == "" && !s.Time.IsZero() }

// grow adds files that never change. It stops before the application and a local copy could fill the disk.
func (d *diskRun) grow(dir string, percent int) error {
	if d.task == nil {
		return nil
	}
	usage := d.usage(d.source)
	size := min(usage.capacity*int64(percent)/100, usage.free-usage.capacity/5)
	d.logf("  %d MiB", size>>20)
	for ; size > 0; size -= fileSize {
		if err := d.writeFile(d.task.dirs[dir]); err != nil {
			return err
		}
	}
	return nil
}

const fileSize = 1 << 20

// writeFile writes a new file with random content, or leaves no file.
func (d *diskRun) writeFile(dir string) error {
	name, content := filepath.Join(dir, d.unique("file")), make([]byte, fileSize)
	for i := 0; i < len(content); i += 64 {
		content[i] = byte(d.random.Uint32())
	}
	if err := os.WriteFile(name, content, 0o644); err != nil {
		return errors.Join(err, os.RemoveAll(name))
	}
	return nil
}

func (d *diskRun) empty(dir string) error {
	if d.task == nil {
		return nil
	}
	entries, err := os.ReadDir(d.task.dirs[dir])
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.task.dirs[dir], e.Name())))
		if e.Name() != recordFile { // the oracle follows its records instead
			d.deletedFiles = append(d.deletedFiles, e.Name())
		}
	}
	return err
}

// emptyDatabase deletes the database by mistake, and a round runs before the application writes again. A volume that is
// emptied repeatedly cannot be distinguished from an inbox, so this happens only once.
func (d *diskRun) emptyDatabase(ctx context.Context) error {
	if d.task == nil || d.emptied {
		return nil
	}
	d.emptied = true
	deleted := readRecords(d.task.database())
	copied, _, err := d.splitRecords(ctx, d.target(), isCurrent)
	if err := errors.Join(err, d.empty(databaseDir)); err != nil {
		return err
	}
	// Shoal notices a deletion only by comparing the volume with its current copy.
	d.forget(func(record int) bool { return deleted[record] && !copied[record] })
	return d.round(ctx)
}

// neighbor returns the directory of another application on a host.
func (d *diskRun) neighbor(host int) string { return filepath.Join(d.Hosts[host].State, "neighbor") }

// fillDisk lets an application write until 85% of a disk contain something else than copies. Unless the application
// runs as root, it cannot use the blocks that ext4 reserves.
func (d *diskRun) fillDisk(ctx context.Context) error {
	host, isRoot := pick(d.random, d.source, d.target(), d.target()), d.random.IntN(2) == 0
	usage := d.usage(host)
	missing := usage.free + usage.copies - usage.capacity*15/100
	d.logf("  %d MiB on %s (as root: %t): %v", missing>>20, d.Hosts[host].Name, isRoot, usage)
	if err := os.MkdirAll(d.neighbor(host), 0o755); err != nil {
		return err
	}
	write := func() error {
		err := error(syscall.ENOSPC)
		if _, free := diskSpace(d.Hosts[host].State); isRoot || free >= fileSize {
			err = d.writeFile(d.neighbor(host))
		}
		if errors.Is(err, syscall.ENOSPC) {
			if err = d.judgeFullDisk(ctx, host); err == nil {
				missing = 0
			}
		}
		return err
	}
	for ; missing > 0; missing -= fileSize {
		if err := await(ctx, write); err != nil {
			return err
		}
	}
	return nil
}

func (d *diskRun) freeDisks(context.Context) error {
	return errors.Join(os.RemoveAll(d.neighbor(1)), os.RemoveAll(d.neighbor(2)))
}
