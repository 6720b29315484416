package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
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

// DeviceVersion is the ProtocolVersion since which labels.Devices accepts more than CDI names. An older node would
// ignore the whole label, and run the task without its devices.
const DeviceVersion = labels.DeviceVersion

// NeedsDeviceVersion reports whether any of the devices requires DeviceVersion.
func NeedsDeviceVersion(devices []labels.Device) bool {
	return slices.ContainsFunc(devices, func(d labels.Device) bool { return !d.IsCDI() })
}

// MissingDevices names the devices of a task that the node does not offer. env is the environment in the task's spec.
func (n *Node) MissingDevices(devices []labels.Device, env []string) (missing []string) {
	if len(devices) == 0 {
		return nil
	}
	var described []string
	for _, p := range n.Description.Engine.Plugins {
		if p.Type == pluginDevice {
			described = append(described, p.Name)
		}
	}
	needsRuntime, hasGPU := false, false
	for _, d := range devices {
		if d.Kind == labels.DeviceRuntime {
			needsRuntime = true
		} else if match := n.findDevice(d, described); match == "" {
			missing = append(missing, cmp.Or(d.Mapping.PathOnHost, d.String()))
		} else if IsNVIDIAGPU(match) {
			hasGPU = true // an explicit request overrides the variable
		}
	}
	if !needsRuntime || hasGPU {
		return missing
	}
	value, found := LookupEnv(env, VisibleGPUsVariable)
	if !found || strings.Contains(value, "{{") { // only the node can read the image or expand a template
		value = allGPUs
	}
	if _, _, err := VisibleGPUs(value, described); err != nil {
		missing = append(missing, fmt.Sprintf("NVIDIA GPUs (%.100s)", value))
	}
	return missing
}

// findDevice returns a path or a CDI name of the node that satisfies the entry, or "".
func (n *Node) findDevice(d labels.Device, described []string) string {
	offered, prefix := described, d.Kind+"="
	switch {
	case d.Kind == labels.DevicePath:
		offered, prefix = n.DevicePaths, d.Mapping.PathOnHost+"/"
	case !d.IsCDI():
		names, err := RequestedDevices([]container.DeviceRequest{d.Request()}, described)
		if err != nil {
			return ""
		}
		return cmp.Or(names...)
	case d.Resource == "":
		prefix = ""
	}
	exact := cmp.Or(d.Mapping.PathOnHost, d.String())
	for _, name := range offered {
		if name == exact || prefix != "" && strings.HasPrefix(name, prefix) {
			return name
		}
	}
	return ""
}
