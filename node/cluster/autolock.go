package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/join"
	"shoal/control/manager"
	"shoal/control/raftnode"
	"shoal/control/rpc"
	"shoal/control/seal"
	"shoal/internal/durable"
	"shoal/internal/wait"
)

// autolockFile holds the encrypted key of a locked manager's files.
const autolockFile = "autolock.json"

// relockRetry is the time between two tries to apply the cluster's unlock key to this manager's disk.
const relockRetry = 30 * time.Second

const (
	// relockTimeout bounds how long `docker swarm unlock` waits for a manager that has a leader to catch up with it.
	relockTimeout = 30 * time.Second
	// relockPoll is the interval at which it checks whether the manager still has a leader.
	relockPoll = 20 * time.Millisecond
)

// errLocked is the reason why a locked manager takes no part until somebody enters the unlock key. Its tasks keep
// running.
var errLocked = errors.New(`this manager's disk is locked: use "docker swarm unlock"`)

// newAutolock returns the lock, initially off, for the two files with the keys that protect all others.
func (n *Node) newAutolock() *seal.Autolock {
	return seal.NewAutolock(n.path(autolockFile), ca.IdentityFile(n.path("certificates")),
		raftnode.KeyFile(n.path("raft")))
}

// openAutolock reads whether this node's disk is locked. It returns errLocked if the unlock key is needed.
func (n *Node) openAutolock() error {
	if err := n.autolock.Load(); err != nil {
		return &damagedError{"failed to read this node's autolock settings", err}
	}
	if !n.autolock.Locked() {
		return nil
	}
	creds, err := ca.LoadIdentity(n.path("certificates"), n.autolock)
	if err == nil && creds.Identity.Role == swarm.NodeRoleWorker {
		return nil // it lost power while it was being demoted: the locked files are removed next
	}
	return errLocked
}

// Unlock implements dockerapi.Lifecycle.
func (n *Node) Unlock(ctx context.Context, unlockKey string) error {
	if err := n.beginUnlock(); err != nil {
		return err
	}
	m, held, err := n.unlock(unlockKey)
	n.mu.Lock()
	n.busy, n.member, n.excluded = false, m, held
	n.mu.Unlock()
	if err != nil {
		n.daemon.ResumeStandalone()
		return err
	}
	if err := m.relockAfterUnlock(ctx); err != nil {
		return api.Errorf(api.Unavailable, "this manager is unlocked, but failed to store the swarm's current unlock "+
			"key. Keep the key that you entered until shoald's retry succeeds: %w", err)
	}
	return nil
}

// relockAfterUnlock waits until the manager has caught up, and locks its disk with the current unlock key, which may
// have been rotated while the manager was down. It returns nil without doing so if there is no leader, as when most
// managers are still locked. keepLocked stores the key later in that case, and after an error.
func (m *member) relockAfterUnlock(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, relockTimeout)
	defer cancel()
	mgr := m.manager()
	for mgr != nil && m.manager() == mgr {
		if mgr.CaughtUp() {
			return m.relock(mgr)
		}
		if mgr.Stale() {
			m.node.cfg.Logger.Warn("failed to check for a newer unlock key: the swarm has no leader")
			return nil
		}
		if err := wait.Sleep(ctx, relockPoll); err != nil {
			return fmt.Errorf("catch up with the leader: %w", err)
		}
	}
	return nil // the node is a worker now
}

// relockBeforeRequest stores a new unlock key before the manager serves a request from the state that contains the key.
// Otherwise a client could see the change before keepLocked has written it. A failed write does not fail the request:
// keepLocked reports the error and retries, so the user must be able to read the key that it is going to store.
func (m *member) relockBeforeRequest(mgr *manager.Manager) {
	if !mgr.CaughtUp() {
		return // the store may still have an older key
	}
	if cluster := mgr.View().Cluster(); cluster == nil || m.node.autolock.HasKey(cluster.UnlockKey) {
		return
	}
	if err := m.relock(mgr); err != nil {
		m.node.cfg.Logger.Debug("failed to store the unlock key before handling an API request", "error", err)
	}
}

func (n *Node) beginUnlock() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.busy:
		return ErrBusy
	case !errors.Is(n.excluded, errLocked):
		return api.Errorf(api.Conflict, "swarm is not locked")
	}
	n.busy = true
	return nil
}

// unlock returns the node's new member, or in held the reason why it still takes no part.
func (n *Node) unlock(text string) (m *member, held, err error) {
	key, err := seal.ParseUnlockKey(text)
	if err == nil {
		err = n.autolock.Unlock(key)
	}
	if errors.Is(err, seal.ErrWrongKey) {
		return nil, errLocked, api.Errorf(
			api.Invalid,
			`swarm could not be unlocked: invalid key provided. Run "docker swarm unlock-key" on another manager to `+
				`see the key. If the key was rotated while this manager was down, use the previous key`,
		)
	}
	if err != nil {
		return nil, errLocked, err
	}
	state, err := n.loadJoinState()
	if err == nil {
		m, err = n.restoreMember(state)
	}
	if err == nil {
		err = m.run()
	}
	if err == nil {
		n.cfg.Logger.Info("this manager was unlocked")
		return m, nil, nil
	}
	if m != nil {
		err = errors.Join(err, m.close())
	}
	var lost *damagedError
	if errors.As(err, &lost) {
		return nil, lost, err
	}
	if errors.As(err, new(*addressError)) {
		return nil, err, err // the disk stays unlocked, and Supervise resumes the node
	}
	return nil, errLocked, err
}

// lockAsManagers locks the disk of a future manager with the cluster's unlock key, if there is one.
func (n *Node) lockAsManagers(ctx context.Context, creds *ca.Credentials, managers []string) error {
	if creds.Identity.Role != swarm.NodeRoleManager {
		return nil
	}
	client := rpc.NewClient(ca.NewSource(creds), n.cfg.Underlay.Dial)
	defer client.Close()
	key, err := join.UnlockKey(ctx, client, managers)
	if err != nil {
		return err
	}
	return n.autolock.SetKey(key)
}

// saveIdentity writes the node's key and certificate. Those of a worker are never encrypted.
func (n *Node) saveIdentity(creds *ca.Credentials) error {
	lock := n.autolock
	if creds.Identity.Role != swarm.NodeRoleManager {
		lock = nil
	}
	return ca.SaveIdentity(n.path("certificates"), creds, lock)
}

// serveManager runs the manager, keeps its disk locked with the cluster's unlock key, and saves its snapshots.
func (m *member) serveManager(ctx context.Context, mgr *manager.Manager) error {
	ctx, cancel := context.WithCancel(ctx)
	var loops sync.WaitGroup
	loops.Go(func() { m.keepSnapshots(ctx, mgr) })
	loops.Go(func() { m.keepLocked(ctx, mgr) })
	defer loops.Wait()
	defer cancel()
	return mgr.Run(ctx)
}

// keepLocked applies each new unlock key of the cluster until ctx ends. It starts once the manager has applied all
// entries that were committed before its start, because replaying the log brings up older keys first.
func (m *member) keepLocked(ctx context.Context, mgr *manager.Manager) {
	if mgr.AwaitCaughtUp(ctx) != nil {
		return
	}
	for {
		changed := mgr.Store().Changed(api.KindCluster)
		var retry <-chan time.Time
		if err := m.relock(mgr); err != nil {
			m.node.cfg.Logger.Error("failed to apply the swarm's autolock setting to this manager", "error", err,
				"again in",
				relockRetry)
			retry = time.After(relockRetry)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-retry:
		}
	}
}

// relock locks the disk with the committed unlock key, or unlocks it if autolock is off. When autolock is turned on
// or off, it deletes a damaged log that was kept for inspection, because the keys stored with that log would stay as
// they were.
func (m *member) relock(mgr *manager.Manager) error {
	m.relocking.Lock()
	defer m.relocking.Unlock()
	cluster := mgr.View().Cluster()
	if cluster == nil || m.manager() != mgr {
		return nil
	}
	if m.node.autolock.On() != (len(cluster.UnlockKey) > 0) {
		if err := durable.RemoveAll(m.node.path(damagedRaft)); err != nil {
			return err
		}
	}
	// Snapshots come first. After a crash in between, the user enters the previous key, which opens the other files.
	if err := m.snapshots.SetKey(cluster.UnlockKey); err != nil {
		// The disk must be locked regardless. keepSnapshots retries, and reports the problem.
		m.node.cfg.Logger.Warn("failed to apply the autolock setting to the snapshots, retrying", "error", err)
	}
	return m.node.autolock.SetKey(cluster.UnlockKey)
}

// endRelocking waits for a running relock of a manager that was closed.
func (m *member) endRelocking() {
	m.relocking.Lock()
	defer m.relocking.Unlock()
}

// proposeLocked commits the operations. If they change the cluster object, it locks this manager's disk with the new
// unlock key before the user can see that key.
func (m *member) proposeLocked(ctx context.Context, mgr *manager.Manager, ops []api.Op) error {
	if err := mgr.Propose(ctx, ops); err != nil {
		return err
	}
	if !slices.ContainsFunc(ops,
		func(op api.Op) bool { return op.Object != nil && op.Object.ObjectKind() == api.KindCluster }) {
		return nil
	}
	if lacksProposedKey(mgr.View().Cluster(), ops) {
		return api.Errorf(api.Unavailable, "the swarm's unlock key has changed, but this manager has not received "+
			`the change yet: keep the previous key, and run "docker swarm unlock-key" on another manager`)
	}
	if err := m.relock(mgr); err != nil {
		return api.Errorf(api.Internal,
			"the swarm was updated, but this manager failed to apply the autolock setting and will retry: %w", err)
	}
	return nil
}

// lacksProposedKey reports whether the committed operations change the unlock key, and the manager's own cluster object
// does not include them yet. Propose returns in that state if the manager is cut off from the leader after the commit.
func lacksProposedKey(own *api.Cluster, ops []api.Op) bool {
	return own != nil && slices.ContainsFunc(ops, func(op api.Op) bool {
		proposed, ok := op.Object.(*api.Cluster)
		return ok && own.Version.Index <= op.IfVersion && !bytes.Equal(own.UnlockKey, proposed.UnlockKey)
	})
}
