package cluster

import (
	"context"
	"io"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/manager"
	"shoal/control/store"
	"shoal/node/snapshots"
)

// snapshotDir contains the automatic snapshots. It outlasts `docker swarm leave`, because a damaged or locked manager
// must leave before it can restore a snapshot.
const snapshotDir = "snapshots"

// snapshotCheck is the interval at which a manager checks whether a snapshot is due, and retries after an error. One
// long timer would miss clock changes and the time that the machine was suspended.
const snapshotCheck = 15 * time.Second

// keepSnapshots saves automatic snapshots until ctx ends.
func (m *member) keepSnapshots(ctx context.Context, mgr *manager.Manager) {
	if mgr.AwaitCaughtUp(ctx) != nil {
		return
	}
	defer m.setSnapshotError(nil)
	for {
		// The cluster object changes with the protocol version, the join tokens and the removal of a node.
		changed := mgr.Store().Changed(api.KindCluster, api.KindUser)
		m.setSnapshotError(m.snapshots.Sync(time.Now(), mgr.Store()))
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(snapshotCheck):
		}
	}
}

func (m *member) setSnapshotError(err error) {
	if err == nil {
		if m.snapshotProblem.Swap(nil) != nil {
			m.reportSoon()
		}
		return
	}
	condition := api.Condition{Code: problem.SnapshotFailed, Object: snapshotDir, Message: err.Error()}
	if old := m.snapshotProblem.Swap(&condition); old == nil || *old != condition {
		m.node.cfg.Logger.Warn("failed to update the automatic snapshots, retrying", "error", err)
		m.reportSoon()
	}
}

// Snapshots lists the node's automatic snapshots, also on a locked manager and outside a cluster.
func (n *Node) Snapshots() ([]snapshots.Snapshot, error) {
	list, err := snapshots.List(n.path(snapshotDir))
	if err == nil && len(list) == 0 && n.Manager() == nil {
		return nil, api.Errorf(api.Unavailable, "this node has no automatic snapshots: list them on a manager")
	}
	return list, err
}

// ReadSnapshot reads the automatic snapshot with the name or, without a name, the upload. unlockKey may be "".
func (n *Node) ReadSnapshot(name string, upload io.Reader, unlockKey string) (*store.Store, error) {
	if name == "" {
		return snapshots.Read(upload, unlockKey, n.autolock.Key())
	}
	f, err := snapshots.Open(n.path(snapshotDir), name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return snapshots.Read(f, unlockKey, n.autolock.Key())
}
