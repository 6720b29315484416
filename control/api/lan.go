package api

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// ScopeSwarm is the scope of the networks that the managers store.
const ScopeSwarm = "swarm"

// DriverConfigOnly is the driver that Docker shows for a config-only network.
const DriverConfigOnly = "null"

// IsLAN reports whether the network is a macvlan or ipvlan network whose addresses the managers allocate.
func IsLAN(n *swarm.Network) bool {
	d := n.Spec.DriverConfiguration
	return d != nil && HasParent(d.Name) && n.Spec.Scope == ScopeSwarm
}

// IsConfigOnly reports whether a node's network only holds the settings for other networks.
func IsConfigOnly(n *Network) bool { return !n.Predefined && n.DriverState.Name == DriverConfigOnly }

// LANReport describes where a node can attach tasks to macvlan and ipvlan networks.
type LANReport struct {
	Interfaces []LANInterface  `json:",omitempty"`
	Configs    []NetworkConfig `json:",omitempty"`
}

// LANInterface is an Ethernet interface of a node that can be a parent.
type LANInterface struct {
	Name string
	MAC  string
	// Addrs omits link-local addresses.
	Addrs []netip.Addr `json:",omitempty"`
	// Down is set if the interface is disabled or has no carrier.
	Down bool `json:",omitempty"`
}

// NetworkConfig is a node's config-only network.
type NetworkConfig struct {
	Name     string
	Options  map[string]string `json:",omitempty"`
	Subnets  []swarm.IPAMConfig
	Reserved map[string]netip.Addr `json:",omitempty"`
}

// ConfigOf returns the settings of a config-only network.
func ConfigOf(n *Network) NetworkConfig {
	return NetworkConfig{n.Spec.Name, n.DriverState.Options, n.IPAMOptions.Configs, n.Reserved}
}

// Config returns the config-only network with the name.
func (r LANReport) Config(name string) (config NetworkConfig, found bool) {
	i := slices.IndexFunc(r.Configs, func(c NetworkConfig) bool { return c.Name == name })
	if i < 0 {
		return config, false
	}
	return r.Configs[i], true
}

// AddrsIn returns the interface's addresses in the subnets of a network.
func (i LANInterface) AddrsIn(n *swarm.Network) []netip.Addr {
	subnets := Subnets(n)
	return slices.DeleteFunc(slices.Clone(i.Addrs), func(addr netip.Addr) bool {
		return !slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(addr) })
	})
}

// Parent returns the node's interface for a macvlan or ipvlan network. The first of these rules that applies decides:
//
//  1. The parent in the node's own config-only network.
//  2. An interface with an address in the network's subnet, preferably the parent that the network names.
//  3. The parent that the network names, if it has no IPv4 address. Hosts often have none on a VLAN.
func (r LANReport) Parent(n *swarm.Network) (LANInterface, error) {
	find := func(match func(LANInterface) bool) int { return slices.IndexFunc(r.Interfaces, match) }
	if from := n.Spec.ConfigFrom; from != nil {
		if config, found := r.Config(from.Network); found && config.Options[ParentOption] != "" {
			name := config.Options[ParentOption]
			if i := find(func(i LANInterface) bool { return i.Name == name }); i >= 0 {
				return r.Interfaces[i], nil
			}
			return LANInterface{}, fmt.Errorf("the parent interface %s of network %s does not exist", name, n.Spec.Name)
		}
	}
	name := cmp.Or(n.Spec.DriverConfiguration, &swarm.Driver{}).Options[ParentOption]
	for _, match := range []func(LANInterface) bool{
		func(i LANInterface) bool { return i.Name == name && len(i.AddrsIn(n)) > 0 },
		func(i LANInterface) bool { return !i.Down && len(i.AddrsIn(n)) > 0 },
		func(i LANInterface) bool { return len(i.AddrsIn(n)) > 0 },
		func(i LANInterface) bool { return i.Name == name && !slices.ContainsFunc(i.Addrs, netip.Addr.Is4) },
	} {
		if i := find(match); i >= 0 {
			return r.Interfaces[i], nil
		}
	}
	var subnet netip.Prefix
	if subnets := Subnets(n); len(subnets) > 0 {
		subnet = subnets[0]
	}
	err := fmt.Errorf("no parent interface is in the subnet %s of network %s", subnet, n.Spec.Name)
	if find(func(i LANInterface) bool { return i.Name == name }) >= 0 {
		err = fmt.Errorf("%w, and %s is in another subnet", err, name)
	} else if name != "" {
		err = fmt.Errorf("%w, and %s does not exist", err, name)
	}
	return LANInterface{}, err
}

// CheckParent returns the reason why the node cannot attach a task to a macvlan or ipvlan network.
func (r LANReport) CheckParent(n *swarm.Network) error {
	parent, err := r.Parent(n)
	if err == nil && parent.Down {
		return fmt.Errorf("the parent interface %s of network %s is down or has no carrier", parent.Name, n.Spec.Name)
	}
	return err
}
