// Package offsite provides the directory /backup to the tasks of the backup job. It keeps the standby copies in that
// directory unchanged until the task ends, also while shoald restarts. It never accesses a repository.
//
// Stored jobs depend on this layout:
//
//	cluster-id                the ID of the cluster
//	cluster                   a snapshot of the cluster's state, on managers
//	prune                     exists on the manager that maintains the repository, and lists the job's nodes
//	incomplete                the volumes whose current data is not uploaded, if any
//	signals/copies-read       created by the task, so that rounds continue during the rest of its work
//	volumes/ID/NAME/_data     a volume of the standby copy ID, or a live volume if ID starts with "live-"
//	volumes/ID/.time, .tags   the time and the tags of that upload
package offsite

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/backup"
	"shoal/control/orchestrate"
	"shoal/control/overview"
	"shoal/control/store"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/node/agent"
	"shoal/node/snapshots"
	"shoal/node/standby"
	"shoal/node/volume"
)

// pinsFile maps the IDs of a task's standby copies to a directory of the generation that the task reads.
const pinsFile = "pins.json"

// copiesRead is the file that a task creates after it has uploaded its standby copies.
const copiesRead = "signals/copies-read"

// Config configures Uploads.
type Config struct {
	// TasksDir contains a directory for each task, which the agent removes.
	TasksDir string
	Standbys interface {
		Open(id string) (*standby.Generation, error)
		Reopen(id, dir string) (*standby.Generation, error)
		Reports() []api.StandbyReport
	}
	// Volumes contains the live volumes.
	Volumes interface {
		OpenSource(name string) (volume.Source, error)
	}
	// State returns the current state of the cluster on a manager.
	State func(context.Context) (*store.View, error)
	// Stop stops a container, and waits for its end.
	Stop func(ctx context.Context, containerID, signal string, grace time.Duration) error
}

// Uploads tracks the node's backup tasks. It is safe for concurrent use.
type Uploads struct {
	cfg Config
	// started tells Run about a new task.
	started chan struct{}

	mu sync.Mutex
	// pins is keyed by task and then by standby copy.
	pins map[string]map[string]*standby.Generation
}

// New protects the generations that the tasks of an earlier run still read. It must be called before rounds start. It
// stops a task whose generations are unknown or gone. The result is usable even if that fails.
func New(ctx context.Context, cfg Config) (*Uploads, error) {
	u := &Uploads{cfg: cfg, started: make(chan struct{}, 1), pins: map[string]map[string]*standby.Generation{}}
	dirs, failed := filepath.Glob(u.dir("*"))
	for _, dir := range dirs {
		task, saved := filepath.Base(filepath.Dir(dir)), map[string]string{}
		u.pins[task] = map[string]*standby.Generation{}
		if u.hasReadCopies(task) {
			continue
		}
		intact := durable.ReadJSON(filepath.Join(dir, pinsFile), &saved, func() error { return nil }) == nil
		for id, volumeDir := range saved {
			if g, err := cfg.Standbys.Reopen(id, volumeDir); err == nil {
				u.pins[task][id] = g
			} else {
				intact = false
			}
		}
		if !intact {
			failed = errors.Join(failed, u.stop(ctx, task))
		}
	}
	return u, failed
}

func (u *Uploads) dir(task string) string { return filepath.Join(u.cfg.TasksDir, task, "backup") }

// Mounts implements agent.Backups.
func (u *Uploads) Mounts(ctx context.Context, t *api.Task, assigned agent.Assigned) ([]mount.Mount, error) {
	if labels.Value(t.ServiceLabels, labels.Backup) != labels.On {
		return nil, errors.New("backups are paused after a restore: run `netctl backup resume`")
	}
	files, err := u.clusterFiles(ctx, t, assigned)
	if err = errors.Join(err, u.Release(t.ID)); err != nil {
		return nil, err
	}
	u.mu.Lock()
	u.pins[t.ID] = map[string]*standby.Generation{}
	u.mu.Unlock()
	select {
	case u.started <- struct{}{}:
	default:
	}
	dir, saved := u.dir(t.ID), map[string]string{}
	mounts := []mount.Mount{{Type: mount.TypeBind, Source: dir, Target: "/backup", ReadOnly: true},
		{Type: mount.TypeBind, Source: dir + "/signals", Target: "/backup/signals"}}
	// The files are written before the first pin, after which Abort may remove cluster-id.
	err = errors.Join(writeFiles(dir, files), os.MkdirAll(dir+"/signals", 0o700))
	delete(files, "cluster-id")
	delete(files, "cluster")
	for id, s := range assigned.VolumeStandbys {
		if s.To != t.NodeID || s.Stopped != "" || s.Discard {
			continue
		}
		g, incomplete := u.pin(t.ID, id)
		if incomplete != nil {
			addGap(files, "the first round is not complete", s.Volumes...)
			continue
		}
		if why := backup.Outdated(time.Now(), s, u.report(id)); why != "" {
			addGap(files, why, s.Volumes...)
		}
		prefix := describe(files, id, g.Time, s.From, s.Volumes...)
		for name, v := range g.Volumes {
			target := prefix + name + "/_data" // restic dump omits the owner and mode of the directory that it is given
			saved[id], err = v.Dir, errors.Join(err, os.MkdirAll(filepath.Join(dir, target), 0o700))
			mounts = append(mounts,
				mount.Mount{Type: mount.TypeBind, Source: v.Dir, Target: "/backup/" + target, ReadOnly: true})
		}
	}
	for _, m := range u.liveMounts(t.NodeID, assigned, files) {
		mounts = append(mounts, m)
		err = errors.Join(err, os.MkdirAll(filepath.Join(dir, strings.TrimPrefix(m.Target, "/backup")), 0o700))
	}
	return mounts, errors.Join(err, writeFiles(dir, files), durable.WriteJSON(filepath.Join(dir, pinsFile), saved))
}

// describe adds the time and the tags of an upload to the files, and returns the upload's directory.
func describe(files map[string]string, id string, at time.Time, nodeID string, volumes ...string) (prefix string) {
	prefix, separator := "volumes/"+id+"/", ","+backup.VolumeTag
	files[prefix+".time"] = at.UTC().Format(time.DateTime + ".999999")
	files[prefix+".tags"] = backup.NodeTag + nodeID + separator + strings.Join(volumes, separator)
	return prefix
}

func addGap(files map[string]string, why string, volumes ...string) {
	files["incomplete"] += strings.Join(volumes, ", ") + " (" + why + ")\n"
}

func (u *Uploads) report(standbyID string) api.StandbyReport {
	node := api.Node{ReportedState: api.ReportedState{Standbys: u.cfg.Standbys.Reports()}}
	return node.StandbyReport(standbyID)
}

// liveMounts returns the mounts of the node's live volumes. Their type is volume, so that nothing removes them.
func (u *Uploads) liveMounts(nodeID string, assigned agent.Assigned, files map[string]string) (mounts []mount.Mount) {
	for _, b := range assigned.VolumeBindings {
		if !b.Live || !b.Confirmed || b.Released {
			continue
		}
		source, err := u.cfg.Volumes.OpenSource(b.Volume)
		if isLeaving(assigned, nodeID, b.Volume) {
			err = errors.New("it is being moved")
		}
		if err != nil {
			addGap(files, err.Error(), b.Volume)
			continue
		}
		// A volume that is created again gets other paths, so that its backups do not displace the earlier backups.
		id := fmt.Sprintf("live-%s-%d", b.ID, source.CreatedAt.Unix())
		prefix := describe(files, id, time.Now(), nodeID, b.Volume)
		files[prefix+".tags"] += "," + backup.LiveTag
		mounts = append(mounts, mount.Mount{Type: mount.TypeVolume, Source: b.Volume, ReadOnly: true,
			Target: "/backup/" + prefix + b.Volume + "/_data", VolumeOptions: &mount.VolumeOptions{NoCopy: true}})
	}
	return mounts
}

func isLeaving(assigned agent.Assigned, nodeID, name string) bool {
	for _, m := range assigned.VolumeMoves {
		if m.Locks(nodeID, name) {
			return true
		}
	}
	return false
}

// Run keeps the tasks from delaying standby rounds and moves, until ctx ends. It polls only while a task exists.
func (u *Uploads) Run(ctx context.Context, nodeID string, assigned func() agent.Assigned, log *slog.Logger) {
	for wait.Sleep(ctx, time.Second) == nil {
		u.mu.Lock()
		tasks := slices.Collect(maps.Keys(u.pins))
		u.mu.Unlock()
		for _, task := range tasks {
			if err := u.yield(ctx, task, nodeID, assigned()); err != nil {
				log.Warn("failed to stop a backup that delays the move of a volume, retrying", "error", err)
			}
		}
		if len(tasks) == 0 {
			select {
			case <-u.started:
			case <-ctx.Done():
			}
		}
	}
}

// yield releases the generations that a task has uploaded. It stops the task if a move waits for one of its live
// volumes, because the volume's service is down until then.
func (u *Uploads) yield(ctx context.Context, task, nodeID string, assigned agent.Assigned) error {
	u.mu.Lock()
	if u.hasReadCopies(task) {
		for _, g := range u.pins[task] {
			g.Close()
		}
		clear(u.pins[task])
	}
	u.mu.Unlock()
	live, err := filepath.Glob(filepath.Join(u.dir(task), "volumes/live-*/*/_data"))
	if slices.ContainsFunc(live, func(dir string) bool {
		return isLeaving(assigned, nodeID, filepath.Base(filepath.Dir(dir)))
	}) {
		return u.stop(ctx, task)
	}
	return err
}

func (u *Uploads) hasReadCopies(task string) bool {
	_, err := os.Lstat(filepath.Join(u.dir(task), copiesRead))
	return err == nil
}

func (u *Uploads) pin(task, standbyID string) (*standby.Generation, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	g, err := u.cfg.Standbys.Open(standbyID)
	if err == nil {
		u.pins[task][standbyID] = g
	}
	return g, err
}

func writeFiles(dir string, files map[string]string) error {
	err := os.MkdirAll(dir, 0o700)
	for name, content := range files {
		err = errors.Join(err, durable.WritePlainCache(filepath.Join(dir, name), []byte(content), 0o600))
	}
	return err
}

func (u *Uploads) clusterFiles(ctx context.Context, t *api.Task, assigned agent.Assigned) (map[string]string, error) {
	self := assigned.Nodes[t.NodeID]
	if self == nil || assigned.Cluster == nil {
		return nil, errors.New("the node has not received its assignments yet")
	}
	files := map[string]string{"cluster-id": assigned.Cluster.ID}
	if self.Spec.Role != swarm.NodeRoleManager {
		return files, nil
	}
	v, err := u.cfg.State(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the cluster's state: %w", err)
	}
	if job := v.Service(t.ServiceID); job != nil {
		addMaintenance(files, v, job, t.NodeID)
	}
	content, err := snapshots.Encode(v)
	if id := overview.BackupKey(&t.Spec); id != "" && err == nil {
		key := store.Get[*api.Secret](v, id)
		if key == nil {
			return nil, errors.New("the key for the cluster's snapshot was removed: run `netctl backup schedule` again")
		}
		content, err = snapshots.EncryptOffsite(content, key.Spec.Data)
	}
	files["cluster"] = string(content)
	return files, err
}

// addMaintenance lets the first manager maintain the repository, and answer for the data that no node uploads.
func addMaintenance(files map[string]string, v *store.View, job *api.Service, nodeID string) {
	nodes := slices.DeleteFunc(v.Nodes(), func(n *api.Node) bool { return !orchestrate.Eligible(job, n) })
	first := slices.IndexFunc(nodes, func(n *api.Node) bool { return n.Spec.Role == swarm.NodeRoleManager })
	if first < 0 || nodes[first].ID != nodeID {
		return
	}
	for _, n := range nodes {
		files["prune"] += n.ID + "\n"
	}
	for _, gap := range backup.Missing(v, job) {
		files["incomplete"] += gap + "\n"
	}
}

// Release implements agent.Backups.
func (u *Uploads) Release(task string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pins[task] == nil {
		return nil
	}
	for _, g := range u.pins[task] {
		g.Close()
	}
	if err := os.RemoveAll(u.dir(task)); err != nil {
		return err
	}
	delete(u.pins, task)
	return nil
}

// Abort stops the tasks that read a standby copy. After a failover, they would save files that are being written.
func (u *Uploads) Abort(ctx context.Context, standbyID string) (err error) {
	var tasks []string
	u.mu.Lock()
	for task, pins := range u.pins {
		if pins[standbyID] != nil {
			tasks = append(tasks, task)
		}
	}
	u.mu.Unlock()
	for _, task := range tasks {
		err = errors.Join(err, u.stop(ctx, task))
	}
	return err
}

func (u *Uploads) stop(ctx context.Context, task string) error {
	err := os.RemoveAll(filepath.Join(u.dir(task), "cluster-id")) // fails a task that has not started yet
	if err == nil {
		err = u.cfg.Stop(ctx, api.ContainerID(task), "SIGKILL", 0)
	}
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("stop the backup task %s: %w", task, err)
	}
	return nil
}
