package containerd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"shoal/node/runtime"
)

// leftovers lists the objects that an earlier process left in containerd.
type leftovers struct {
	tasks      map[string]*task.Process
	containers map[string]bool
	snapshots  map[string]bool
}

// adopt compares the records with containerd's objects. Containers with a record continue, exited ones also without
// their files; incomplete containers and objects without a record are removed.
func (r *Runtime) adopt(ctx context.Context) error {
	records, damaged, err := r.cfg.records()
	if err != nil {
		return err
	}
	for _, err := range damaged {
		r.log.Error("failed to load a container", "error", err)
	}
	found, err := r.leftovers(ctx)
	if err != nil {
		return err
	}
	for id, rec := range records {
		rec.NoFiles = !found.containers[id] || !found.snapshots[id] && rec.Spec.RootFS == ""
		if rec.NoFiles && rec.State != runtime.Exited {
			delete(records, id)
			found.containers[id] = true
			continue
		}
		if err := r.adoptRecord(ctx, newContainer(*rec), found.tasks[id]); err != nil {
			return err
		}
	}
	return r.sweep(ctx, records, found)
}

func (r *Runtime) leftovers(ctx context.Context) (*leftovers, error) {
	found := &leftovers{map[string]*task.Process{}, map[string]bool{}, map[string]bool{}}
	running, err := r.client.TaskService().List(ctx, &tasks.ListTasksRequest{})
	if err != nil {
		return nil, fmt.Errorf("list the tasks: %w", errgrpc.ToNative(err))
	}
	for _, t := range running.Tasks {
		found.tasks[t.ID] = t
	}
	known, err := r.client.ContainerService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the containers: %w", err)
	}
	for _, c := range known {
		found.containers[c.ID] = true
	}
	err = r.client.SnapshotService(r.snapshotter).Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if info.Kind == snapshots.KindActive {
			found.snapshots[info.Name] = true
		}
		return nil
	}, `labels."containerd.io/gc.root"`)
	if err != nil {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	return found, nil
}

// sweep removes all objects without a record, and what is left of the files of containers without files.
func (r *Runtime) sweep(ctx context.Context, records map[string]*record, found *leftovers) error {
	var errs []error
	for id := range found.tasks {
		if records[id] == nil {
			errs = append(errs, r.killTask(ctx, id))
		}
	}
	for _, names := range []map[string]bool{found.containers, found.snapshots} {
		for id := range names {
			if rec := records[id]; rec == nil {
				errs = append(errs, r.deleteContainer(ctx, id))
			} else if rec.NoFiles {
				errs = append(errs, r.deleteFiles(ctx, id))
			}
		}
	}
	return errors.Join(errs...)
}

// adoptRecord registers the container of a record, and brings record and task in line. t is nil if there is no task.
func (r *Runtime) adoptRecord(ctx context.Context, c *container, t *task.Process) error {
	id := c.rec.Spec.ID
	r.mu.Lock() // the watchers of earlier containers already run
	r.containers[id] = c
	r.mu.Unlock()
	switch {
	case c.rec.State == runtime.Exited:
		c.finish()
		if t != nil {
			return r.deleteTask(ctx, id)
		}
	case t != nil && t.Status == task.Status_CREATED:
		// The daemon was killed between creating and starting the task.
		return r.killTask(ctx, id)
	case t != nil:
		return r.resume(c, t)
	case c.rec.State == runtime.Running:
		defer c.finish()
		return r.change(c, func(rec *record) {
			rec.State, rec.PID, rec.ExitCode, rec.FinishedAt = runtime.Exited, 0, unobservedExitCode, time.Now().UTC()
			rec.Paused, rec.Lost = false, true
		})
	}
	return nil
}

// resume watches a task that an earlier process started, even if that process did not get to record the start.
func (r *Runtime) resume(c *container, t *task.Process) error {
	err := r.change(c, func(rec *record) {
		if rec.State == runtime.Created {
			rec.State, rec.StartedAt = runtime.Running, time.Now().UTC()
		}
		rec.PID, rec.Paused = int(t.Pid), t.Status == task.Status_PAUSED
	})
	if err != nil {
		return err
	}
	r.watch(c)
	return nil
}
