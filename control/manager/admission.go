package manager

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/ca"
	"shoal/control/rpc"
)

// probeTimeout limits the search for a node at its previous address. A node that has moved waits this long.
const probeTimeout = time.Second

// admit rejects a certificate whose node was removed or, on routes that only managers may call, is no longer a
// manager. from is the caller's host:port.
func (m *Manager) admit(id ca.Identity, from string) error {
	view := m.store.View()
	if view.Cluster() == nil {
		return nil // this manager has just joined and has no list of nodes yet
	}
	n := view.Node(id.NodeID)
	if n == nil {
		return m.rejectNonMember(view.Cluster(), id.NodeID, hostOf(from))
	}
	if id.Role == swarm.NodeRoleManager && n.Spec.Role != swarm.NodeRoleManager {
		return api.Errorf(api.Forbidden, "node %s is no longer a manager", id.NodeID)
	}
	return nil
}

func (m *Manager) rejectNonMember(c *api.Cluster, id, from string) error {
	err := &rpc.RejectedError{
		Reason: rpc.Unknown, Manager: m.cfg.NodeID, Message: "node " + id + " is not a member of the cluster",
	}
	message := fmt.Sprintf("the machine at %s runs as node %s, which this cluster does not know", from, id)
	if removed := c.RemovedNode(id); removed != nil {
		err.Reason = rpc.Removed
		message = fmt.Sprintf("the machine at %s runs as the removed node %s (%s)", from, removed.Hostname, id)
	}
	if m.current() {
		group, groupErr := m.raft.Group()
		err.Group, err.Current = group, groupErr == nil
		m.rejected.note(time.Now(), api.Condition{Code: problem.RemovedNodeActive, Object: id, Message: message})
	}
	return err
}

// current reports whether this manager's store follows a leader.
func (m *Manager) current() bool { return m.CaughtUp() && m.leader() != "" }

// checkMachine rejects a machine that advertises the host, if the node is also running at the address that the cluster
// has stored. The disk of one machine is then a copy. The machine that the cluster is using stays, because it has the
// current data. If nothing responds there, the node has simply moved. host is "" for a node that does not send it.
func (m *Manager) checkMachine(ctx context.Context, id, host string) error {
	view := m.store.View()
	n := view.Node(id)
	if n == nil || host == "" || n.Status.Addr == "" || n.Status.Addr == host {
		return nil
	}
	addr, err := netip.ParseAddr(n.Status.Addr)
	// Behind NAT, this manager can respond at both its previous and its new address.
	if err != nil || id == m.cfg.NodeID && host == hostOf(m.cfg.Advertise) {
		return nil //nolint:nilerr // A stored value that is not an address cannot be probed.
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if !m.cfg.Node.RunsAt(ctx, id, netip.AddrPortFrom(addr, view.Cluster().Ports().Gossip)) {
		return nil
	}
	// Only a parsed address is shown, because the caller chooses the text.
	claimed, _ := netip.ParseAddr(host) //nolint:errcheck // The zero value is shown as "invalid IP".
	message := fmt.Sprintf("the machine at %s has the same identity as node %s, which is running at %s",
		claimed.WithZone(""), n.Description.Hostname, addr)
	m.rejected.note(time.Now(), api.Condition{Code: problem.NodeCloned, Object: id, Message: message})
	return &rpc.RejectedError{Reason: rpc.Cloned, Original: n.Status.Addr, Message: message}
}

func hostOf(hostPort string) string {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		return hostPort
	}
	return host
}

// Conditions describes the machines that this manager has rejected recently.
func (m *Manager) Conditions() []api.Condition { return m.rejected.conditions(time.Now()) }
