package daemon

import (
	"context"
	"net/netip"
	"path/filepath"
	"time"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/addresses"
	"shoal/node/agent"
	"shoal/node/vrrp"
	"shoal/overlay/rtnl"
)

// newVRRP returns the client for the node's VRRP process, or nil if the node's kernel is simulated.
func (d *Daemon) newVRRP() *vrrp.Client {
	if !d.host.ownKernel() {
		return nil
	}
	return vrrp.New(vrrp.Config{
		Dir: filepath.Join(d.cfg.ExecDir, vrrp.Command), Program: "/proc/self/exe", Logger: d.cfg.Logger,
	})
}

// releaseAddresses hands the node's floating addresses to other nodes, and stops the VRRP process that any earlier run
// of the daemon has left.
func (d *Daemon) releaseAddresses() error {
	client := d.newVRRP()
	if client == nil {
		return nil
	}
	defer client.Close()
	return client.Apply(nil)
}

// publishHeldAddresses tells the other nodes about each change of the node's floating addresses, until ctx ends.
// It calls tried after each attempt to read them.
func (n *member) publishHeldAddresses(ctx context.Context, tried func()) {
	defer tried()
	for range (wait.Backoff{Min: 100 * time.Millisecond, Max: time.Second}).Attempts(ctx) {
		err := rtnl.WatchFloating(ctx, func(held []netip.Addr) {
			n.SetHeld(held)
			tried()
		})
		tried()
		if err != nil && ctx.Err() == nil {
			n.d.cfg.Logger.Warn("failed to watch the floating addresses, retrying", "error", err)
		}
	}
}

// addressSource implements addresses.Cluster.
type addressSource struct{ member *member }

// Addresses implements addresses.Cluster.
func (s addressSource) Addresses() []*api.Address {
	return agent.List(s.member.agent.Assigned().Addresses)
}

// RequestReport implements addresses.Cluster.
func (s addressSource) RequestReport() { s.member.agent.RequestReport() }

// Node implements addresses.Cluster.
func (s addressSource) Node() addresses.Node {
	w := s.member
	nodes, view := w.agent.Assigned().Nodes, w.View()
	if nodes[w.self.ID] == nil {
		return addresses.Node{}
	}
	self := *nodes[w.self.ID] // the managers omit the attributes that the node knows itself
	self.Description.Platform = agent.Platform()
	self.Description.Engine.Labels = w.d.engineLabels(w.d.cfg.Settings().Labels)
	// Two nodes always lose each other together, so neither is the isolated one.
	n := addresses.Node{Self: &self, HasAssignment: w.agent.HasAssignment(), Isolated: len(nodes) > 2}
	n.Cluster = w.agent.Assigned().Cluster
	for _, addrs := range w.Syncer().Self().Addrs {
		n.Addrs = append(n.Addrs, addrs...)
	}
	for id, other := range nodes {
		if other.Number < self.Number {
			n.Rank++
		}
		n.Isolated = n.Isolated && (id == self.ID || view.Down(id))
	}
	return n
}
