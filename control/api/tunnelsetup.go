package api

// The bounds of TunnelSettings.MTU. The minimum fits into another VPN, and the maximum into Ethernet over IPv4.
const (
	MinTunnelMTU = 1200
	MaxTunnelMTU = 1440
)

// TunnelSetup describes a cluster's support for tunnel nodes.
type TunnelSetup struct {
	TunnelSettings
	// Nodes contains the IDs of the tunnel nodes.
	Nodes []string
	// JoinError is the reason why a tunnel node cannot join. It is empty if there is none.
	JoinError string `json:",omitempty"`
}
