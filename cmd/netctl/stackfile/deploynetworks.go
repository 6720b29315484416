package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"shoal/control/api"
)

// networkDeployment is the part of a deployment for the stack's own networks, by name.
type networkDeployment struct {
	deployment
	wanted   map[string]client.NetworkCreateOptions
	existing map[string]network.Network
	// externalDrivers contains the drivers of the external networks.
	externalDrivers map[string]string
}

// readNetworks also verifies that the external networks are usable.
func (d deployment) readNetworks(ctx context.Context) (networkDeployment, error) {
	own, external, err := d.usedNetworks()
	if err != nil {
		return networkDeployment{}, err
	}
	n := networkDeployment{d, own, map[string]network.Network{}, map[string]string{}}
	for _, name := range external {
		if n.externalDrivers[name], err = d.checkExternal(ctx, name); err != nil {
			return networkDeployment{}, err
		}
	}
	list, err := d.cluster.NetworkList(ctx, client.NetworkListOptions{Filters: inStack(d.name)})
	for _, have := range list.Items {
		if _, wanted := own[have.Name]; wanted && have.Scope == api.ScopeLocal {
			return n, fmt.Errorf("network %s exists only on this node, so services cannot use it: remove it with "+
				"netctl network rm %[1]s, and deploy the stack again", have.Name)
		}
		n.existing[have.Name] = have.Network
	}
	return n, err
}

func (d deployment) checkExternal(ctx context.Context, name string) (driver string, err error) {
	if !container.NetworkMode(name).IsUserDefined() { // every node has it
		return "", nil
	}
	found, err := d.cluster.NetworkInspect(ctx, name, client.NetworkInspectOptions{})
	fix := "replace it with an overlay network"
	switch n := found.Network; {
	case errdefs.IsNotFound(err):
		return "", fmt.Errorf("network %q is declared as external, but could not be found: create it with "+
			"netctl network create -d overlay %[1]s", name)
	case err != nil || n.Scope == api.ScopeSwarm:
		return n.Driver, err
	case n.ConfigOnly:
		fix = "use a network that was created with --scope swarm --config-from " + name
	case api.HasParent(n.Driver):
		fix = "remove it, and re-create it with netctl network create -d " + n.Driver + " --scope swarm"
	}
	return "", fmt.Errorf("network %q is declared as external, but it is not in the right scope: it exists only on "+
		"this node, so %s", name, fix)
}

// usedNetworks returns the requests for the networks that the stack owns, and the names of its external networks.
func (s *Stack) usedNetworks() (own map[string]client.NetworkCreateOptions, external []string, err error) {
	used := map[string]struct{}{}
	for _, service := range s.Config.Services {
		if len(service.Networks) == 0 {
			used["default"] = struct{}{}
		}
		for key := range service.Networks {
			used[key] = struct{}{}
		}
	}
	for _, key := range sorted(s.Config.Networks) {
		n := s.Config.Networks[key]
		if n.External.External && !policyUpdate(nil, n.Labels).Empty() {
			return nil, nil, fmt.Errorf("network %s is external, so a deployment cannot set its policy: remove its "+
				"labels from the file, and use `netctl network update`", key)
		}
		_, isUsed := used[key]
		for _, pool := range n.Ipam.Config { // docker/cli would ignore an invalid subnet
			if _, err := parsePool(&types.IPAMPool{Subnet: pool.Subnet}); err != nil && isUsed {
				return nil, nil, fmt.Errorf("network %s: %w", key, err)
			}
		}
	}
	own, external = convert.Networks(s.namespace(), s.Config.Networks, used)
	for _, name := range sorted(own) {
		o, n := own[name], s.networks[name]
		o.Driver, o.EnableIPv4, o.EnableIPv6 = cmp.Or(o.Driver, "overlay"), n.EnableIPv4, n.EnableIPv6
		if api.HasParent(o.Driver) {
			o.Scope = api.ScopeSwarm
		}
		if n.Ipam.Driver != "" || len(n.Ipam.Config) > 0 {
			o.IPAM = &network.IPAM{Driver: n.Ipam.Driver}
		}
		for _, pool := range n.Ipam.Config {
			parsed, err := parsePool(pool)
			if err != nil {
				return nil, nil, fmt.Errorf("network %s: %w", name, err)
			}
			o.IPAM.Config = append(o.IPAM.Config, parsed)
		}
		own[name] = o
	}
	slices.Sort(external)
	return own, external, nil
}

func parsePool(p *types.IPAMPool) (pool network.IPAMConfig, err error) {
	parse := func(into func([]byte) error, key, text, example string) {
		if into([]byte(text)) != nil && err == nil {
			err = fmt.Errorf("invalid %s %q: use a value such as %s", key, text, example)
		}
	}
	parse(pool.Subnet.UnmarshalText, "subnet", p.Subnet, "10.20.0.0/24")
	parse(pool.IPRange.UnmarshalText, "ip_range", p.IPRange, "10.20.0.128/25")
	parse(pool.Gateway.UnmarshalText, "gateway", p.Gateway, "10.20.0.1")
	if len(p.AuxiliaryAddresses) > 0 {
		pool.AuxAddress = map[string]netip.Addr{}
	}
	for _, name := range sorted(p.AuxiliaryAddresses) {
		var addr netip.Addr
		parse(addr.UnmarshalText, "aux_addresses", p.AuxiliaryAddresses[name], "10.20.0.5")
		pool.AuxAddress[name] = addr
	}
	return pool, err
}

// create creates the missing networks, and warns about existing networks that differ from the files.
func (n networkDeployment) create(ctx context.Context) error {
	for _, name := range sorted(n.wanted) {
		have, exists := n.existing[name]
		if !exists {
			fmt.Fprintln(n.Progress, "Creating network", name)
			if err := n.target.createNetwork(ctx, name, n.withReservations(n.wanted[name])); err != nil {
				return failure(exists, "network", name, err)
			}
		} else if key := unmet(n.networks[name], n.wanted[name].IPAM, have); key != "" {
			fmt.Fprintf(n.Warnings, "network %s already exists, and its %s setting cannot be changed: remove and "+
				"redeploy the stack, or rename the network\n", name, key)
		}
	}
	return nil
}

// unmet returns a key of the files that a network does not fulfil, or nothing.
func unmet(want types.NetworkConfig, ipam *network.IPAM, have network.Network) string {
	if want.Name == "" {
		return ""
	}
	lacksPool := ipam != nil && slices.ContainsFunc(ipam.Config, func(w network.IPAMConfig) bool {
		return !slices.ContainsFunc(have.IPAM.Config, func(h network.IPAMConfig) bool {
			return h.Subnet == w.Subnet && h.IPRange == w.IPRange && h.Gateway == cmp.Or(w.Gateway, h.Gateway) &&
				within(w.AuxAddress, h.AuxAddress)
		})
	})
	switch {
	case want.Driver != "" && want.Driver != "bridge" && want.Driver != have.Driver:
		return "driver"
	case want.Internal != have.Internal:
		return "internal"
	case want.Attachable && !have.Attachable:
		return "attachable"
	case want.EnableIPv4 != nil && *want.EnableIPv4 != have.EnableIPv4:
		return "enable_ipv4"
	case want.EnableIPv6 != nil && *want.EnableIPv6 != have.EnableIPv6:
		return "enable_ipv6"
	case !within(want.DriverOpts, have.Options):
		return "driver_opts"
	case !within(want.Labels, policyUpdate(have.Labels, want.Labels).Labels(have.Labels)):
		return "labels"
	case lacksPool:
		return "ipam"
	}
	return ""
}

func within[T comparable](some, all map[string]T) bool {
	for key, want := range some {
		if value, has := all[key]; !has || value != want {
			return false
		}
	}
	return true
}
