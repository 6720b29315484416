package labels

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"tags.cncf.io/container-device-interface/pkg/parser"
)

// Devices adds Container Device Interface (CDI) devices to each task. With `nvidia.com/gpu={gpu}`, a task receives the
// devices that were reserved for it as the generic resource `gpu`.
// Values: a comma-separated list of CDI names such as `nvidia.com/gpu=0`
// Default: no devices
const Devices = "shoal.devices"

// DefaultDriver selects the driver of networks that are created on a manager without a driver, as Docker Compose does.
// Values: `bridge`, `overlay`
// Default: new swarms set `bridge`. A swarm without the label uses `overlay`
const DefaultDriver = "shoal.network.default-driver"

var containerTopic = topic{"Devices and default network driver", "[Containers](../guides/containers.md)", []Label{
	// Devices requires an admin, because it gives tasks access to the node's hardware.
	{Name: Devices, On: Service, Since: 2, ManagersOnly: true,
		parse: func(p *Settings, value string) (err error) { p.Devices, err = parseDevices(value); return err }},
	{Name: DefaultDriver, On: Swarm, Since: anyVersion, spell: keyword, parse: oneOf("bridge", "overlay")},
}}

// Device is one entry of Devices.
type Device struct {
	// Kind is the vendor and the class, such as nvidia.com/gpu.
	Kind string
	// Name is the device's name, "" if Resource is set.
	Name string
	// Resource is the kind of the generic resource that has the names.
	Resource string
}

func parseDevices(text string) (devices []Device, err error) {
	for part := range strings.SplitSeq(text, ",") {
		kind, name, _ := strings.Cut(strings.TrimSpace(part), "=")
		d := Device{Kind: kind, Name: name}
		if resource, is := strings.CutPrefix(name, "{"); is && len(resource) > 1 && strings.HasSuffix(resource, "}") {
			d = Device{Kind: kind, Resource: strings.TrimSuffix(resource, "}")}
			name = "0"
		}
		if !parser.IsQualifiedName(kind + "=" + name) {
			return nil, fmt.Errorf("invalid device name %q: use the form vendor.com/class=name", part)
		}
		if slices.Contains(devices, d) {
			return nil, fmt.Errorf("%s is listed twice", part)
		}
		devices = append(devices, d)
	}
	return devices, nil
}

// String returns the device as Devices has it.
func (d Device) String() string {
	if d.Resource != "" {
		return d.Kind + "={" + d.Resource + "}"
	}
	return d.Kind + "=" + d.Name
}

// Names returns the full names of the devices that the entry stands for in a task with these generic resources. Nodes
// that only have a number of the resource have no names to give.
func (d Device) Names(given []swarm.GenericResource) ([]string, error) {
	if d.Resource == "" {
		return []string{d.String()}, nil
	}
	var names []string
	for _, r := range given {
		if r.NamedResourceSpec != nil && r.NamedResourceSpec.Kind == d.Resource {
			names = append(names, d.Kind+"="+r.NamedResourceSpec.Value)
		}
	}
	if names == nil {
		return nil, fmt.Errorf("device %s: the node has no named resources of kind %s: list the names in the node's "+
			"node-generic-resources setting", d, d.Resource)
	}
	return names, nil
}
