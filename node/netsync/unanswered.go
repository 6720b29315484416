package netsync

import (
	"context"
	"maps"
	"net/netip"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

// handshakeGracePeriod is the time for the last handshakes with a node that has become unreachable. Its tasks may still
// be running, and deleting the conntrack entry of a handshake that completes at that moment would break the connection.
const handshakeGracePeriod = 200 * time.Millisecond

// noteFailedNodes wakes rebalanceUnanswered if a node has become unreachable. Call it after the load balancers have
// stopped selecting the node's tasks.
func (s *Syncer) noteFailedNodes(view *endpoint.View) {
	failed := failedNodes(view)
	if len(failed) > 0 && !maps.Equal(failed, s.failedNodes) {
		select {
		case s.nodeFailed <- struct{}{}:
		default: // rebalanceUnanswered has yet to start on an earlier failure
		}
	}
	s.failedNodes = failed
}

func failedNodes(view *endpoint.View) map[string]bool {
	failed := map[string]bool{}
	for _, owner := range view.Owners() {
		if view.Down(owner) {
			failed[owner] = true
		}
	}
	return failed
}

// rebalanceUnanswered deletes the conntrack entries of the SYNs that an unreachable node has not answered, until ctx
// ends. The client's retransmission then reaches another backend. Otherwise it would follow the entry to the same node.
func (s *Syncer) rebalanceUnanswered(ctx context.Context) {
	for {
		select {
		case <-s.nodeFailed:
		case <-ctx.Done():
			return
		}
		view, out := s.cfg.Source.View(), s.Desired()
		if wait.Sleep(ctx, handshakeGracePeriod) != nil {
			return
		}
		unreachable := unreachableAddrs(view, s.cfg.Source.View())
		for _, d := range out.Balancers {
			err := s.cfg.DeleteUnanswered(d.Namespace, func(f netfilter.Flow) bool {
				return unreachable[f.Server.Addr()] &&
					d.Drains(lb.Flow{Protocol: lb.TCP, Dest: f.Dest, Server: f.Server})
			})
			if err != nil {
				s.cfg.Logger.Warn("failed to move pending connections away from an unreachable node", "error", err)
			}
		}
	}
}

// unreachableAddrs returns the addresses of the tasks on the nodes that are unreachable in both views.
func unreachableAddrs(before, now *endpoint.View) map[netip.Addr]bool {
	addrs := map[netip.Addr]bool{}
	for owner := range failedNodes(before) {
		if !now.Down(owner) {
			continue
		}
		for _, r := range now.Owner(owner) {
			for _, a := range r.Value.Attachments {
				if a.NetworkID == HeldAddrs { // another node takes them over
					continue
				}
				for _, addr := range a.Addrs {
					addrs[addr] = true
				}
			}
		}
	}
	return addrs
}
