package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// staticAddress is the value of ipv4_address or ipv6_address.
type staticAddress struct {
	// network is the key of the network, and key is the Compose key.
	network, key, text string
}

func staticAddressesOf(config types.ServiceConfig) (all []staticAddress) {
	for _, name := range sorted(config.Networks) {
		on := cmp.Or(config.Networks[name], &types.ServiceNetworkConfig{})
		all = append(all, staticAddress{name, "ipv4_address", on.Ipv4Address},
			staticAddress{name, "ipv6_address", on.Ipv6Address})
	}
	return slices.DeleteFunc(all, func(a staticAddress) bool { return a.text == "" })
}

// addresses translates the static addresses into one label. docker stack deploy accepts an invalid address, so only a
// conflict always stops the deployment.
func (s *service) addresses() {
	var entries, keys []string
	for _, a := range staticAddressesOf(s.config) {
		s.at("networks", a.network).take(a.key)
		addr, err := s.parseAddress(a)
		key := [2]string{a.network, addr.String()}
		if holder, taken := s.addressHolders[key]; err != nil {
			s.cannot("networks.%s.%s: %v", a.network, a.key, err)
		} else if taken {
			s.cannotDrop(true, "networks.%s.%s: %s is already used by service %s: choose another address", a.network,
				a.key, addr, holder)
		} else {
			s.addressHolders[key] = s.config.Name
			entries, keys = append(entries, addr.String()), append(keys, a.key)
		}
	}
	if len(entries) > 0 {
		slices.Sort(entries)
		slices.Sort(keys)
		s.hasAddressKeys[s.nameOf(s.config.Name, "")] = s.at("deploy", "labels")[labels.Address] == nil
		s.label(strings.Join(slices.Compact(keys), " and "), labels.Address, strings.Join(entries, ","))
	}
}

// parseAddress checks what the managers cannot check. The label names no network, so they would apply an address to
// another network of the service.
func (s *service) parseAddress(a staticAddress) (netip.Addr, error) {
	addr, err := netip.ParseAddr(a.text)
	if err != nil || addr.Is4() != (a.key == "ipv4_address") || addr.Is4In6() || addr.Zone() != "" {
		return addr, fmt.Errorf("invalid address %q: use an address of that IP family, without a prefix length", a.text)
	}
	containsAddr := func(pool *types.IPAMPool) bool {
		subnet, err := netip.ParsePrefix(pool.Subnet)
		return err == nil && subnet.Contains(addr)
	}
	if n := s.project.Networks[a.network]; !bool(n.External) && !slices.ContainsFunc(n.Ipam.Config, containsAddr) {
		return addr, fmt.Errorf("no subnet of network %s contains %s: change the address, or add the subnet to the "+
			"network's ipam.config", a.network, addr)
	}
	return addr, nil
}

// dropAddressesDuringUpgrade omits ipv4_address and ipv6_address while a node is too old for them, as the release of
// that node does. If the user cannot list the nodes, the managers decide.
func (d deployment) dropAddressesDuringUpgrade(ctx context.Context, specs map[string]swarm.ServiceSpec,
	running []swarm.Service) {
	inUse := slices.ContainsFunc(running, func(s swarm.Service) bool { return s.Spec.Labels[labels.Address] != "" })
	if len(d.hasAddressKeys) == 0 || inUse {
		return
	}
	nodes, _ := d.cluster.NodeList(ctx, client.NodeListOptions{})
	old := slices.IndexFunc(nodes.Items, func(n swarm.Node) bool {
		return n.Description.Hostname != "" && api.VersionOf(n.Description) < labels.AddressVersion
	})
	for _, key := range sorted(specs) {
		if spec := specs[key]; old >= 0 && d.hasAddressKeys[spec.Name] {
			delete(spec.Labels, labels.Address)
			fmt.Fprintf(d.Warnings, "service %s: its static address is ignored, because node %s runs an older "+
				"release: upgrade the node, and deploy again\n", spec.Name, nodes.Items[old].Description.Hostname)
		}
	}
}

// macAddress translates mac_address for a macvlan network. It leaves the key in place for other networks, so that the
// following steps reject it. The driver of an external network is unknown until dropUnusableMACs runs.
func (s *service) macAddress() {
	var mac string
	var networks []string
	for _, key := range sorted(s.config.Networks) {
		n, on := s.project.Networks[key], cmp.Or(s.config.Networks[key], &types.ServiceNetworkConfig{})
		if n.Driver != api.DriverMacvlan && !bool(n.External) {
			continue
		}
		if on.MacAddress != "" && mac == "" {
			s.at("networks", key).take("mac_address")
			mac, networks = on.MacAddress, []string{key}
		} else if mac == "" {
			networks = append(networks, key)
		}
	}
	if mac = cmp.Or(mac, s.config.MacAddress); mac == "" || len(networks) == 0 {
		return
	}
	s.take("mac_address")
	if s.at("deploy", "labels")[labels.MACAddress] == nil {
		name := s.nameOf(s.config.Name, "")
		for _, key := range networks {
			s.macNetworks[name] = append(s.macNetworks[name], s.nameOf(key, s.top.at("networks", key).text("name")))
		}
	}
	s.label("mac_address", labels.MACAddress, mac)
}

// dropUnusableMACs omits mac_address if its external network is not a macvlan network, as docker stack deploy does.
func (n networkDeployment) dropUnusableMACs(specs map[string]swarm.ServiceSpec) {
	isMacvlan := func(name string) bool {
		return cmp.Or(n.externalDrivers[name], n.wanted[name].Driver) == api.DriverMacvlan
	}
	for _, key := range sorted(specs) {
		spec := specs[key]
		if networks := n.macNetworks[spec.Name]; len(networks) > 0 && !slices.ContainsFunc(networks, isMacvlan) {
			delete(spec.Labels, labels.MACAddress)
			fmt.Fprintf(n.Warnings, "service %s: mac_address is ignored, because it requires a macvlan network\n",
				spec.Name)
		}
	}
}

// collectAddresses includes the services of inactive profiles, because a later deployment may add them.
func (s *Stack) collectAddresses(p *types.Project) {
	for _, service := range p.AllServices() {
		for _, a := range staticAddressesOf(service) {
			if addr, err := netip.ParseAddr(a.text); err == nil {
				s.staticAddrs = append(s.staticAddrs, addr)
			}
		}
		if service.Deploy != nil {
			s.staticAddrs = append(s.staticAddrs, labels.AddressesOf(service.Deploy.Labels)...)
		}
	}
}

// withReservations returns the request for a new network with the static addresses of the files as auxiliary addresses.
// A service that is deployed earlier could otherwise receive such an address.
func (s *Stack) withReservations(o client.NetworkCreateOptions) client.NetworkCreateOptions {
	if o.IPAM == nil {
		return o
	}
	addrs := slices.Clone(s.staticAddrs)
	for _, service := range s.Config.Services { // the legacy parser does not set staticAddrs
		addrs = append(addrs, labels.AddressesOf(service.Deploy.Labels)...)
	}
	o.IPAM = &network.IPAM{Driver: o.IPAM.Driver, Options: o.IPAM.Options, Config: slices.Clone(o.IPAM.Config)}
	for i, pool := range o.IPAM.Config {
		aux := map[string]netip.Addr{}
		for _, addr := range addrs {
			if pool.Subnet.Contains(addr) {
				aux[api.StaticAuxPrefix+addr.String()] = addr
			}
		}
		if len(aux) > 0 {
			maps.Copy(aux, pool.AuxAddress)
			o.IPAM.Config[i].AuxAddress = aux
		}
	}
	return o
}

// withoutReservations returns the auxiliary addresses that the user has specified.
func withoutReservations(aux map[string]netip.Addr) map[string]netip.Addr {
	aux = maps.Clone(aux)
	maps.DeleteFunc(aux, func(name string, _ netip.Addr) bool { return api.IsStaticAux(name) })
	return aux
}

// hasStaticAddress reports whether a service of the stack has a static address in a subnet.
func (r running) hasStaticAddress(subnet netip.Prefix) bool {
	return slices.ContainsFunc(r.services, func(spec swarm.ServiceSpec) bool {
		return slices.ContainsFunc(labels.AddressesOf(spec.Labels), subnet.Contains)
	})
}

// changesAddressMode reports whether a static address changes from a task's address to a virtual IP, or back.
func changesAddressMode(current, next swarm.ServiceSpec) bool {
	var before, after api.Service
	before.Spec, after.Spec = current, next
	return next.Labels[labels.Address] != "" && before.HasOneTask() != after.HasOneTask()
}
