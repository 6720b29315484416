package engineapi

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/storage"

	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
	"shoal/node/runtime/cgroup"
)

// plainAliases is the first API version that shows the aliases of a container as the client gave them. Older ones have
// the beginning of its id and its host name among them. docker-compose 1 connects a container anew if it finds no id.
var plainAliases = wire.Version{Major: 1, Minor: 45}

// addIDAliases adds the beginning of the container's id and its host name to its aliases on every network.
func addIDAliases(c *container.InspectResponse) {
	for name, e := range c.NetworkSettings.Networks {
		if !container.NetworkMode(name).IsUserDefined() {
			continue
		}
		e.Aliases = slices.Clone(e.Aliases)
		for _, alias := range []string{c.ID[:min(shortID, len(c.ID))], c.Config.Hostname} {
			if !slices.Contains(e.Aliases, alias) {
				e.Aliases = append(e.Aliases, alias)
			}
		}
	}
}

// plainNetworks is the first API version that shows a container's addresses with its networks only. Older ones repeat
// those on the network bridge, and have fields that nothing sets any more.
var plainNetworks = wire.Version{Major: 1, Minor: 52}

// olderContainer is what inspect shows to clients before plainNetworks. All of its fields are there, also without a
// value: these clients read them without asking.
type olderContainer struct {
	container.InspectResponse
	Config          olderConfig
	NetworkSettings olderNetworks
}

type olderConfig struct {
	*container.Config
	OnBuild []string
}

type olderNetworks struct {
	*container.NetworkSettings
	Bridge                                       string
	HairpinMode                                  bool
	LinkLocalIPv6Address                         string
	LinkLocalIPv6PrefixLen                       int
	SecondaryIPAddresses, SecondaryIPv6Addresses []string
	EndpointID                                   string
	Gateway, IPAddress                           netip.Addr
	IPPrefixLen                                  int
	IPv6Gateway, GlobalIPv6Address               netip.Addr
	GlobalIPv6PrefixLen                          int
	MacAddress                                   network.HardwareAddr
}

func olderInspect(c container.InspectResponse) olderContainer {
	c.GraphDriver, c.Storage = &storage.DriverData{Name: c.Driver}, nil
	out := olderContainer{InspectResponse: c, Config: olderConfig{Config: c.Config, OnBuild: c.Config.OnBuild},
		NetworkSettings: olderNetworks{NetworkSettings: c.NetworkSettings}}
	if e := c.NetworkSettings.Networks[network.NetworkBridge]; e != nil {
		n := &out.NetworkSettings
		n.EndpointID, n.Gateway, n.IPAddress, n.IPPrefixLen = e.EndpointID, e.Gateway, e.IPAddress, e.IPPrefixLen
		n.IPv6Gateway, n.GlobalIPv6Address, n.MacAddress = e.IPv6Gateway, e.GlobalIPv6Address, e.MacAddress
		n.GlobalIPv6PrefixLen = e.GlobalIPv6PrefixLen
	}
	return out
}

// withDefaults returns how a container takes part in its host, with the values that hold where nobody chose any.
// Clients act on them: the Python SDK returns no output of a container without a log driver.
func (a *API) withDefaults(h container.HostConfig) *container.HostConfig {
	if s := a.cfg.Settings(); h.LogConfig.Type == "" {
		h.LogConfig.Type = logDriver(s)
		if s.Log != nil && len(h.LogConfig.Config) == 0 {
			h.LogConfig.Config = s.Log.Options
		}
	}
	if h.LogConfig.Config == nil {
		h.LogConfig.Config = map[string]string{}
	}
	if h.PortBindings == nil {
		h.PortBindings = network.PortMap{}
	}
	h.RestartPolicy.Name = cmp.Or(h.RestartPolicy.Name, container.RestartPolicyDisabled)
	h.Runtime = cmp.Or(h.Runtime, "runc")
	h.IpcMode = cmp.Or(h.IpcMode, container.IPCModePrivate)
	h.CgroupnsMode = cmp.Or(h.CgroupnsMode, cgroupNamespace())
	h.ShmSize = cmp.Or(h.ShmSize, runtime.DefaultShmBytes)
	if h.MemorySwap == 0 { // as much swap space as memory; a sum beyond all numbers has become negative, no limit
		h.MemorySwap = max(-1, 2*h.Memory)
	}
	if h.MaskedPaths == nil {
		h.MaskedPaths = runtime.MaskedPaths
	}
	if h.ReadonlyPaths == nil {
		h.ReadonlyPaths = runtime.ReadonlyPaths
	}
	return &h
}

// cgroupNamespace returns whose cgroup namespace containers have. As in Docker, it is their own only in version 2.
func cgroupNamespace() container.CgroupnsMode {
	if cgroup.Supported().Version == "2" {
		return container.CgroupnsModePrivate
	}
	return container.CgroupnsModeHost
}
