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

// checkSession contains the checks of a session request that do not use the disk counter.
func (m *Manager) checkSession(ctx context.Context, id string, machine api.Machine) error {
	if err := m.checkNotOutdated(id, machine.Disk); err != nil {
		return err
	}
	return m.probeOriginal(ctx, id, machine)
}

// hasMoved returns the node if the cluster has stored another address for it than host, or else nil. host is "" for a
// node that does not send it.
func (m *Manager) hasMoved(id, host string) *api.Node {
	n := m.store.View().Node(id)
	// Behind NAT, this manager can respond at both its previous and its new address.
	isSelf := id == m.cfg.NodeID && host == hostOf(m.cfg.Advertise)
	if n == nil || host == "" || n.Status.Addr == "" || n.Status.Addr == host || isSelf {
		return nil
	}
	return n
}

// probeOriginal rejects a machine if the node is also running at its stored address, with a release that has no disk
// counter. The dispatcher decides about all other nodes.
func (m *Manager) probeOriginal(ctx context.Context, id string, machine api.Machine) error {
	n := m.hasMoved(id, machine.Host)
	if n == nil || n.ProtocolVersion() >= api.DiskVersion {
		return nil
	}
	addr, err := netip.ParseAddr(n.Status.Addr)
	if err != nil {
		return nil //nolint:nilerr // A stored value that is not an address cannot be probed.
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if !m.cfg.Node.RunsAt(ctx, id, netip.AddrPortFrom(addr, m.store.View().Cluster().Ports().Gossip)) {
		return nil
	}
	return m.rejectCopy(n, machine.Host, n.Status.Addr)
}

// checkVoterAddress keeps a copy from taking over the vote of its original. While a manager responds to Raft, it may
// change its address only after the dispatcher has admitted it there. Otherwise the quorum may depend on the change.
func (m *Manager) checkVoterAddress(ctx context.Context, id, host string) error {
	if n := m.hasMoved(id, host); n != nil && n.ProtocolVersion() >= api.DiskVersion {
		if member, _ := m.member(id); member.Reachable {
			return api.Errorf(api.Unavailable, "node %s has not reported its new address yet", n.Description.Hostname)
		}
	}
	return m.probeOriginal(ctx, id, api.Machine{Host: host})
}

// rejectCopy reports a second machine with a node's identity, and returns the final error for that machine.
func (m *Manager) rejectCopy(n *api.Node, host, original string) error {
	message := fmt.Sprintf("the machine at %s has the same identity as node %s, which is running at %s",
		printableHost(host), n.Description.Hostname, printableHost(original))
	m.rejected.note(time.Now(), api.Condition{Code: problem.NodeCloned, Object: n.ID, Message: message})
	return &rpc.RejectedError{Reason: rpc.Cloned, Original: original, Message: message}
}

// printableHost returns only a parsed address, because the caller chooses the text.
func printableHost(host string) netip.Addr {
	addr, _ := netip.ParseAddr(host) //nolint:errcheck // The zero value is shown as "invalid IP".
	return addr.WithZone("")
}

func hostOf(hostPort string) string {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		return hostPort
	}
	return host
}

// Conditions describes the machines that this manager has rejected recently, and a congested cluster.
func (m *Manager) Conditions() []api.Condition {
	return append(m.rejected.conditions(time.Now()), m.dispatcher.Conditions()...)
}
