package cluster

import (
	"crypto/ed25519"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/ca"
)

// source implements dispatch.Source. It reports the node's description and, once there is an agent, the states of its
// tasks.
type source struct{ m *member }

// Node implements dispatch.Source.
func (s source) Node() api.NodeReport {
	state := s.m.joinState()
	r := s.m.node.report(&state, s.m.source.Current())
	r.EndpointKey = s.m.endpointKey.Public().(ed25519.PublicKey)
	if w := s.m.currentAgent(); w != nil {
		w.Describe(&r)
	}
	r.TunnelIdentity = s.m.tunnel.Identity()
	if w := s.m.currentAgent(); w != nil && len(r.TunnelIdentity.Addrs) > 0 {
		r.TunnelIdentity.MTU = w.Network().Syncer().Self().MTU
	}
	for _, condition := range slices.Concat(s.m.tunnel.Conditions(), s.m.age.conditions(time.Now())) {
		addCondition(&r, condition)
	}
	s.m.recheckNAT()
	if message := s.m.natProblem(); message != "" {
		addCondition(&r, api.Condition{Code: problem.BehindNAT, Message: message})
	}
	if lost := s.m.node.lostAddress(); lost != nil { // the session survives, because it can use any source address
		addCondition(&r, api.Condition{Code: problem.AddressLost, Object: lost.lost.String(), Message: lost.Error()})
	}
	if condition := s.m.snapshotProblem.Load(); condition != nil {
		addCondition(&r, *condition)
	}
	if mgr := s.m.manager(); mgr != nil {
		if err := mgr.WriteError(); err != nil {
			addCondition(&r, api.Condition{Code: problem.RaftWriteFailed, Object: "log", Message: err.Error()})
		}
		for _, condition := range mgr.Conditions() {
			addCondition(&r, condition)
		}
	}
	return r
}

func addCondition(r *api.NodeReport, condition api.Condition) {
	r.Capabilities.Conditions = append(r.Capabilities.Conditions, condition)
	r.Capabilities.Messages = append(r.Capabilities.Messages, condition.Message)
	r.Message = strings.TrimSuffix(condition.Message+"; "+r.Message, "; ")
}

// All implements dispatch.Source.
func (s source) All() []api.TaskReport {
	if a := s.m.agent(); a != nil {
		return a.AllReports()
	}
	return nil
}

// Unreported implements dispatch.Source.
func (s source) Unreported() []api.TaskReport {
	if a := s.m.agent(); a != nil {
		return a.Unreported()
	}
	return nil
}

// Requeue implements dispatch.Source.
func (s source) Requeue(reports []api.TaskReport) {
	if a := s.m.agent(); a != nil {
		a.Requeue(reports)
	}
}

// AppliedRevision implements dispatch.Source.
func (s source) AppliedRevision() api.AppliedRevision {
	if a := s.m.agent(); a != nil {
		return a.AppliedRevision()
	}
	return api.AppliedRevision{}
}

// Wake implements dispatch.Source.
func (s source) Wake() <-chan struct{} {
	if a := s.m.agent(); a != nil {
		return a.Wake()
	}
	return nil
}

// report returns the node's description for the managers.
func (n *Node) report(state *State, creds *ca.Credentials) api.NodeReport {
	r := n.daemon.Describe()
	r.Addr, r.DataPathAddr, r.Description.TLSInfo = state.advertisedHost(), state.DataPathAddr, creds.TLSInfo()
	if state.Role == swarm.NodeRoleManager {
		r.RaftAddr = state.AdvertiseAddr
	}
	return r
}

func (m *State) advertisedHost() string {
	host, _, err := net.SplitHostPort(m.AdvertiseAddr)
	if err != nil {
		return m.AdvertiseAddr
	}
	return host
}
