package api

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// pluginDevice is the type of the entries that name a node's devices, among the plugins in its description.
const pluginDevice = "CDI"

// WithDevices adds the devices of a node to its description.
func WithDevices(d swarm.NodeDescription, names []string) swarm.NodeDescription {
	d.Engine.Plugins = slices.Clone(d.Engine.Plugins)
	for _, name := range names {
		d.Engine.Plugins = append(d.Engine.Plugins, swarm.PluginDescription{Type: pluginDevice, Name: name})
	}
	return d
}

// HasDevice reports whether the node has described the device, or any of the kind if the task's resources name it.
func (n *Node) HasDevice(d labels.Device) bool {
	return slices.ContainsFunc(n.Description.Engine.Plugins, func(p swarm.PluginDescription) bool {
		return p.Type == pluginDevice &&
			(p.Name == d.String() || d.Resource != "" && strings.HasPrefix(p.Name, d.Kind+"="))
	})
}
