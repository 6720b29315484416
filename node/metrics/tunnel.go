package metrics

var (
	tunnelUp      = gauge("shoal_tunnel_path_up", "Whether packets reach a peer through the tunnel.", "peer", "peer_id")
	tunnelRelayed = gauge("shoal_tunnel_path_relayed", "Whether another node relays the tunnel path to a peer.",
		"peer", "peer_id")
	tunnelRoundTrip = gauge("shoal_tunnel_path_round_trip_seconds",
		"Round-trip time of the tunnel path to a peer. Only while the path is up.", "peer", "peer_id")
)

func (o out) tunnelPaths(s *Sources) {
	for _, p := range s.TunnelPaths {
		o.put(tunnelUp, oneIf(p.Up), p.Peer, p.PeerID)
		o.put(tunnelRelayed, oneIf(p.Up && p.Relay != ""), p.Peer, p.PeerID)
		if p.Up {
			o.put(tunnelRoundTrip, p.RoundTrip.Seconds(), p.Peer, p.PeerID)
		}
	}
}
