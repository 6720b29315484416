package containers

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
)

// standalone is the Lifecycle of a container that has a record in the Store.
type standalone struct {
	store *Store
	runtime.Status
	record Record
}

func (s standalone) Spec() *swarm.ContainerSpec      { return &s.record.Request.Spec }
func (s standalone) Ended() bool                     { return s.State == runtime.Exited || s.State == runtime.Created }
func (s standalone) Restarting() bool                { return s.store.Restarting(s.Status) }
func (s standalone) Start(ctx context.Context) error { return s.store.Start(ctx, s.ID) }
func (s standalone) keepStopped() error              { return s.store.KeepStopped(s.ID) }

func (s standalone) Rename(ctx context.Context, name string) error {
	return s.store.Rename(ctx, s.ID, name)
}
func (s standalone) Connect(ctx context.Context, to Network) error {
	return s.store.Connect(ctx, s.ID, to)
}
func (s standalone) RemoveUnstarted(ctx context.Context) error {
	return s.store.RemoveUnstarted(ctx, s.ID)
}

func (s standalone) Update(ctx context.Context, change container.UpdateConfig) error {
	return s.store.Update(ctx, s.ID, change.Resources, change.RestartPolicy)
}

func (s standalone) Disconnect(ctx context.Context, network string) error {
	return s.store.Disconnect(ctx, s.ID, network)
}

func (s standalone) Remove(ctx context.Context, force, volumes bool) error {
	if err := s.store.Remove(ctx, s.ID, force, volumes); err != nil {
		return err
	}
	s.releasePorts(ctx)
	return nil
}

func (s standalone) stop(ctx context.Context, signal string, grace time.Duration) error {
	if err := s.store.cfg.Runtime.Stop(ctx, s.ID, signal, grace); err != nil {
		return err
	}
	s.releasePorts(ctx)
	return nil
}

// portReleaser is a Node that holds sockets on published ports. *netsync.Syncer implements it.
type portReleaser interface {
	// ReleasePorts unpublishes the ports of a task that has exited, and waits until other processes can bind them.
	ReleasePorts(ctx context.Context, taskID string) error
}

// releasePorts frees the published ports of a container that the request has stopped, so that the client's next command
// can bind them. The node also does that on its own after a failure, only later.
func (s standalone) releasePorts(ctx context.Context) {
	if s.Ended() || len(s.record.Allocation.Bindings) == 0 {
		return
	}
	node, err := s.store.cfg.Node()
	if releaser, ok := node.(portReleaser); ok && err == nil {
		err = releaser.ReleasePorts(ctx, s.record.TaskID)
	}
	if err != nil {
		s.store.cfg.Logger.Warn("failed to release the ports of a stopped container", "container", s.ID, "error", err)
	}
}

func (s standalone) restart(ctx context.Context, stop func() error) error {
	if s.record.Request.AutoRemove {
		return api.Errorf(api.Conflict, "container %s cannot be restarted, because it is removed when it exits (--rm)",
			s.Name)
	}
	if err := stop(); err != nil {
		return err
	}
	return s.Start(ctx)
}

// unrecorded is the Lifecycle of a standalone container whose record is damaged or missing. The Store can only remove
// it, so the other operations are rejected as they are for a task.
type unrecorded struct{ task }

func (u unrecorded) Ended() bool { return u.State == runtime.Exited || u.State == runtime.Created }

func (u unrecorded) Remove(ctx context.Context, force, volumes bool) error {
	return u.catalog.Standalone.Remove(ctx, u.ID, force, volumes)
}
