package netview

import (
	"net/netip"

	"shoal/dataplane/lb"
)

// carried returns the traffic that programs have carried past the balancer of published ports. Connection tracking has
// counted these connections, but not what passed over them.
func (s *Sources) carried() (out []lb.FlowCount, err error) {
	if s.FastPath == nil {
		return nil, nil
	}
	traffic, err := s.FastPath.Traffic()
	for _, n := range s.Syncer.Desired().Overlay.Networks {
		if n.Balancer == nil {
			continue
		}
		for _, t := range traffic {
			entry := n.Balancer.PeerAddrs[0].Addr() // IPv4 comes first
			if t.Server.Addr().Is6() {
				entry = n.Balancer.PeerAddrs[len(n.Balancer.PeerAddrs)-1].Addr()
			}
			out = append(out, lb.FlowCount{
				Namespace: n.Namespace, Sent: lb.Traffic{Packets: t.PacketsIn, Bytes: t.BytesIn},
				Received: lb.Traffic{Packets: t.PacketsOut, Bytes: t.BytesOut},
				Flow: lb.Flow{Protocol: lb.ProtocolOf(t.Protocol), Dest: netip.AddrPortFrom(entry, t.Entry),
					Server: t.Server}})
		}
	}
	return out, err
}
