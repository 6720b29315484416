package containers

import (
	"cmp"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// networksOf returns the networks of the request, each with what the client chooses there. The network that the network
// mode names comes first. Some clients leave the mode out and name their networks only as endpoints.
func networksOf(req container.CreateRequest) (out []Network, err error) {
	mode, ends := string(req.HostConfig.NetworkMode), map[string]*network.EndpointSettings{}
	if req.NetworkingConfig != nil {
		maps.Copy(ends, req.NetworkingConfig.EndpointsConfig)
	}
	if e, is := ends[network.NetworkDefault]; is {
		delete(ends, network.NetworkDefault)
		ends[network.NetworkBridge] = e
	}
	names := slices.Sorted(maps.Keys(ends))
	for _, name := range names { // the mode has the network's id if that is what the client once gave
		if e := ends[name]; len(mode) >= shortID && e != nil && strings.HasPrefix(e.NetworkID, mode) {
			mode = name
		}
	}
	switch {
	case req.NetworkDisabled:
		mode, names = network.NetworkNone, nil
	case mode != "" && mode != network.NetworkDefault:
	case len(names) == 0 || slices.Contains(names, network.NetworkBridge):
		mode, req.HostConfig.NetworkMode = network.NetworkBridge, network.NetworkBridge
	default:
		mode = names[0]
	}
	var configs []swarm.NetworkAttachmentConfig
	for _, name := range append([]string{mode}, slices.DeleteFunc(names, func(n string) bool { return n == mode })...) {
		at, err := NewNetwork(name, ends[name])
		if err != nil {
			return nil, err
		}
		out, configs = append(out, at), append(configs, at.NetworkAttachmentConfig)
	}
	out[0].Links = slices.Concat(out[0].Links, req.HostConfig.Links)
	_, err = api.InterfaceNames(configs)
	return out, err
}

// NewNetwork validates and converts a client's settings for one network. e may be nil.
func NewNetwork(name string, e *network.EndpointSettings) (at Network, err error) {
	at.Target = name
	if e == nil {
		return at, nil
	}
	ip := cmp.Or(e.IPAMConfig, &network.EndpointIPAMConfig{})
	switch mac := e.MacAddress; {
	case len(ip.LinkLocalIPs) > 0:
		return at, api.Errorf(api.Invalid, "--link-local-ip is not supported: give network %s a subnet that contains "+
			"the address, and use --ip", name)
	case ip.IPv4Address.Is6() && !ip.IPv4Address.Is4In6() || ip.IPv6Address.Is4():
		return at, api.Errorf(api.Invalid, "wrong IP family for an address on network %s: use --ip for IPv4 and "+
			"--ip6 for IPv6", name)
	case len(mac) > 0 && (len(mac) != 6 || mac[0]&1 != 0 || slices.Max(mac) == 0):
		return at, api.Errorf(api.Invalid, "invalid MAC address %s: use a non-zero unicast address (six bytes, with "+
			"an even first byte)", mac)
	case len(mac) > 0 && !followsFromAddress(e):
		at.MAC = mac.String()
	}
	at.Aliases, at.DriverOpts, at.Links, at.GwPriority = e.Aliases, e.DriverOpts, e.Links, e.GwPriority
	at.Addrs = slices.DeleteFunc([]netip.Addr{ip.IPv4Address.Unmap(), ip.IPv6Address},
		func(a netip.Addr) bool { return !a.IsValid() })
	return at, checkEndpointOptions(e.DriverOpts)
}

// unsupportedInNetwork lists what contradicts a container's network mode, and health checks that cannot run.
func unsupportedInNetwork(c *container.Config, h *container.HostConfig) []unsupported {
	shares, check := h.NetworkMode.IsContainer(), cmp.Or(c.Healthcheck, &container.HealthConfig{})
	short := func(d time.Duration) bool { return d != 0 && d < container.MinimumDuration }
	return []unsupported{
		{shares && (len(h.PortBindings) > 0 || h.PublishAllPorts),
			"conflicting options: port publishing and the container type network mode: publish the ports on the " +
				"other container"},
		{shares && len(h.DNS) > 0, "conflicting options: dns and the network mode: set --dns on the other container"},
		{slices.ContainsFunc([]time.Duration{check.Interval, check.Timeout, check.StartPeriod, check.StartInterval},
			short),
			"health check durations cannot be less than 1ms"},
		{check.Retries < 0, "health check retries cannot be negative"},
	}
}

// networkWarnings returns a warning if the client publishes ports of a container that has no address of its own.
func networkWarnings(h *container.HostConfig) []string {
	if len(h.PortBindings) == 0 && !h.PublishAllPorts || !h.NetworkMode.IsHost() && !h.NetworkMode.IsNone() {
		return nil
	}
	return []string{"Published ports are discarded when using " + string(h.NetworkMode) + " network mode"}
}

// checkEndpointOptions rejects sysctls of an interface that the kernel does not have.
func checkEndpointOptions(options map[string]string) error {
	sysctls, err := api.EndpointSysctls(options, "lo")
	for _, key := range slices.Sorted(maps.Keys(sysctls)) {
		if _, err := os.Stat("/proc/sys/" + strings.ReplaceAll(key, ".", "/")); err != nil {
			return api.Errorf(api.Invalid, "driver option %s: this kernel has no sysctl %s", api.EndpointSysctlsOption,
				strings.Replace(key, ".lo.", ".IFNAME.", 1))
		}
	}
	return err
}

// endpointWarnings names the driver options that have no effect. Docker stores and ignores them too.
func endpointWarnings(networks []Network) (warnings []string) {
	for _, n := range networks {
		for _, name := range slices.Sorted(maps.Keys(n.DriverOpts)) {
			if name != api.InterfaceNameOption && name != api.EndpointSysctlsOption {
				warnings = append(warnings, "driver option "+name+" on network "+n.Target+" has no effect")
			}
		}
	}
	return warnings
}

// shortID is the length of an abbreviated ID.
const shortID = 12
