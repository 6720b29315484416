package socklb

import (
	"fmt"
	"net/netip"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/sockdiag"
)

// connectTime is how long a program may take from connect(2) until it learns that it is connected. A connection that
// was aborted meanwhile would look like a failed attempt.
const connectTime = time.Second

// endStale ends the flows that ops made stale. A connected datagram socket gets another backend, and a connection is
// aborted. Connections that their program has not used yet are left for connectTime.
func (d *Driver) endStale(h *hooks, cookie uint64, desired lb.Desired, ops []lb.Op) error {
	stale, changed := lb.Stale(desired, ops)
	if len(changed) == 0 {
		return nil
	}
	doomed, err := h.connections(cookie, stale)
	if err != nil || len(doomed) == 0 {
		return err
	}
	if err := moveDatagrams(desired.Namespace, doomed); err != nil {
		return err
	}
	fresh := 0
	err = sockdiag.Abort(desired.Namespace, func(s sockdiag.Socket) bool {
		is := doomed[s.Cookie].Server == s.Peer
		if is && s.Fresh {
			fresh++
		}
		return is && !s.Fresh
	})
	if err != nil || fresh == 0 {
		return err
	}
	d.background.Go(func() {
		time.Sleep(connectTime)
		// The namespace may be gone by now, and its sockets with it.
		_ = sockdiag.Abort(desired.Namespace, func(s sockdiag.Socket) bool { return doomed[s.Cookie].Server == s.Peer })
	})
	return nil
}

// moveDatagrams connects the datagram sockets among the doomed ones to their frontend again, so that the hooks choose
// another backend. If there is none, their peer is the frontend until there is. It takes those out of doomed for which
// that worked.
func moveDatagrams(namespace string, doomed map[uint64]lb.Flow) error {
	if !hasDatagrams(doomed) {
		return nil
	}
	done, err := sockdiag.Reconnect(namespace, func(s sockdiag.Socket) (netip.AddrPort, bool) {
		f, ok := doomed[s.Cookie]
		return f.Dest, ok && (s.Peer == f.Server || s.Peer == f.Dest)
	})
	for cookie, ok := range done {
		if ok {
			delete(doomed, cookie)
		}
	}
	return err
}

func hasDatagrams(flows map[uint64]lb.Flow) bool {
	for _, f := range flows {
		if f.Protocol == lb.UDP {
			return true
		}
	}
	return false
}

// connections returns the flows of the sockets of a namespace that came by a frontend and are stale, by cookie.
func (h *hooks) connections(netns uint64, stale func(lb.Flow) bool) (map[uint64]lb.Flow, error) {
	out := map[uint64]lb.Flow{}
	all, err := h.connectionsNow()
	for _, c := range all {
		if flow := toFlow(c.flow); c.flow.Netns == netns && stale(flow) {
			out[c.socket] = flow
		}
	}
	if err != nil {
		return nil, fmt.Errorf("list connections to frontends: %w", err)
	}
	return out, nil
}

func toFlow(f programFlow) lb.Flow {
	return lb.Flow{Protocol: lb.ProtocolOf(uint8(f.Protocol)), Dest: toAddrPort(f.Dest), Server: toAddrPort(f.Backend)}
}

func toAddrPort(a programAddress) netip.AddrPort {
	return netip.AddrPortFrom(fromIP(a.Ip), swapPort(a.Port))
}
