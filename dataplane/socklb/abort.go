package socklb

import (
	"fmt"
	"net/netip"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/sockdiag"
)

// connectGracePeriod is the time that an application may need after connect(2) to learn that it is connected. An abort
// during that time would look like a failed connection attempt.
const connectGracePeriod = time.Second

// endStaleFlows ends the flows whose backends ops has removed. It moves connected UDP sockets to another backend, and
// aborts TCP connections. Connections that the application has not used yet are aborted after connectGracePeriod.
func (d *Driver) endStaleFlows(h *hooks, cookie uint64, desired lb.Desired, ops []lb.Op) error {
	isStale, changed := lb.Stale(desired, ops)
	if len(changed) == 0 {
		return nil
	}
	stale, err := h.staleFlows(cookie, isStale)
	if err != nil || len(stale) == 0 {
		return err
	}
	if err := reconnectUDP(desired.Namespace, stale); err != nil {
		return err
	}
	fresh := 0
	err = sockdiag.Abort(desired.Namespace, func(s sockdiag.Socket) bool {
		matches := stale[s.Cookie].Server == s.Peer
		if matches && s.Fresh {
			fresh++
		}
		return matches && !s.Fresh
	})
	if err != nil || fresh == 0 {
		return err
	}
	d.background.Go(func() {
		time.Sleep(connectGracePeriod)
		// The namespace may be gone by now, and its sockets with it.
		_ = sockdiag.Abort(desired.Namespace, func(s sockdiag.Socket) bool { return stale[s.Cookie].Server == s.Peer })
	})
	return nil
}

// reconnectUDP connects the stale UDP sockets to their frontend again, so that the hooks select another backend. If
// there is no backend, a socket stays connected to the frontend until there is one. reconnectUDP deletes the
// reconnected sockets from stale.
func reconnectUDP(namespace string, stale map[uint64]lb.Flow) error {
	if !hasUDP(stale) {
		return nil
	}
	done, err := sockdiag.Reconnect(namespace, func(s sockdiag.Socket) (netip.AddrPort, bool) {
		f, ok := stale[s.Cookie]
		return f.Dest, ok && (s.Peer == f.Server || s.Peer == f.Dest)
	})
	for cookie, ok := range done {
		if ok {
			delete(stale, cookie)
		}
	}
	return err
}

func hasUDP(flows map[uint64]lb.Flow) bool {
	for _, f := range flows {
		if f.Protocol == lb.UDP {
			return true
		}
	}
	return false
}

// staleFlows returns the stale flows of a namespace, by socket cookie.
func (h *hooks) staleFlows(netns uint64, isStale func(lb.Flow) bool) (map[uint64]lb.Flow, error) {
	out := map[uint64]lb.Flow{}
	all, err := h.scanConnections()
	for _, c := range all {
		if flow := toFlow(c.flow); c.flow.Netns == netns && isStale(flow) {
			out[c.socket] = flow
		}
	}
	if err != nil {
		return nil, fmt.Errorf("list connections to frontends: %w", err)
	}
	return out, nil
}

func toFlow(f bpfFlow) lb.Flow {
	return lb.Flow{Protocol: lb.ProtocolOf(uint8(f.Protocol)), Dest: toAddrPort(f.Dest), Server: toAddrPort(f.Backend)}
}

func toAddrPort(a bpfAddress) netip.AddrPort {
	return netip.AddrPortFrom(fromIP(a.Ip), swapPort(a.Port))
}
