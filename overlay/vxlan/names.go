package vxlan

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// RulePriority is the preference of every policy routing rule. It lies between the kernel's local table and its main
// table.
const RulePriority = 8300

// Names of links inside an overlay namespace.
const (
	// BridgeName is the bridge that joins local tasks and the tunnel.
	BridgeName = "br0"
	// BalancerLink is the namespace's end of the veth pair to the host.
	BalancerLink = "lb0"
	// TransitLink is the namespace's end of the transit veth (see Network.FastPath).
	TransitLink = "fp0"
)

// gatewayPrefix is the prefix of every gateway bridge's name. It identifies bridges that an earlier process left.
const gatewayPrefix = "shoal_"

// Prefixes of veth links whose other end is in another namespace.
const (
	prefixTask     = "sv" // overlay netns ← task, on an overlay network
	prefixGateway  = "sg" // host ← task, on the gateway bridge
	prefixBalancer = "sl" // host ← overlay netns that balances
	prefixTransit  = "sf" // host ← overlay netns, for overlay/fastpath
)

// TunnelName returns the name of the vxlan link of a VNI.
func TunnelName(vni uint32) string { return "vx" + strconv.FormatUint(uint64(vni), 10) }

// TaskPort returns the name of the outer end of a task's interface. That end is in the overlay namespace, or in the
// host's for an interface on one of its bridges.
func TaskPort(taskID string, iface Interface) string {
	if iface.NetworkID == "" {
		return hashed(prefixGateway, taskID, iface.Bridge+iface.Name)
	}
	return hashed(prefixTask, taskID, iface.Name)
}

// HostBridge returns the name of the bridge of a network that the node has by itself. It has as much of the network's
// id as fits.
func HostBridge(networkID string) string {
	name := gatewayPrefix + strings.TrimPrefix(networkID, "shoal")
	return name[:min(len(name), 15)]
}

// BalancerPort returns the name of the host's end of the veth pair to a Balancer's namespace.
func BalancerPort(networkID string) string { return hashed(prefixBalancer, networkID) }

// TransitPort returns the name of the host's end of the transit veth (see Network.FastPath).
func TransitPort(networkID string) string { return hashed(prefixTransit, networkID) }

// hashed returns a link name that is the same in every process: two letters and 48 bits of a hash, which fits into
// the 15 bytes of IFNAMSIZ.
func hashed(prefix string, parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "/")))
	return prefix + hex.EncodeToString(sum[:6])
}

var (
	hostPort = regexp.MustCompile(
		`^(` + prefixGateway + `|` + prefixBalancer + `|` + prefixTransit + `)[0-9a-f]{12}$`)
	tunnelLink  = regexp.MustCompile(`^vx[0-9]+$`)
	sandboxLink = regexp.MustCompile(`^eth[0-9]+$`)
)

// OwnsHostLink reports whether a link of the node's own namespace is or may be Shoal's. A vxlan link with a matching
// name belongs in an overlay namespace, so Plan deletes it only if it occupies a wanted VNI. A bridge whose name a user
// has chosen is not known by it, so whoever makes it marks it.
func OwnsHostLink(kind, name string) bool {
	switch kind {
	case KindBridge:
		return strings.HasPrefix(name, gatewayPrefix)
	case KindVeth:
		return hostPort.MatchString(name)
	case KindVXLAN:
		return tunnelLink.MatchString(name) || IsHostDevice(kind, name)
	}
	return IsHostDevice(kind, name)
}

// OwnsOverlayLink reports whether a link of an overlay namespace is Shoal's. That is every kind that Plan creates,
// whatever its name.
func OwnsOverlayLink(kind, _ string) bool {
	switch kind {
	case KindBridge, KindVeth, KindVXLAN, KindWireGuard, KindLoopback:
		return true
	}
	return false
}

// OwnsSandboxLink reports whether a link of a task's namespace is Shoal's. Links that the task itself created are
// not. wanted has the interfaces that the task should have, whose names it may have chosen. A subinterface may be:
// its name does not tell, so whoever makes it marks it.
func OwnsSandboxLink(kind, name string, wanted []Interface) bool {
	return kind == KindLoopback || IsSubinterface(kind) || kind == KindVeth && (sandboxLink.MatchString(name) ||
		slices.ContainsFunc(wanted, func(iface Interface) bool { return iface.Name == name }))
}
