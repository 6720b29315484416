package cluster

import (
	"fmt"
	"net/netip"
	"time"

	"shoal/overlay/nodetunnel"
)

// noteNAT records that the node advertises a private address, source, although the manager saw another address.
func (m *State) noteNAT(source string, seen netip.Addr) {
	own := hostOf(m.AdvertiseAddr)
	if seen.IsValid() && seen != own && own.String() == source && nodetunnel.IsPrivate(own) {
		m.SeenAs = seen
	}
}

// warnings returns the problems with NAT and the tunnel for `docker info`. The node may be unable to report them.
func (m *member) warnings() (out []string) {
	if message := m.natProblem(); message != "" {
		out = append(out, fmt.Sprintf("WARNING: %s: run docker swarm leave here and docker node rm --force %s on a "+
			"manager, and then netctl swarm join --tunnel --token TOKEN HOST:PORT", message, m.joinState().NodeID))
	}
	for _, condition := range append(m.age.conditions(time.Now()), m.tunnel.Conditions()...) {
		out = append(out, "WARNING: "+condition.Message)
	}
	return out
}

// recheckNAT ends the warning once the self-test has reached a manager. The join may only have used a TCP proxy.
func (m *member) recheckNAT() {
	if w := m.currentAgent(); w == nil || !m.joinState().SeenAs.IsValid() || !w.ReachesManager() {
		return
	}
	m.mu.Lock()
	m.state.SeenAs = netip.Addr{}
	m.mu.Unlock()
	if err := m.saveState(); err != nil {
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
