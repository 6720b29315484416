package edits

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
)

const (
	slowLink = 400 * time.Millisecond
	// cloneTime is how long a clone may try to displace its original, unless it gives up earlier.
	cloneTime = 8 * time.Second
)

// clone starts an image of a host beside the host. A manager's image lacks the last deployment, and the real manager's
// daemon stops before or after the clone starts, so that the workers look for a manager.
func (d *diskRun) clone(ctx context.Context, host int, delay time.Duration) (err error) {
	if d.task == nil {
		return nil
	}
	if d.images[host] == nil {
		err = d.saveImage(ctx, host)
	}
	if host == 0 {
		err = errors.Join(err, d.deploy(ctx))
	}
	if err := errors.Join(err, d.Machines.SetDelay(ctx, host, delay)); err != nil {
		return err
	}
	unchanged, err := d.watchOriginals(ctx)
	if err != nil {
		return err
	}
	stopManager := func() error { return d.Machines.StopDaemon(ctx, 0) }
	if host == 0 && d.random.IntN(2) == 0 {
		d.logf("  the manager's daemon stops first")
		if err := d.Machines.StopDaemon(ctx, 0); err != nil {
			return err
		}
		stopManager = func() error { return nil }
	}
	d.search.count("clones")
	err = d.Machines.WithClone(ctx, host, pick(d.random, d.images[host]...).file, func(clone lab.Host) error {
		if host == 0 {
			if err := errors.Join(stopManager(), during(ctx, clone, unchanged), d.Start(ctx, 0)); err != nil {
				return err
			}
		}
		if err := during(ctx, clone, unchanged); err != nil {
			return err
		}
		if err := await(ctx, func() error { return d.reachesNodes(ctx) }); err != nil {
			return &fault{kind: displaced, detail: err.Error()}
		}
		return unchanged()
	})
	return errors.Join(err, d.Machines.SetDelay(ctx, host, 0))
}

// during repeats a check for cloneTime, or until the clone reports that it has stopped.
func during(ctx context.Context, clone lab.Host, check func() error) error {
	for end := time.Now().Add(cloneTime); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		stopped := swarmError(ctx, clone) != ""
		if err := check(); err != nil || stopped {
			return err
		}
	}
	return nil
}

const displaced = "a clone displaces its original"

// swarmError returns why a host is no longer an active node, or "".
func swarmError(ctx context.Context, h lab.Host) string {
	var info struct{ Swarm swarm.Info }
	if h.Call(ctx, http.MethodGet, "/info", nil, &info) != nil ||
		info.Swarm.LocalNodeState != swarm.LocalNodeStateError {
		return ""
	}
	return h.Name + ": " + info.Swarm.Error
}

// watchOriginals returns a check that all hosts are still nodes, and that the same container still runs.
func (d *diskRun) watchOriginals(ctx context.Context) (unchanged func() error, err error) {
	if err := d.findTask(ctx); err != nil || d.task == nil {
		return nil, errors.Join(err, errors.New("the application does not run"))
	}
	id := d.task.id
	return func() error {
		for _, h := range d.Hosts {
			if reason := swarmError(ctx, h); reason != "" {
				return &fault{kind: displaced, detail: reason}
			}
		}
		if err := d.findTask(ctx); err != nil || d.task != nil && d.task.id == id {
			return err
		}
		return &fault{kind: displaced, detail: "the application's container has stopped"}
	}, nil
}

// reachesNodes returns an error unless each node is ready at the address of its host, and responds to the manager.
func (d *diskRun) reachesNodes(ctx context.Context) error {
	for _, h := range d.Hosts {
		var n swarm.Node
		if err := d.get(ctx, "/nodes/"+h.Name, &n); err != nil {
			return err
		}
		if n.Status.State != swarm.NodeStateReady || n.Status.Addr != h.Address.String() {
			return fmt.Errorf("node %s has the status %+v: %s", h.Name, n.Status, swarmError(ctx, h))
		}
	}
	return d.queryNodes(ctx)
}
