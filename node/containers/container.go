package containers

import (
	"cmp"
	"context"
	"errors"
	"math"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/runtime"
)

// Container is a container as a Catalog found it, with the operations that a client can request.
type Container struct {
	runtime.Status
	Lifecycle
	runtime *agent.Containers
}

// Lifecycle contains the operations that differ between a standalone container and the container of a service task.
// The exported methods without a comment correspond to the methods of Store.
type Lifecycle interface {
	// Spec returns the container's specification, or nil if the node no longer knows it.
	Spec() *swarm.ContainerSpec
	// Ended reports whether the container is not running and will not be started by its service.
	Ended() bool
	Restarting() bool
	Start(ctx context.Context) error
	Rename(ctx context.Context, name string) error
	Update(ctx context.Context, change container.UpdateConfig) error
	Connect(ctx context.Context, to Network) error
	Disconnect(ctx context.Context, network string) error
	Remove(ctx context.Context, force, volumes bool) error
	RemoveUnstarted(ctx context.Context) error

	keepStopped() error
	stop(ctx context.Context, signal string, grace time.Duration) error
	// restart calls stop and has the container run again. It rejects the restart before it calls stop.
	restart(ctx context.Context, stop func() error) error
}

// Stop sends the signal, or the container's stop signal if signal is "", and kills the container after the grace
// period. A nil timeout selects the container's own grace period, and a negative timeout means no limit.
func (c Container) Stop(ctx context.Context, signal string, timeout *time.Duration) error {
	if spec := c.Spec(); timeout == nil && spec != nil {
		timeout = spec.StopGracePeriod
	}
	grace := *cmp.Or(timeout, new(api.DefaultStopGrace))
	if grace < 0 {
		grace = math.MaxInt64
	}
	if _, err := runtime.ParseSignal(cmp.Or(signal, "SIGTERM")); err != nil {
		return err
	}
	if err := c.keepStopped(); err != nil {
		return err
	}
	return c.stop(ctx, signal, grace)
}

// Restart calls stop if the container is running. Then a standalone container starts again, and a task is replaced.
func (c Container) Restart(ctx context.Context, stop func() error) error {
	err := c.restart(ctx, func() error {
		if c.State != runtime.Running {
			return nil
		}
		if err := stop(); api.KindOf(err) != api.NotFound {
			return err
		}
		return nil
	})
	if err == nil {
		c.runtime.Emit(events.ActionRestart, c.Status, nil)
	}
	return err
}

// killTimeout bounds the wait for a container that got SIGKILL, which a process that waits for a disk outlives.
const killTimeout = 10 * time.Second

// Kill sends a signal. After SIGKILL it waits for the exit, so that the client's next command finds the container
// stopped.
func (c Container) Kill(ctx context.Context, signal string) error {
	if spec := c.Spec(); spec != nil && endsWith(signal, spec.StopSignal) {
		if err := c.keepStopped(); err != nil {
			return err
		}
	}
	if sent, _ := runtime.ParseSignal(signal); sent != syscall.SIGKILL {
		return c.runtime.Kill(ctx, c.ID, signal)
	}
	ended, err := c.runtime.Await(ctx, c.ID, container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	if err := c.runtime.Kill(ctx, c.ID, signal); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	if _, err := ended(ctx); errors.Is(err, context.DeadlineExceeded) {
		return api.Errorf(api.Unavailable, "container %s is still running %s after SIGKILL: check whether its "+
			"processes are blocked in the kernel, for example on an unreachable file server", c.ID, killTimeout)
	} else if s, ok := c.Lifecycle.(standalone); ok && err == nil {
		s.releasePorts(ctx)
	}
	return nil
}

// endsWith reports whether a user means to end a container with a signal, and not only to tell it something.
func endsWith(signal, stopSignal string) bool {
	sent, err := runtime.ParseSignal(signal)
	stop, _ := runtime.ParseSignal(cmp.Or(stopSignal, "SIGTERM")) // 0 if an earlier version has accepted a wrong one
	return err == nil && (sent == syscall.SIGKILL || sent == stop)
}
