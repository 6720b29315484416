package labels

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// Labels for tunnel nodes.
const (
	// TunnelEndpoint tells other nodes where to reach this node's tunnel from the internet. Set it if the node's
	// interfaces do not have that address, for example behind a forwarded port. `netctl node connect` sets this label.
	// Values: an IP address or a host name, with an optional UDP port
	// Default: the node's own addresses, with port 7949
	TunnelEndpoint = "shoal.tunnel.endpoint"
	// TunnelRelay selects the nodes that forward tunnel traffic between two nodes without a direct path. If any node
	// has the value `true`, only those nodes relay.
	// Values: `true`, `false`
	// Default: managers, tunnel nodes and the 16 oldest nodes can relay
	TunnelRelay = "shoal.tunnel.relay"
)

var tunnelTopic = topic{"Tunnel nodes", "[Nodes behind NAT](../guides/tunnel-nodes.md)", []Label{
	{Name: TunnelEndpoint, On: Node, Since: anyVersion,
		parse: func(_ *Settings, value string) error { _, _, err := ParseEndpoint(value); return err }},
	{Name: TunnelRelay, On: Node, Since: anyVersion, spell: trueFalse, parse: oneOf("true", "false")},
}}

// maxEndpointName is the length of the longest DNS name.
const maxEndpointName = 253

var endpointName = regexp.MustCompile(`^([a-z0-9_-]+\.)*[a-z][a-z0-9_-]*\.?$`)

// ParseEndpoint parses HOST or HOST:PORT, as in TunnelEndpoint. The port is 0 if the value has none.
func ParseEndpoint(value string) (host string, port uint16, err error) {
	text := strings.ToLower(strings.TrimSpace(value))
	host, digits, err := net.SplitHostPort(text)
	if err != nil {
		host = strings.TrimSuffix(strings.TrimPrefix(text, "["), "]")
	} else {
		n, err := strconv.ParseUint(digits, 10, 16)
		if err != nil || n == 0 {
			return "", 0, fmt.Errorf("invalid port in %.80q: use HOST or HOST:PORT with a port from 1 to 65535", value)
		}
		port = uint16(n)
	}
	if addr, err := netip.ParseAddr(host); err == nil && addr.IsGlobalUnicast() && addr.Zone() == "" {
		return addr.Unmap().String(), port, nil
	}
	if len(host) > maxEndpointName || !endpointName.MatchString(host) {
		return "", 0, fmt.Errorf("invalid address %.80q: use a host name or an IP address that other machines can "+
			"reach, such as 203.0.113.7", value)
	}
	return host, port, nil
}
