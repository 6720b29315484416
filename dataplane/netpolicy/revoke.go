//go:build linux

package netpolicy

import (
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/sockdiag"
)

// RevokeInbound closes the task's inbound connections that its filters do not allow, and returns them. In watch mode
// it only returns them: the filter never sees the start of a connection that is older than its rules.
//
// Set tcpOnly if only TCP rules were removed. That saves a dump of the conntrack table, which takes milliseconds even
// if the task has few flows. A running ping needs no check, because the rules apply to each of its requests.
func (d Driver) RevokeInbound(task Task, tcpOnly bool) (out []Denial, err error) {
	denies := func(peer, local netip.AddrPort, protocol byte) bool {
		f := task.InboundFilter(peer.Addr(), local.Addr())
		if f == nil || f.allows(peer.Addr(), protocol, local.Port()) {
			return false
		}
		out = append(out, task.denial(f, peer.Addr(), protocol, portOf(protocol, local)))
		return !f.Watch
	}
	err = sockdiag.AbortAccepted(task.Namespace,
		func(s sockdiag.Socket) bool { return denies(s.Peer, s.Local, unix.IPPROTO_TCP) })
	if tcpOnly {
		return out, err
	}
	// A TCP entry must stay, because it routes the reset back through the client's entry node.
	_, flowsErr := netfilter.DeleteFlows(task.Namespace, func(flow netfilter.Flow) bool {
		owns := func(f Filter) bool { return f.Owns(flow.Dest.Addr()) }
		return flow.Protocol != unix.IPPROTO_TCP && slices.ContainsFunc(task.Inbound, owns) &&
			denies(flow.Source, flow.Dest, flow.Protocol)
	})
	return out, errors.Join(err, flowsErr)
}

// RevokeEgress is RevokeInbound for the connections of tasks to external destinations. All tasks must have an egress
// filter. It reads the host's conntrack table once for all of them.
func (d Driver) RevokeEgress(tasks []Task) (out []Denial, err error) {
	bySource := map[netip.Addr]Task{}
	for _, task := range tasks {
		if task, err = d.WithResolved(task); err != nil {
			return nil, err
		}
		for _, p := range task.Egress.Addrs {
			bySource[p.Addr()] = task
		}
	}
	flows, err := netfilter.Flows(d.Host)
	if err != nil {
		return nil, err
	}
	denied, sockets := map[netfilter.Flow]bool{}, map[string]map[[2]netip.AddrPort]bool{}
	for _, flow := range flows {
		task, restricted := bySource[flow.Source.Addr()]
		if !restricted || task.Egress.allows(flow.Dest.Addr(), flow.Protocol, flow.Dest.Port()) {
			continue
		}
		if !flow.Ended {
			port := portOf(flow.Protocol, flow.Dest)
			out = append(out, task.denial(task.Egress, flow.Dest.Addr(), flow.Protocol, port))
		}
		if task.Egress.Watch {
			continue
		}
		denied[flow.Flow] = true
		if sockets[task.Namespace] == nil {
			sockets[task.Namespace] = map[[2]netip.AddrPort]bool{}
		}
		sockets[task.Namespace][[2]netip.AddrPort{flow.Source, flow.Dest}] = true
	}
	// The sockets come first, because their resets need the conntrack entries to reach the servers.
	for namespace, ends := range sockets {
		err = errors.Join(err, sockdiag.AbortTCP(namespace,
			func(s sockdiag.Socket) bool { return ends[[2]netip.AddrPort{s.Local, s.Peer}] }))
	}
	if len(denied) > 0 {
		_, flowsErr := netfilter.DeleteFlows(d.Host, func(flow netfilter.Flow) bool { return denied[flow] })
		err = errors.Join(err, flowsErr)
	}
	return out, err
}

// allows is Match for an IP protocol number.
func (f *Filter) allows(peer netip.Addr, protocol byte, port uint16) bool {
	known := lb.ProtocolOf(protocol)
	if known != lb.Any || protocol == unix.IPPROTO_ICMP || protocol == unix.IPPROTO_ICMPV6 {
		return f.Match(peer, known, port) != nil
	}
	return slices.ContainsFunc(f.Rules, func(r Rule) bool { return r.Protocol == lb.Any && r.selects(peer) })
}

func portOf(protocol byte, at netip.AddrPort) uint16 {
	if lb.ProtocolOf(protocol) == lb.Any {
		return 0
	}
	return at.Port()
}
