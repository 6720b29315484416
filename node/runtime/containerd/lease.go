package containerd

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
)

const (
	// expiryLabel is the only label of the leases that withLease and containerd's client create.
	expiryLabel = "containerd.io/gc.expire"
	// releaseTimeout bounds the deletion of a lease, including the garbage collection.
	releaseTimeout = time.Minute
)

// withLease protects what an operation writes from containerd's garbage collector until release is called. Every
// operation that writes content needs it: containerd's client deletes its own leases with the caller's context, which
// fails after a cancellation. If ctx was canceled, release also waits until the disk space is free.
func (r *Runtime) withLease(ctx context.Context) (_ context.Context, release func(), err error) {
	if _, leased := leases.FromContext(ctx); leased {
		return ctx, func() {}, nil
	}
	service := r.client.LeasesService()
	lease, err := service.Create(ctx, leases.WithRandomID(), leases.WithExpiration(24*time.Hour))
	if err != nil {
		return nil, nil, err
	}
	return leases.WithLease(ctx, lease.ID), func() {
		var opts []leases.DeleteOpt
		if ctx.Err() != nil {
			opts = append(opts, leases.SynchronousDelete)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		if err := service.Delete(ctx, lease, opts...); err != nil {
			r.log.Warn("failed to delete a containerd lease, will retry when shoald restarts",
				"lease", lease.ID, "error", err)
		}
	}, nil
}

// sweepLeases deletes the leases of operations that an earlier process did not finish. It keeps the leases of the build
// cache, which have other labels.
func (r *Runtime) sweepLeases(ctx context.Context) error {
	service := r.client.LeasesService()
	all, err := service.List(ctx)
	if err != nil {
		return fmt.Errorf("list containerd's leases: %w", err)
	}
	var stale []leases.Lease
	for _, lease := range all {
		if len(lease.Labels) == 1 && lease.Labels[expiryLabel] != "" {
			stale = append(stale, lease)
		}
	}
	for i, lease := range stale {
		var opts []leases.DeleteOpt
		if i == len(stale)-1 {
			opts = append(opts, leases.SynchronousDelete)
		}
		if err := service.Delete(ctx, lease, opts...); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("delete lease %s: %w", lease.ID, err)
		}
	}
	return nil
}
