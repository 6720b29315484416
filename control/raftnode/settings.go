package raftnode

import (
	"context"
	"errors"
	"reflect"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// followSettings applies the swarm's Raft settings, now and whenever they change, until ctx ends. It also shortens the
// log whenever that takes too much of the disk.
func (n *Node) followSettings(ctx context.Context) {
	var applied swarm.RaftConfig
	for {
		changed := n.cfg.Store.Changed(api.KindCluster)
		if c := n.cfg.Store.View().Cluster(); c != nil && !reflect.DeepEqual(c.Spec.Raft, applied) {
			applied = c.Spec.Raft
			if err := n.applySettings(applied); err != nil {
				n.cfg.Logger.Warn("failed to apply the swarm's Raft settings", "error", err)
			}
		}
		if err := n.shortenLog(); err != nil {
			n.cfg.Logger.Warn("failed to compact the Raft log", "error", err)
		}
		select {
		case <-changed:
		case <-n.log.Grown():
		case <-ctx.Done():
			return
		}
	}
}

// applySettings sets how many log entries there are from one snapshot to the next, how many stay for managers that lag,
// and how many snapshots are kept. Values beyond today's limits may be from an earlier version: the limits apply.
func (n *Node) applySettings(s swarm.RaftConfig) error {
	between := within(&api.LimitSnapshotEntries, s.SnapshotInterval)
	n.reload(func(c *raft.Config) {
		c.SnapshotThreshold = between
		c.TrailingLogs = max(between, within(&api.LimitSnapshotEntries, s.LogEntriesForSlowFollowers))
	})
	old := uint64(0)
	if s.KeepOldSnapshots != nil {
		old = within(&api.LimitOldSnapshots, *s.KeepOldSnapshots)
	}
	return n.log.KeepOldSnapshots(int(old))
}

func within(l *api.Limit, value uint64) uint64 {
	return min(max(value, uint64(l.Least)), uint64(l.Most))
}

// shortenLog makes a snapshot and deletes the entries before it that are too many for the disk, if there are any. Raft
// itself counts entries, which may be small or large.
func (n *Node) shortenLog() error {
	first := n.log.Excess()
	if first == 0 {
		return nil
	}
	usual := n.raft.ReloadableConfig().TrailingLogs
	n.reload(func(c *raft.Config) { c.TrailingLogs = n.raft.LastIndex() + 1 - first })
	defer n.reload(func(c *raft.Config) { c.TrailingLogs = usual })
	err := n.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) { // the next entries will bring one
		err = nil
	}
	return err
}
