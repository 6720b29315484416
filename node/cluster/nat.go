package cluster

import (
	"fmt"
	"net/netip"

	"shoal/overlay/nodetunnel"
)

// noteNAT records that the node advertises a private address, source, although the manager saw another address.
func (m *State) noteNAT(source string, seen netip.Addr) {
	own := hostOf(m.AdvertiseAddr)
	if seen.IsValid() && seen != own && own.String() == source && nodetunnel.IsPrivate(own) {
		m.SeenAs = seen
	}
}

// NATWarning returns advice for a node that has joined from behind NAT without a tunnel, and otherwise "".
func (n *Node) NATWarning() string {
	if m := n.current(); m != nil && m.natProblem() != "" {
		return m.natProblem() + ": run docker swarm leave, and join again with netctl swarm join --tunnel"
	}
	return ""
}

// recheckNAT ends the warning once the self-test has reached a manager. The join may only have used a TCP proxy.
func (m *member) recheckNAT() {
	if w := m.currentAgent(); w == nil || !m.joinState().SeenAs.IsValid() || !w.ReachesManager() {
		return
	}
	m.mu.Lock()
	m.state.SeenAs = netip.Addr{}
	state := *m.state
	m.mu.Unlock()
	if err := m.node.saveJoinState(&state); err != nil {
		m.node.cfg.Logger.Warn("failed to record that the node is not behind NAT", "error", err)
	}
}

func (m *member) natProblem() string {
	state := m.joinState()
	if !state.SeenAs.IsValid() {
		return ""
	}
	return fmt.Sprintf("this node advertises %s, but reaches the managers through NAT as %s, so other nodes cannot "+
		"connect to it", state.advertisedHost(), state.SeenAs)
}
