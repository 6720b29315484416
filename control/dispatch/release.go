package dispatch

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
	"shoal/internal/wait"
)

const (
	// releaseTimeout is how long an address stays reserved for live nodes that do not confirm.
	releaseTimeout = 30 * time.Second
	// releasePace, plus releasePacePerNode for each node, is the pause between two rounds of
	// confirmations: a round may cost one message to and from every node.
	releasePace        = 10 * time.Millisecond
	releasePacePerNode = time.Millisecond
)

// appliedRevisions holds the applied revision of each node.
type appliedRevisions struct {
	mu      sync.Mutex
	byNode  map[string]api.AppliedRevision
	changed chan struct{}
}

func newAppliedRevisions() *appliedRevisions {
	return &appliedRevisions{byNode: map[string]api.AppliedRevision{}, changed: make(chan struct{}, 1)}
}

// set stores what a node has reported.
func (l *appliedRevisions) set(nodeID string, to api.AppliedRevision) {
	l.mu.Lock()
	changed := !reflect.DeepEqual(l.byNode[nodeID], to)
	l.byNode[nodeID] = to
	l.mu.Unlock()
	if changed {
		select {
		case l.changed <- struct{}{}:
		default:
		}
	}
}

// forgetDead drops the revisions of nodes that are not ready. A release does not wait for such a node, and what the
// node reported before is no longer valid when it comes back.
func (l *appliedRevisions) forgetDead(nodes []*api.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	live := make(map[string]api.AppliedRevision, len(nodes))
	for _, n := range nodes {
		if at, said := l.byNode[n.ID]; said && n.Status.State == swarm.NodeStateReady {
			live[n.ID] = at
		}
	}
	l.byNode = live
}

// lagging names the ready nodes that have not applied the revision wanted on the networks yet.
func (l *appliedRevisions) lagging(nodes []*api.Node, wanted uint64, networks []string) (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range nodes {
		if n.Status.State == swarm.NodeStateReady && l.byNode[n.ID].On(networks...) < wanted {
			names = append(names, n.Description.Hostname+" ("+n.ID+")")
		}
	}
	return names
}

// watchRelease frees the addresses and networks of removed objects once every ready node has applied the
// removal, or after releaseTimeout.
func (t *leadership) watchRelease(ctx context.Context) error {
	for {
		changed := t.cfg.Store.Changed(api.KindPendingRelease, api.KindNode)
		view := t.cfg.Store.View()
		next, err := t.release(ctx, view)
		if err != nil && ctx.Err() == nil {
			t.cfg.Logger.Warn("failed to release unused IP addresses", "error", err)
			next = t.heartbeat(view)
		}
		var late <-chan time.Time
		if next > 0 {
			late = time.After(next)
		}
		select {
		case <-ctx.Done():
			return context.Canceled
		case <-changed:
		case <-t.applied.changed:
		case <-late:
		}
		if wait.Sleep(ctx, releasePace+time.Duration(len(view.Nodes()))*releasePacePerNode) != nil {
			return context.Canceled
		}
	}
}

// release frees the addresses and networks that no node uses any more. next is the time after which it must run again
// even without a change, 0 for never.
func (t *leadership) release(ctx context.Context, view *store.View) (next time.Duration, err error) {
	pending := slices.DeleteFunc(store.All[*api.PendingRelease](view), func(r *api.PendingRelease) bool {
		return r.Network != nil && view.NetworkHasTasks(r.Network.ID)
	})
	if len(pending) == 0 {
		return 0, nil
	}
	slices.SortFunc(pending, byVersion)
	t.hub.requestConfirmation(pending[len(pending)-1].Version.Index)
	applied, next := t.releasable(view.Nodes(), pending)
	if applied == 0 {
		return next, nil
	}
	return next, t.cfg.Propose(ctx, []api.Op{api.ReleaseUpTo(applied)})
}

// releasable returns the version up to which pending releases may be freed, 0 for none. next is the time until the
// oldest of the others may be freed at the latest. Releases are freed in the order of their versions.
func (t *leadership) releasable(nodes []*api.Node, pending []*api.PendingRelease) (upTo uint64, next time.Duration) {
	t.applied.forgetDead(nodes)
	now := time.Now()
	for _, r := range pending {
		behind := t.applied.lagging(nodes, r.Version.Index, networksOf(r))
		left := api.Deadline(now, r.UpdatedAt, releaseTimeout).Sub(now)
		switch {
		case len(behind) == 0:
		case left > 0:
			return upTo, left
		default:
			t.cfg.Logger.Warn("released addresses without confirmation from every node", "owner", r.ID, "silent",
				behind)
		}
		upTo = r.Version.Index
	}
	return upTo, 0
}

// networksOf lists the networks whose addresses are pending release.
func networksOf(r *api.PendingRelease) (ids []string) {
	for _, a := range r.Addresses {
		ids = append(ids, a.NetworkID)
	}
	if r.Network != nil {
		ids = append(ids, r.Network.ID)
	}
	return ids
}

func byVersion(a, b *api.PendingRelease) int {
	switch {
	case a.Version.Index < b.Version.Index:
		return -1
	case a.Version.Index > b.Version.Index:
		return 1
	}
	return 0
}

// requestConfirmation asks every node once to confirm that it has applied that revision or a later one.
func (h *hub) requestConfirmation(revision uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if revision <= h.confirmFrom {
		return
	}
	h.confirmFrom = revision
	h.wakeAll()
}
