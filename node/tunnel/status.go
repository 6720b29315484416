package tunnel

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/join"
)

const (
	// reportAfter is how long a path must be down to become a condition. By then, the leader has declared a failed
	// node down, which is the better explanation.
	reportAfter = 45 * time.Second
	// maxNamed is the number of unreachable nodes that are reported.
	maxNamed = 8
)

// status is an immutable view of a Tunnel.
type status struct {
	active     bool
	addrs      []netip.Addr
	paths      []api.TunnelPath
	conditions []api.Condition
}

// Active reports whether the node has, or tries to create, the interface.
func (t *Tunnel) Active() bool { return t.status.Load().active }

// Paths returns the paths between this node and tunnel nodes. For a tunnel node, it returns the paths to all nodes.
func (t *Tunnel) Paths() []api.TunnelPath { return slices.Clone(t.status.Load().paths) }

// Conditions returns the current problems.
func (t *Tunnel) Conditions() []api.Condition { return t.status.Load().conditions }

// Identity returns what the node reports to the managers.
func (t *Tunnel) Identity() api.TunnelIdentity {
	identity := t.identity
	identity.Addrs = t.status.Load().addrs
	return identity
}

// publish updates the status, and logs what has changed.
func (t *Tunnel) publish(failure error) {
	next, previous := &status{active: len(t.roster.Nodes) > 0, addrs: interfaceAddrs(t.links)}, t.status.Load()
	nodes, before := map[uint32]join.RosterNode{}, map[string]api.TunnelPath{}
	for _, n := range t.roster.Nodes {
		nodes[n.Number] = n
	}
	for _, path := range previous.paths {
		before[path.NodeID] = path
	}
	var unreachable []api.Condition
	downSince := map[string]time.Time{}
	for _, p := range t.paths.List() {
		n := nodes[p.Peer]
		path := api.TunnelPath{NodeID: n.ID, Endpoint: p.Endpoint}
		if p.Up && t.device != nil {
			path.Up, path.Relay, path.RoundTrip = true, nodes[p.Relay].ID, p.RoundTrip
		}
		next.paths = append(next.paths, path)
		if old := before[n.ID]; old.Up != path.Up || old.Relay != path.Relay {
			t.cfg.Logger.Info("the tunnel path has changed", "node", n.Name, "up", path.Up,
				"relay", nodes[p.Relay].Name, "endpoint", p.Endpoint)
		}
		if path.Up || n.Down {
			continue
		}
		since, known := t.downSince[n.ID]
		if !known {
			since = time.Now()
		}
		downSince[n.ID] = since
		if t.unresolved[n.ID] != nil {
			n.Name += " (its host name does not resolve)"
		}
		if time.Since(since) > reportAfter && len(unreachable) < maxNamed {
			unreachable = append(unreachable, api.Condition{Code: problem.TunnelUnreachable, Object: n.ID,
				Message: "the tunnel has no direct path and no relay to " + n.Name})
		}
	}
	t.downSince, next.conditions = downSince, unreachable
	if failure != nil {
		next.conditions = problem.Conditions(problem.TunnelFailed, failure.Error())
	}
	t.status.Store(next)
	if slices.Equal(next.conditions, previous.conditions) && slices.Equal(next.addrs, previous.addrs) {
		return
	}
	if failure != nil {
		t.cfg.Logger.Error("failed to configure the tunnel", "error", failure)
	}
	t.cfg.Changed()
}

// checkSelf returns an error if the peers of a tunnel node expect another key, or if the node would deliver a peer's
// packets to itself.
func (t *Tunnel) checkSelf() error {
	self := t.roster.Node(t.cfg.NodeID)
	if !self.Tunneled {
		return nil
	}
	if !slices.Equal(self.Key, t.identity.Key) {
		return errors.New("this node has lost its tunnel key: stop shoald and restore network/endpoint.key from a " +
			"backup, or run docker swarm leave and join again")
	}
	for _, n := range t.roster.Nodes {
		for _, addr := range n.Advertised {
			if link := t.links.With(addr); link != nil && !n.Down {
				return fmt.Errorf("interface %s has the address %s, which node %s advertises: change one of the two "+
					"addresses", link.Name, addr, n.Name)
			}
		}
	}
	return nil
}
