package dockerapi

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// isForLAN reports whether a request is for a macvlan or ipvlan network of the whole cluster. `docker stack deploy`
// sends no scope, but its networks are always for services.
func isForLAN(req network.CreateRequest) bool {
	return api.HasParent(req.Driver) && !req.ConfigOnly &&
		(req.Scope == scopeSwarm || req.Scope == "" && req.Labels[api.LabelStack] != "")
}

func configFrom(req network.CreateRequest) string {
	return cmp.Or(req.ConfigFrom, &network.ConfigReference{}).Network
}

func hasSubnet(req network.CreateRequest) bool { return req.IPAM != nil && len(req.IPAM.Config) > 0 }

// checkLANOptions rejects what a macvlan or ipvlan network of the cluster cannot have.
func checkLANOptions(req network.CreateRequest) error {
	hasFamily := func(is func(netip.Addr) bool) bool {
		return hasSubnet(req) &&
			slices.ContainsFunc(req.IPAM.Config, func(c network.IPAMConfig) bool { return is(c.Subnet.Addr()) })
	}
	mode := cmp.Or(req.Options[api.IPvlanModeOption], "l2")
	return cmp.Or(checkDriverOptions(req.Driver, req.Options), refuse(
		setting{req.Ingress, "the ingress network must use the overlay driver"},
		setting{!withoutIPv4(req) && !hasFamily(netip.Addr.Is4) || wantsIPv6(req) && !hasFamily(netip.Addr.Is6),
			req.Driver + " networks require the subnet of your LAN in each IP family: specify --subnet and " +
				"--gateway, and limit task addresses with --ip-range (ipam.config in a Compose file)"},
		setting{mode != "l2", "ipvlan_mode=" + mode + " requires a route to each node, so an address cannot move " +
			"between nodes: use the mode l2"},
		setting{req.Options[api.MacvlanModeOption] == "passthru", "macvlan_mode=passthru takes the interface from " +
			"the node: use the mode bridge"}))
}

// checkConfigOnlyOptions accepts the options of either driver, because a config-only network has no driver.
func checkConfigOnlyOptions(req network.CreateRequest) error {
	driver := api.DriverMacvlan
	if req.Options[api.IPvlanModeOption] != "" || req.Options[api.IPvlanFlagOption] != "" {
		driver = api.DriverIPvlan
	}
	return cmp.Or(checkDriverOptions(driver, req.Options), refuse(
		setting{!hasSubnet(req), "a config-only network requires --subnet"},
		setting{req.Scope == scopeSwarm || req.Ingress || req.Internal || req.Attachable || configFrom(req) != "",
			"a config-only network holds only subnets and driver options: set the other options on the network that " +
				"uses --config-from"}))
}

// resolveConfig copies the settings of config-only networks into a request with --config-from. A network of the cluster
// uses the ranges of all nodes, because Swarm's users give each node a range of its own.
func (a *API) resolveConfig(req *network.CreateRequest) error {
	name := configFrom(*req)
	if name == "" || req.ConfigOnly {
		return nil
	}
	if err := refuse(
		setting{!api.HasParent(req.Driver), "--config-from is supported only for macvlan and ipvlan networks: add " +
			"--driver, or set the options on the network itself"},
		setting{hasSubnet(*req) || len(req.Options) > 0, "a network with --config-from cannot have subnets or driver " +
			"options: set them on the config-only network"}); err != nil {
		return err
	}
	configs := a.configsNamed(name, isForLAN(*req))
	if len(configs) == 0 {
		return api.Errorf(api.NotFound, "configuration network %q does not exist: create it with `docker network "+
			"create --config-only`", name)
	}
	req.Options, req.IPAM = maps.Clone(configs[0].Options), &network.IPAM{}
	for _, config := range configs {
		if !slices.EqualFunc(config.Subnets, configs[0].Subnets,
			func(x, y swarm.IPAMConfig) bool { return x.Subnet == y.Subnet }) {
			return api.Errorf(api.Invalid, "the config-only networks %s have different subnets on different nodes, "+
				"but an address must be valid on every node: create one network for each subnet", name)
		}
	}
	for i := range configs[0].Subnets {
		req.IPAM.Config = append(req.IPAM.Config, mergeRanges(configs, i)...)
	}
	return nil
}

// configsNamed returns this node's config-only network with the name, and optionally those of the other nodes.
func (a *API) configsNamed(name string, allNodes bool) (configs []api.NetworkConfig) {
	for _, n := range a.networks() {
		if n.ConfigOnly && n.Name == name {
			config := api.NetworkConfig{Name: name, Options: n.Options}
			config.Reserved = reservedAddresses(network.CreateRequest{IPAM: &n.IPAM})
			for _, c := range n.IPAM.Config {
				config.Subnets = append(config.Subnets,
					swarm.IPAMConfig{Subnet: c.Subnet, Range: c.IPRange, Gateway: c.Gateway})
			}
			configs = append(configs, config)
		}
	}
	for _, n := range a.store().View().Nodes() {
		if config, found := n.LAN.Config(name); found && allNodes && n.ID != a.cfg.Lifecycle.Info().NodeID {
			configs = append(configs, config)
		}
	}
	return configs
}

// mergeRanges returns the distinct ranges of one subnet. It uses the whole subnet only if no node has a range, because
// a manager's copy often has none.
func mergeRanges(configs []api.NetworkConfig, subnet int) (out []network.IPAMConfig) {
	whole := network.IPAMConfig{Subnet: configs[0].Subnets[subnet].Subnet, AuxAddress: map[string]netip.Addr{}}
	var ranges []netip.Prefix
	for _, config := range configs {
		c := config.Subnets[subnet]
		whole.Gateway = cmp.Or(whole.Gateway, c.Gateway)
		if c.Range.IsValid() {
			ranges = append(ranges, c.Range.Masked())
		}
		maps.Copy(whole.AuxAddress, config.Reserved)
	}
	slices.SortFunc(ranges, netip.Prefix.Compare) // a range precedes the ranges that it contains
	for _, r := range ranges {
		if len(out) == 0 || !out[len(out)-1].IPRange.Overlaps(r) {
			out = append(out, whole)
			out[len(out)-1].IPRange = r
		}
	}
	if len(out) == 0 {
		return []network.IPAMConfig{whole}
	}
	return out
}

func checkLANVersion(v *store.View, n *api.Network) error {
	if !api.IsLAN(&n.Network) {
		return nil
	}
	required := api.Requirement{Feature: n.Spec.DriverConfiguration.Name + " networks for services", Plural: true,
		Since: labels.AddressVersion}
	return required.Check(v.Cluster(), v.Nodes)
}
