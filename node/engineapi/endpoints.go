package engineapi

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/node/containers"
	"shoal/node/plan"
	"shoal/node/runtime"
)

// endpointsOf returns the networks of a container by name, with its addresses and names there.
func (a *API) endpointsOf(c runtime.Status) map[string]*network.EndpointSettings {
	if r, own := a.catalog.Record(c.ID); own {
		return ownEndpoints(r)
	}
	if t := a.catalog.Task(c); t != nil {
		return taskEndpoints(t, c)
	}
	return map[string]*network.EndpointSettings{}
}

func taskEndpoints(t *api.Task, c runtime.Status) map[string]*network.EndpointSettings {
	out := map[string]*network.EndpointSettings{}
	for _, at := range t.NetworksAttachments {
		e := &network.EndpointSettings{NetworkID: at.Network.ID}
		for _, asked := range t.Spec.Networks {
			if asked.Target == at.Network.ID || asked.Target == at.Network.Spec.Name {
				e.Aliases = asked.Aliases
			}
		}
		if container.NetworkMode(at.Network.Spec.Name).IsUserDefined() && !at.Network.Spec.Ingress {
			e.DNSNames = names(c.Name, e.Aliases, c.ID, "")
		}
		if c.State == runtime.Running {
			addressesOf(e, at.Addresses)
			e.EndpointID = t.ID
			if at.Network.Spec.Name == network.NetworkBridge {
				e.Gateway = plan.Self{GatewaySubnet: netip.PrefixFrom(e.IPAddress, e.IPPrefixLen)}.Gateway().Addr()
			}
		}
		out[at.Network.Spec.Name] = e
	}
	return out
}

func ownEndpoints(r containers.Record) map[string]*network.EndpointSettings {
	out := map[string]*network.EndpointSettings{}
	for i, n := range r.Request.Networks {
		if strings.HasPrefix(n.Target, containers.SharePrefix) {
			continue
		}
		e := &network.EndpointSettings{NetworkID: n.Target, Aliases: n.Aliases, IPAMConfig: chosenOn(n),
			GwPriority: n.GwPriority}
		if container.NetworkMode(r.NetworkNames[i]).IsUserDefined() { // containers have no DNS names on the others
			e.DNSNames, e.Links = names(r.Name, n.Aliases, r.ID, r.Request.Spec.Hostname), n.Links
		}
		for _, at := range r.Attachments {
			if at.Network.ID == n.Target && r.Wanted {
				addressesOf(e, at.Addresses)
				e.EndpointID = r.TaskID
				if at.Network.DriverState.Name == api.DriverIPvlan {
					e.MacAddress = nil // it has the parent's
				}
				if n.Bridge && !at.Network.Spec.Internal {
					e.Gateway = plan.GatewayOf(&at.Network, e.IPAddress)
					e.IPv6Gateway = plan.GatewayOf(&at.Network, e.GlobalIPv6Address)
				}
			}
		}
		if mac, err := net.ParseMAC(n.MAC); err == nil {
			e.MacAddress = network.HardwareAddr(mac)
		}
		out[r.NetworkNames[i]] = e
	}
	return out
}

// chosenOn returns the addresses that the client has chosen on a network, nil for none.
func chosenOn(n containers.Network) (chosen *network.EndpointIPAMConfig) {
	for _, a := range n.Addrs {
		if chosen = cmp.Or(chosen, &network.EndpointIPAMConfig{}); a.Is4() {
			chosen.IPv4Address = a
		} else {
			chosen.IPv6Address = a
		}
	}
	return chosen
}

func addressesOf(e *network.EndpointSettings, addrs []netip.Prefix) {
	for i, p := range addrs {
		if mac, err := net.ParseMAC(plan.MAC(p.Addr())); i == 0 && err == nil {
			e.MacAddress = network.HardwareAddr(mac)
		}
		if p.Addr().Is4() {
			e.IPAddress, e.IPPrefixLen = p.Addr(), p.Bits()
		} else {
			e.GlobalIPv6Address, e.GlobalIPv6PrefixLen = p.Addr(), p.Bits()
		}
	}
}

// shortID is how many digits of a container's id Docker shows, and resolves as a name.
const shortID = 12

// names returns a container's DNS names on a network, without duplicates.
func names(name string, aliases []string, id, hostname string) (out []string) {
	for _, n := range slices.Concat([]string{name}, aliases, []string{id[:min(shortID, len(id))], hostname}) {
		if n != "" && !slices.Contains(out, n) {
			out = append(out, n)
		}
	}
	return out
}
