package daemon

import (
	"context"
	"errors"
	"time"

	"shoal/control/api"
	"shoal/control/dockerapi"
	"shoal/control/manager"
	"shoal/control/raftnode"
	"shoal/node/runtime"
)

const (
	// leaveTimeout bounds each message to the cluster when the node leaves, since the cluster may not answer.
	leaveTimeout = 5 * time.Second
	// voteTimeout bounds how long a leaving manager waits for its removal from the Raft group. It is longer than the
	// restart of another manager takes.
	voteTimeout = 20 * time.Second
)

// Leave implements dockerapi.Lifecycle. It informs the other nodes if possible, removes the node's tasks and network,
// and deletes the cluster's files. A node that takes no part in its cluster has both from an earlier run. Its own
// containers and networks go on.
func (d *Daemon) Leave(ctx context.Context, force bool) error {
	m, err := d.beginLeave(force)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if m != nil {
		m.changing.Lock() // waits for the end of a role change
		m.leaving = true
		m.changing.Unlock()
		m.goodbye(ctx)
		d.stopMember()
	}
	err = errors.Join(d.removeTasks(ctx), d.serviceless.RemoveAttached(ctx), d.sweepVolumes(ctx),
		d.clusterVolumes.Clear(ctx))
	if !d.hasLocal() {
		d.pauseAlone() // if the node has never reached its managers
		err = errors.Join(err, d.clearNetwork(ctx))
	}
	err = errors.Join(err, d.forget())
	d.end(nil)
	if r := d.running.Load(); r != nil { // its first step takes the cluster's network away
		err = errors.Join(err, r.syncer.Sync(ctx))
	}
	return err
}

// beginLeave marks the node as busy, so that it cannot join another cluster whose files Leave would then delete. The
// returned member is nil for a node that takes no part in its cluster.
func (d *Daemon) beginLeave(force bool) (*member, error) {
	var managers []raftnode.Member
	if !force {
		managers = d.voters()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	m := d.member
	switch {
	case d.busy:
		return nil, errBusy()
	case m == nil && d.excluded != nil:
		if !force {
			return nil, api.Errorf(api.Unavailable, "%s. Use `--force` to give it up", d.excluded)
		}
		d.excluded = nil
	case m == nil:
		return nil, api.Errorf(api.Unavailable, "This node is not part of a swarm")
	case m.manager() != nil && !force:
		return nil, leaveWarning(managers)
	}
	d.busy = true
	return m, nil
}

// voters returns the managers that count for majorities, nil on a worker. It may wait for managers that do not answer.
func (d *Daemon) voters() []raftnode.Member {
	if mgr := d.manager(); mgr != nil {
		return raftnode.Voters(mgr.Members())
	}
	return nil
}

func errBusy() error {
	return api.Errorf(api.Unavailable, "the node is joining or leaving a swarm just now")
}

// leaveWarning returns the error for a manager that leaves without force. members are all managers.
func leaveWarning(members []raftnode.Member) error {
	return dockerapi.LeaveWarning(raftnode.CountReachable(members), len(members))
}

// goodbye tells the other nodes that this one leaves. Those that do not get the message detect it by themselves.
func (m *member) goodbye(ctx context.Context) {
	log := m.d.cfg.Logger
	m.endSession() // a later report would mark the node as up again
	if mgr := m.manager(); mgr != nil {
		if err := leaveRaft(ctx, mgr); err != nil {
			log.Warn("this node leaves although the managers still count on it", "error", err)
		}
	}
	if m.net != nil {
		ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		if err := m.net.Gossip().Leave(ctx); err != nil {
			log.Warn("not every node heard the goodbye", "error", err)
		}
	}
}

func leaveRaft(ctx context.Context, mgr *manager.Manager) error {
	ctx, cancel := context.WithTimeout(ctx, voteTimeout)
	defer cancel()
	return mgr.LeaveRaft(ctx)
}

// removeTasks removes every container that belongs to a task, with its anonymous volumes.
func (d *Daemon) removeTasks(ctx context.Context) error {
	list, err := d.containers.List(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, c := range list {
		if c.Labels[runtime.LabelTask] != "" {
			errs = append(errs, d.removeTask(ctx, c.ID, d.containers.Remove))
		}
	}
	return errors.Join(errs...)
}
