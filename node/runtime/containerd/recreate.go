package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"shoal/node/runtime"
)

// Recreate gives a container that does not run a new specification and the state created. The container keeps its
// snapshot, so it also keeps its image, whatever the name of that stands for by then.
func (r *Runtime) Recreate(ctx context.Context, spec runtime.Container) error {
	if err := runtime.Validate(spec); err != nil {
		return err
	}
	old, err := r.find(spec.ID)
	if err != nil {
		return err
	}
	old.lock()
	defer old.mu.Unlock()
	rec := r.read(old)
	if rec.State == runtime.Running {
		return runtime.StillRunning(spec.ID)
	}
	ctx = r.scope(ctx)
	if err := r.endTask(ctx, old); err != nil {
		return err
	}
	made := spec
	made.ImageID = cmp.Or(rec.ImageID, spec.ImageID)
	image, err := r.imageOf(ctx, &made)
	if err != nil {
		return err
	}
	spec = spec.WithImage(image.public())
	rec.Spec, rec.ImageID, rec.StopSignal, rec.State = spec, image.id.String(), spec.StopSignal, runtime.Created
	if _, err := runtime.ParseSignal(rec.StopSignal); err != nil {
		return err
	}
	next := newContainer(rec)
	if rec.NoFiles {
		next.rec.NoFiles = false
		if err = r.build(ctx, next, image); err != nil { // or another try would find half of the files
			err = errors.Join(err, r.deleteFiles(context.WithoutCancel(ctx), spec.ID))
		}
	} else if err = r.updateSpec(ctx, next); err == nil {
		err = r.cfg.save(&next.rec)
	}
	if err != nil {
		return fmt.Errorf("prepare the start of container %.12s: %w", spec.ID, err)
	}
	old.handWaiting(next)
	r.mu.Lock()
	r.containers[spec.ID] = next
	r.mu.Unlock()
	return nil
}

// updateSpec replaces the container's specification in containerd.
func (r *Runtime) updateSpec(ctx context.Context, c *container) error {
	id := c.rec.Spec.ID
	rootfs, err := r.rootfsOf(ctx, &c.rec.Spec)
	if err != nil {
		return err
	}
	raw, err := r.encodeSpec(ctx, c, rootfs)
	if err != nil {
		return err
	}
	_, err = r.client.ContainerService().Update(ctx, containers.Container{ID: id, Spec: raw}, "spec")
	if err = errgrpc.ToNative(err); err != nil {
		return fmt.Errorf("update the container in containerd: %w", err)
	}
	return nil
}
