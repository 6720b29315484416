package cluster

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/join"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/node/agent"
	"shoal/node/tunnel"
)

const (
	// rosterFile is not one of clusterPaths. It is removed after the interface, so a restart completes the removal.
	rosterFile = "tunnel-peers.json"
	// fetchPause is the minimum time between two requests for the roster.
	fetchPause = 3 * time.Second
)

// memberTunnel is a member's tunnel with the sources of its roster.
type memberTunnel struct {
	*tunnel.Tunnel
	// dialFailed signals that a manager was unreachable.
	dialFailed latest[struct{}]

	// following is held while the roster changes. The fields below are from the assignments.
	following sync.Mutex
	revision  uint64
	cluster   *api.Cluster
	nodes     map[string]*api.Node
}

func (m *member) newTunnel() error {
	key, err := tunnel.DeriveKey(m.endpointKey)
	if err != nil {
		return err
	}
	m.tunnel.dialFailed, m.tunnel.nodes = newLatest[struct{}](), map[string]*api.Node{}
	m.tunnel.Tunnel, err = tunnel.New(tunnel.Config{
		NodeID: m.state.NodeID, Key: key, File: m.node.path(rosterFile), Logger: m.node.cfg.Logger,
		PublicAddr: hostOf(m.state.AdvertiseAddr), PrivateAddr: m.state.PrivateAddr,
		Changed: func() {
			if a := m.agent(); a != nil {
				a.RequestReport()
			}
		},
	})
	return err
}

// startTunnel restores the tunnel from the saved roster, or else from the saved assignments.
func (m *member) startTunnel(ctx context.Context, cluster *api.Cluster, nodes map[string]*api.Node) {
	roster, err := tunnel.Load(m.node.path(rosterFile))
	if err != nil {
		m.node.cfg.Logger.Warn("failed to load the tunnel's peers, using the saved assignments", "error", err)
	}
	state := m.joinState()
	if roster.Node(state.NodeID) == nil {
		roster = join.NewRoster(cluster, agent.List(nodes))
	}
	m.tunnel.Set(ctx, roster, state.JoinedAt)
	m.goRun(func() error { return m.tunnel.Run(ctx) })
	if state.Tunneled {
		m.goRun(func() error { return m.fetchPeers(ctx) })
	}
}

// followTunnel must precede every other use of an assignment, so that the routes to a new tunnel node exist before
// anything sends to it.
func (m *member) followTunnel(ctx context.Context, a api.Assignment) {
	t := &m.tunnel
	t.following.Lock()
	defer t.following.Unlock()
	t.revision = a.Revision
	if a.Full {
		clear(t.nodes)
	}
	changed := false
	for _, op := range a.Ops {
		switch o := op.Object.(type) {
		case *api.Cluster:
			t.cluster, changed = o, changed || t.Active()
		case *api.Node:
			t.nodes[o.ID], changed = o, changed || o.Tunneled || t.Active()
			if op.Action == api.ActionDelete {
				delete(t.nodes, o.ID)
			}
		}
	}
	if changed {
		t.Set(ctx, join.NewRoster(t.cluster, slices.Collect(maps.Values(t.nodes))), m.joinState().JoinedAt)
	}
}

// fetchPeers requests the roster from the managers in turn while connections fail. The leader may have joined or
// changed its address while this node was offline.
func (m *member) fetchPeers(ctx context.Context) error {
	for turn := 0; wait.Sleep(ctx, fetchPause) == nil; turn++ {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-m.tunnel.dialFailed:
		}
		managers := m.Managers()
		if len(managers) == 0 {
			continue
		}
		peers, err := join.FetchPeers(ctx, m.client, managers[turn%len(managers)])
		if err != nil {
			m.node.cfg.Logger.Debug("failed to fetch the tunnel's peers", "error", err)
			continue
		}
		m.tunnel.following.Lock()
		if peers.Revision > m.tunnel.revision {
			m.usePeers(peers)
		}
		m.tunnel.following.Unlock()
	}
	return ctx.Err()
}

// usePeers applies a roster that did not arrive in an assignment. The caller holds m.tunnel.following.
func (m *member) usePeers(peers join.Peers) {
	m.tunnel.revision = peers.Revision
	m.tunnel.Set(m.ctx, peers.Roster, m.joinState().JoinedAt)
	m.rememberManagers(peers.Roster.Managers())
}

// TunnelPaths returns this node's paths through the tunnel.
func (n *Node) TunnelPaths() []api.TunnelPath {
	if m := n.current(); m != nil {
		return m.tunnel.Paths()
	}
	return nil
}

func (n *Node) hasRoster() bool {
	_, err := os.Stat(n.path(rosterFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// HaltTunnel removes the tunnel from the kernel until the next start. It is for a Node that was not started.
func (n *Node) HaltTunnel(ctx context.Context) error {
	if !n.hasRoster() {
		return nil
	}
	return tunnel.Remove(ctx)
}

// forgetTunnel removes the tunnel of a node that is in no cluster. m is its former member, or nil.
func (n *Node) forgetTunnel(ctx context.Context, m *member) error {
	if !n.hasRoster() && (m == nil || !m.tunnel.Active()) {
		return nil
	}
	if err := tunnel.Remove(ctx); err != nil {
		return err
	}
	return durable.RemoveAll(n.path(rosterFile))
}
