package labels

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"tags.cncf.io/container-device-interface/pkg/parser"
)

// Devices adds GPUs and other devices to each task, and limits the tasks to nodes that offer the devices. A change
// replaces the tasks.
// Values: a comma-separated list of [devices](compose.md#devices), such as `/dev/dri`,
// `gpus=all` or `nvidia.com/gpu=0`
// Default: no devices
const Devices = "shoal.devices"

// DefaultDriver selects the driver of networks that are created on a manager without a driver, as Docker Compose does.
// Values: `bridge`, `overlay`
// Default: new swarms set `bridge`. A swarm without the label uses `overlay`
const DefaultDriver = "shoal.network.default-driver"

var containerTopic = topic{"Devices and default network driver", "[Containers](../guides/containers.md)", []Label{
	// Devices requires an admin, because it gives tasks access to the node's hardware.
	{Name: Devices, On: Service, Since: 2, ManagersOnly: true, newValue: deviceRequirement,
		parse: func(p *Settings, value string) (err error) { p.Devices, err = parseDevices(value); return err }},
	{Name: DefaultDriver, On: Swarm, Since: anyVersion, spell: keyword, parse: oneOf("bridge", "overlay")},
}}

// The kinds of Device besides those of the Container Device Interface (CDI), which contain a slash.
const (
	// DevicePath is HOST[:CONTAINER][:PERMISSIONS].
	DevicePath = "path"
	// DeviceGPUs is [DRIVER:]gpus=COUNT, and DeviceGPU is [DRIVER:]gpu=ID.
	DeviceGPUs = "gpus"
	DeviceGPU  = "gpu"
	// DeviceRuntime is runtime=nvidia.
	DeviceRuntime = "runtime"
)

// NVIDIA is the name of NVIDIA's runtime and of its GPU driver.
const NVIDIA = "nvidia"

// Device is one entry of Devices.
type Device struct {
	// Kind is a CDI vendor and class, such as nvidia.com/gpu, or a constant such as DevicePath.
	Kind string
	// Name is the text after the equals sign, "" if Resource is set.
	Name string
	// Resource is the kind of the generic resource that has the names.
	Resource string
	// Driver selects the vendor for DeviceGPUs and DeviceGPU. It may be empty.
	Driver string
	// Mapping is set for DevicePath.
	Mapping container.DeviceMapping
}

func parseDevices(text string) (devices []Device, err error) {
	seen := map[string]bool{}
	for part := range strings.SplitSeq(text, ",") {
		d, err := ParseDevice(strings.TrimSpace(part))
		if err != nil {
			return nil, err
		}
		key := cmp.Or(d.Mapping.PathInContainer, d.String())
		if seen[key] {
			return nil, fmt.Errorf("%s is listed twice", key)
		}
		devices, seen[key] = append(devices, d), true
	}
	return devices, nil
}

var (
	gpuEntry = regexp.MustCompile(`^(?:([\w.-]+):)?(gpus=(?:all|[1-9]\d{0,3})|gpu=\w[\w.:-]*)$`)
	// In pathEntry, a colon separates only before a slash or permissions. Names in /dev/serial/by-path contain colons.
	pathEntry = regexp.MustCompile(`^(/[^,]*?)(?::(/[^,]+?))?(?::([A-Za-z]*))?$`)
)

// ParseDevice parses one entry of Devices.
func ParseDevice(text string) (Device, error) {
	if m := pathEntry.FindStringSubmatch(text); m != nil {
		return pathDevice(path.Clean(m[1]), path.Clean(cmp.Or(m[2], m[1])), cmp.Or(m[3], "rwm"))
	}
	if m := gpuEntry.FindStringSubmatch(text); m != nil {
		kind, name, _ := strings.Cut(m[2], "=")
		return Device{Kind: kind, Name: name, Driver: m[1]}, nil
	}
	kind, name, _ := strings.Cut(text, "=")
	d := Device{Kind: kind, Name: name}
	if resource, is := strings.CutPrefix(name, "{"); is && len(resource) > 1 && strings.HasSuffix(resource, "}") {
		d = Device{Kind: kind, Resource: strings.TrimSuffix(resource, "}")}
		name = "0"
	}
	if (kind != DeviceRuntime || name != NVIDIA) && !parser.IsQualifiedName(kind+"="+name) {
		return d, fmt.Errorf("invalid device name %q: use a path such as /dev/dri, gpus=all, gpus=COUNT, gpu=ID, "+
			"runtime=nvidia, or the form vendor.com/class=name", text)
	}
	return d, nil
}

func pathDevice(source, target, permissions string) (Device, error) {
	if !IsDevicePath(source) {
		return Device{}, fmt.Errorf("invalid device path %q: use a path below /dev, except for %s", source,
			strings.Join(unlistedDevices, ", "))
	}
	if len(permissions) > 3 || strings.Trim(permissions, "rwm") != "" {
		return Device{}, fmt.Errorf("invalid permissions %q for %s: use HOST:CONTAINER:PERMISSIONS with absolute "+
			"paths and a combination of r, w and m", permissions, source)
	}
	return Device{Kind: DevicePath, Mapping: container.DeviceMapping{
		PathOnHost: source, PathInContainer: target, CgroupPermissions: permissions}}, nil
}

// unlistedDevices are the entries of /dev that belong to processes, or that repeat all devices by number.
var unlistedDevices = []string{"block", "char", "fd", "hugepages", "mqueue", "pts", "shm", "stderr", "stdin", "stdout"}

// IsDevicePath reports whether nodes offer a device with this clean path to services.
func IsDevicePath(name string) bool {
	rest, found := strings.CutPrefix(name, "/dev/")
	first, _, _ := strings.Cut(rest, "/")
	return found && !slices.Contains(unlistedDevices, first) && utf8.ValidString(name) &&
		!strings.ContainsFunc(name, unicode.IsControl)
}

// String returns the device as Devices has it.
func (d Device) String() string {
	switch m := d.Mapping; {
	case d.Kind == DevicePath && m.PathInContainer == m.PathOnHost:
		return strings.TrimSuffix(m.PathOnHost+":"+m.CgroupPermissions, ":rwm")
	case d.Kind == DevicePath:
		return strings.TrimSuffix(m.PathOnHost+":"+m.PathInContainer+":"+m.CgroupPermissions, ":rwm")
	case d.Resource != "":
		return d.Kind + "={" + d.Resource + "}"
	}
	return strings.TrimPrefix(d.Driver+":"+d.Kind+"="+d.Name, ":")
}

// IsCDI reports whether the entry is a CDI name.
func (d Device) IsCDI() bool { return strings.Contains(d.Kind, "/") }

// Request returns the equivalent of --gpus for DeviceGPUs and DeviceGPU.
func (d Device) Request() container.DeviceRequest {
	r := container.DeviceRequest{Driver: d.Driver, Count: -1, Capabilities: [][]string{{"gpu"}}}
	if d.Kind == DeviceGPU {
		r.Count, r.DeviceIDs = 0, []string{d.Name}
	} else if count, err := strconv.Atoi(d.Name); err == nil {
		r.Count = count
	}
	return r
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

// DeviceVersion is the first protocol version in which Devices accepts more than CDI names.
const DeviceVersion = 5

func deviceRequirement(value string) *Requirement {
	devices, _ := parseDevices(value) // an invalid list has no entries
	for _, d := range devices {
		if !d.IsCDI() {
			return &Requirement{Feature: "a device path or GPU request in label " + Devices, Since: DeviceVersion}
		}
	}
	return nil
}
