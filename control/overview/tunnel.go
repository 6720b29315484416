package overview

import (
	"slices"

	"shoal/control/api"
	"shoal/control/api/problem"
)

// ConnectivityCause returns the most fundamental reported reason why a node cannot exchange traffic, or "". The
// problems of other nodes depend on it.
func ConnectivityCause(n *api.Node) api.ProblemCode {
	for _, code := range []api.ProblemCode{
		problem.AddressLost, problem.BehindNAT, problem.TunnelFailed, problem.TunnelUnreachable,
	} {
		if slices.ContainsFunc(n.Capabilities.Conditions, func(c api.Condition) bool { return c.Code == code }) {
			return code
		}
	}
	return ""
}

// isSymptom reports whether a ConnectivityCause explains a condition of n. The cause belongs to n, or to the peer whose
// ID or data path address is the condition's Object.
func (f *Findings) isSymptom(n *api.Node, c api.Condition, nodes func() []*api.Node) bool {
	if c.Code == problem.NetworkSetupFailed || c.Code == problem.LinkLossy {
		return ConnectivityCause(n) == problem.AddressLost
	}
	if c.Code != problem.DataPathBroken && c.Code != problem.TunnelUnreachable {
		return false
	}
	causes, tunneled := []api.ProblemCode{ConnectivityCause(n)}, n.Tunneled
	if c.Object != "" && nodes != nil {
		f.ReadsNodes = true
		for _, peer := range nodes() {
			if c.Object == peer.ID || c.Object == peer.DataPathAddr.String() {
				causes, tunneled = append(causes, ConnectivityCause(peer)), tunneled || peer.Tunneled
			}
		}
	}
	failed := slices.Contains(causes, problem.TunnelFailed)
	if c.Code == problem.TunnelUnreachable {
		return failed
	}
	return slices.Contains(causes, problem.AddressLost) || slices.Contains(causes, problem.BehindNAT) ||
		tunneled && (failed || causes[0] == problem.TunnelUnreachable)
}
