package edits

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/test/framework/lab"
)

var (
	failoverAdvice = regexp.MustCompile(`netctl volume failover((?: --\w+ \S+)*) ([\w-]+)`)
	oldCopyAdvice  = regexp.MustCompile(`netctl volume export \w+(\.moved-[\d-]+) \| netctl volume import \w+ NODE`)
	switchAdvice   = regexp.MustCompile("`netctl volume move --no-copy (\\w+) (\\w+)`")
)

// followStatus runs the first failover that status offers for a waiting task. If status also names an old copy or
// another node's volume, the operator looks into it, and uses it instead if it has the newest record.
func (d *diskRun) followStatus(ctx context.Context) error {
	if d.task != nil {
		return nil
	}
	newest := slices.Max(append(sorted(d.surviving), 0))
	var oldCopySuffix string
	if err := await(ctx, func() error {
		if err := d.findTask(ctx); err != nil || d.task != nil {
			return err
		}
		status := d.newProblems(ctx)
		if offer := oldCopyAdvice.FindStringSubmatch(status); offer != nil && d.oldCopyHas(offer[1], newest) {
			oldCopySuffix = offer[1]
			return nil
		}
		if offer := offeredSwitch(status); offer != nil && d.volumeHas(offer[2], newest) {
			return d.switchVolume(ctx, offer[1], offer[2])
		}
		return d.failOver(ctx, status)
	}); err != nil || d.task != nil {
		return err
	}
	if oldCopySuffix != "" {
		if err := d.importOldCopies(ctx, oldCopySuffix); err != nil {
			return err
		}
	}
	return await(ctx, func() error {
		if err := d.findTask(ctx); err != nil {
			return err
		}
		if d.task == nil || newest > 0 && !readRecords(d.task.database())[newest] {
			return d.describe(ctx, "the command that status offers does not serve the newest record", newest)
		}
		return nil
	})
}

// offeredSwitch returns the match of switchAdvice in status. It returns nil if any problem offers a failover without
// that alternative, because an operator may read only that problem.
func offeredSwitch(status string) []string {
	for problem := range strings.Lines(status) {
		if failoverAdvice.MatchString(problem) && !switchAdvice.MatchString(problem) {
			return nil
		}
	}
	return switchAdvice.FindStringSubmatch(status)
}

// volumeHas reports whether the database volume on a worker has a record.
func (d *diskRun) volumeHas(hostname string, record int) bool {
	host := slices.IndexFunc(d.Hosts, func(h lab.Host) bool { return h.Name == hostname })
	return readRecords(d.databaseOn(host))[record]
}

// switchVolume lets the task use the volumes that exist on another node.
func (d *diskRun) switchVolume(ctx context.Context, volume, hostname string) error {
	query := url.Values{"name": {volume}, "node": {hostname}, "no-copy": {"true"}}
	if err := d.post(ctx, routes.VolumeMoveCreate.Path()+"?"+query.Encode(), nil, &api.VolumeMoveStatus{}); err != nil {
		return d.describe(ctx, "the switch that status offers is rejected", err)
	}
	d.logf("  netctl volume move --no-copy %s %s", volume, hostname)
	d.search.count("switches to another node's volumes")
	return nil
}

// failOver runs the first failover in the text of status.
func (d *diskRun) failOver(ctx context.Context, status string) error {
	command := failoverAdvice.FindStringSubmatch(status)
	if command == nil && len(d.surviving) == 0 {
		return errFinished
	}
	if command == nil {
		return d.describe(ctx, "a task waits, and status offers no failover")
	}
	query, options := url.Values{"name": {command[2]}}, strings.Fields(command[1])
	for i := 0; i < len(options); i += 2 {
		query.Set(strings.TrimPrefix(options[i], "--"), options[i+1])
	}
	var move api.VolumeMoveStatus
	err := d.post(ctx, routes.VolumeFailover.Path()+"?"+query.Encode(), nil, &move)
	if err == nil {
		err = d.awaitCommit(ctx, move)
	}
	if err != nil {
		d.logOnce(err.Error())
		d.search.count("rejected failovers")
		return &fault{kind: "the failover that status offers is rejected", detail: status + err.Error()}
	}
	d.logf("  %s", command[0])
	d.search.count("failovers")
	return nil
}

// awaitCommit returns the error that netctl would print for a failover. A node that has just started with an older
// disk aborts the failover to a copy that only its previous report lists.
func (d *diskRun) awaitCommit(ctx context.Context, move api.VolumeMoveStatus) error {
	err := await(ctx, func() error {
		err := d.get(ctx, routes.VolumeMoveInspect.Path(move.ID), &move)
		if err == nil && move.Phase == api.MoveCopying {
			return errors.New("the failover has not ended")
		}
		return err
	})
	if err == nil && move.Phase == api.MoveAborted {
		return errors.New("the failover was aborted: " + move.Error)
	}
	return err
}

func (d *diskRun) oldCopyHas(suffix string, record int) bool {
	for path, records := range d.databases(1, 2) {
		if records[record] && strings.Contains(path, suffix+string(filepath.Separator)) {
			return true
		}
	}
	return false
}

// importOldCopies imports the old copy of each volume on the node that has lost the volumes.
func (d *diskRun) importOldCopies(ctx context.Context, suffix string) error {
	if usage := d.usage(d.source); usage.free-d.copyCost() < usage.capacity/10 {
		return errFinished // unlike a failover, an import needs space
	}
	d.logf("  import of the old copies *%s", suffix)
	d.search.count("imports of old copies")
	for _, mount := range d.services[0].mounts {
		name := d.stack + "_" + mount.source
		if err := d.copyVolume(ctx, name+suffix, name); err != nil {
			return d.describe(ctx, "the import that status offers is rejected", err)
		}
	}
	return nil
}

func (d *diskRun) copyVolume(ctx context.Context, from, to string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet,
		"http://shoal"+routes.VolumeExport.Path()+"?"+url.Values{"name": {from}}.Encode(), nil)
	if err != nil {
		return err
	}
	response, err := d.Hosts[0].Client().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New("export " + from + ": " + response.Status)
	}
	query := url.Values{"name": {to}, "node": {d.Hosts[d.source].Name}}
	return d.post(ctx, routes.VolumeImport.Path()+"?"+query.Encode(), response.Body, nil)
}
