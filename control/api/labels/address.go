package labels

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// Labels that give a service its own addresses.
const (
	// Address sets static IP addresses. Each address applies to the service's network whose subnet contains it. The
	// task of a service with one replica uses the address itself. With more replicas, the address is the virtual IP,
	// which macvlan and ipvlan networks do not support. A change replaces the tasks.
	// Values: a comma-separated list with at most one IPv4 and one IPv6 address for each network
	// Default: Shoal selects the addresses
	Address = "shoal.address"
	// MACAddress sets the MAC address of a service with one replica on its only macvlan network. A change replaces the
	// task.
	// Values: a unicast MAC address, such as `02:00:00:12:34:56`
	// Default: `02:42` followed by the IPv4 address
	MACAddress = "shoal.mac-address"
	// Outbound sends the connections and forwarded DNS queries of the tasks through one node, so that they leave the
	// cluster from one address. A change applies to running tasks, and closes their outbound connections.
	// Values: a node's host name or ID, or `@NAME` for a floating address
	// Default: connections leave from the task's node
	Outbound = "shoal.outbound"
)

// AddressVersion is the protocol version that introduced these labels, and macvlan and ipvlan networks for services.
const AddressVersion = 7

// addressesMax limits the entries of Address.
const addressesMax = 64

var addressTopic = topic{"Service addresses", "[Service addresses](../guides/service-addresses.md)", []Label{
	{Name: Address, On: Service, Since: AddressVersion, Deployer: true,
		parse: func(_ *Settings, value string) error { _, err := parseAddresses(value); return err }},
	{Name: MACAddress, On: Service, Since: AddressVersion, Deployer: true,
		parse: func(_ *Settings, value string) error { _, err := parseMAC(value); return err }},
	// Outbound requires an admin, because other systems trust the gateway's address.
	{Name: Outbound, On: Service, Since: AddressVersion,
		parse: func(_ *Settings, value string) error { _, err := parseGateway(value); return err }},
}}

// AddressesOf returns the sorted addresses of the label Address. It returns nil for a missing or invalid label.
func AddressesOf(set map[string]string) []netip.Addr {
	if set[Address] == "" {
		return nil
	}
	addrs, _ := parseAddresses(Value(set, Address))
	return addrs
}

func parseAddresses(value string) (addrs []netip.Addr, err error) {
	if strings.Count(value, ",") >= addressesMax {
		return nil, fmt.Errorf("the list has more than %d addresses", addressesMax)
	}
	for text := range strings.SplitSeq(value, ",") {
		addr, err := netip.ParseAddr(strings.TrimSpace(text))
		if err != nil || addr.Zone() != "" {
			return nil, fmt.Errorf("invalid IP address %.80q: use addresses without a prefix length, such as "+
				"10.0.9.53 or 10.0.9.53,fd00:9::53", strings.TrimSpace(text))
		}
		addrs = append(addrs, addr.Unmap())
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs), nil
}

// MACOf returns the value of the label MACAddress in lowercase. It returns "" for a missing or invalid label.
func MACOf(set map[string]string) string {
	if set[MACAddress] == "" {
		return ""
	}
	mac, _ := parseMAC(Value(set, MACAddress))
	return mac
}

func parseMAC(value string) (string, error) {
	mac, err := net.ParseMAC(value)
	switch {
	case err != nil || len(mac) != 6:
		return "", fmt.Errorf("invalid MAC address %.80q: use six bytes, such as 02:00:00:12:34:56", value)
	case mac[0]&1 != 0 || slices.Max(mac) == 0:
		return "", errors.New(mac.String() + " is not a unicast MAC address: use an address that starts with 02")
	}
	return mac.String(), nil
}

// Gateway is the value of the label Outbound. The zero value stands for no label.
type Gateway struct {
	// Name is a node's host name or ID, or the name of a floating address.
	Name     string
	Floating bool
}

// String returns the gateway for messages.
func (g Gateway) String() string {
	if g.Floating {
		return "floating address " + g.Name
	}
	return "node " + g.Name
}

// GatewayOf returns the value of the label Outbound. An invalid value names a gateway that does not exist, so that the
// tasks never use another address.
func GatewayOf(set map[string]string) Gateway {
	if set[Outbound] == "" {
		return Gateway{}
	}
	g, _ := parseGateway(Value(set, Outbound))
	return g
}

var gatewayName = regexp.MustCompile(`^\w[\w.-]{0,252}$`)

func parseGateway(value string) (Gateway, error) {
	name, floating := strings.CutPrefix(value, "@")
	if _, err := netip.ParseAddr(name); err == nil || !gatewayName.MatchString(name) {
		return Gateway{Name: "?"}, fmt.Errorf("invalid gateway %.80q: use the name of one node, or @NAME for a "+
			"floating address", value)
	}
	return Gateway{name, floating}, nil
}

// SameTasks reports whether two sets of service labels agree in the labels whose change replaces the tasks.
func SameTasks(a, b map[string]string) bool {
	return Value(a, Devices) == Value(b, Devices) && slices.Equal(AddressesOf(a), AddressesOf(b)) &&
		MACOf(a) == MACOf(b)
}
