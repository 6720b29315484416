package runtime

import (
	"cmp"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
)

var (
	deviceAccess = regexp.MustCompile(`^[rwm]{0,3}$`)
	deviceRule   = regexp.MustCompile(`^([abc]) ([0-9]{1,9}|\*):([0-9]{1,9}|\*) ([rwm]{1,3})$`)
)

// ParseDeviceRule parses a rule of --device-cgroup-rule, such as "c 189:* rw".
func ParseDeviceRule(text string) (specs.LinuxDeviceCgroup, error) {
	parts := deviceRule.FindStringSubmatch(text)
	if parts == nil {
		return specs.LinuxDeviceCgroup{}, Invalid("invalid device cgroup rule format: '%s': write the type, the "+
			"numbers and the access, such as 'c 189:* rw'", text)
	}
	number := func(text string) *int64 {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return &n
		}
		return nil // any
	}
	return specs.LinuxDeviceCgroup{
		Allow: true, Type: parts[1], Major: number(parts[2]), Minor: number(parts[3]), Access: parts[4],
	}, nil
}

// checkDevices checks how devices are asked for. They need not be there before the container starts.
func (c *Container) checkDevices() error {
	for _, d := range c.NodeDevices {
		if !path.IsAbs(d.PathOnHost) || d.PathInContainer != "" && !path.IsAbs(d.PathInContainer) ||
			!deviceAccess.MatchString(d.CgroupPermissions) {
			return Invalid("--device %s:%s:%s: write absolute paths, and of r, w and m what the container may do",
				d.PathOnHost, d.PathInContainer, d.CgroupPermissions)
		}
	}
	for _, rule := range c.DeviceRules {
		if _, err := ParseDeviceRule(rule); err != nil {
			return err
		}
	}
	for _, r := range c.DeviceRequests {
		if err := checkDeviceRequest(r); err != nil {
			return err
		}
	}
	return nil
}

// findNodeDevices returns an error unless the node has each path.
func (c *Container) findNodeDevices() error {
	for _, d := range c.NodeDevices {
		if info, err := os.Stat(d.PathOnHost); err != nil || info.Mode()&(os.ModeDevice|os.ModeDir) == 0 {
			return Invalid("--device %s: this node has no such device: plug it in or load its driver; --volume mounts "+
				"other files", d.PathOnHost)
		}
	}
	return nil
}

// cdiDriver is the driver of requests whose ids are whole names of the Container Device Interface.
const cdiDriver = "cdi"

// gpuCapabilities are what a request for GPUs may ask for. A vendor's description gives the libraries for all of them.
var gpuCapabilities = []string{"gpu", "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display"}

func checkDeviceRequest(r container.DeviceRequest) error {
	forGPUs := func(all []string) bool {
		return !slices.ContainsFunc(all, func(name string) bool { return !slices.Contains(gpuCapabilities, name) })
	}
	switch {
	case len(r.Options) > 0:
		return Invalid("options of --gpus are not supported, because a device is as its vendor describes it: leave "+
			"%s out", strings.Join(slices.Sorted(maps.Keys(r.Options)), ", "))
	case r.Driver == cdiDriver && len(r.DeviceIDs) == 0:
		return Invalid("a request to the driver cdi names its devices, such as vendor.com/gpu=0, in DeviceIDs")
	case r.Driver == cdiDriver:
	case r.Count < -1 || r.Count != 0 && len(r.DeviceIDs) > 0:
		return Invalid("--gpus is all, a number, or device= with ids")
	case !slices.ContainsFunc(r.Capabilities, forGPUs):
		return Invalid("--gpus has the capabilities %s, not %v: give other devices by their CDI names with --device",
			strings.Join(gpuCapabilities, ", "), r.Capabilities)
	}
	return nil
}

// RequestedDevices returns the names of the devices that requests ask for. described are the names of the node's
// devices in the Container Device Interface, sorted.
func RequestedDevices(requests []container.DeviceRequest, described []string) (names []string, err error) {
	for _, r := range requests {
		asked := r.DeviceIDs
		if r.Driver != cdiDriver {
			if asked, err = requestedGPUs(r, described); err != nil {
				return nil, err
			}
		}
		for _, name := range asked {
			if !slices.Contains(described, name) {
				return nil, Invalid("device %s is not described on this node, which has %s: put its vendor's CDI file "+
					"into /etc/cdi", name, cmp.Or(strings.Join(described, ", "), "none"))
			}
		}
		names = append(names, asked...)
	}
	return names, nil
}

// allGPUs is the id under which vendors describe all their GPUs together.
const allGPUs = "all"

func requestedGPUs(r container.DeviceRequest, described []string) (names []string, err error) {
	kind, has, err := gpusOf(r.Driver, described)
	if err != nil {
		return nil, err
	}
	ids, single := r.DeviceIDs, singleGPUs(has)
	switch {
	case r.Count < 0 && slices.Contains(has, allGPUs):
		ids = []string{allGPUs}
	case r.Count < 0:
		ids = single
	case r.Count > len(single):
		return nil, Invalid("--gpus %d: this node has %d of the kind %s: ask for fewer, or for all", r.Count,
			len(single), kind)
	case r.Count > 0:
		ids = single[:r.Count]
	}
	for _, id := range ids {
		names = append(names, kind+"="+id)
	}
	return names, nil
}

// gpusOf returns the kind of the node's GPUs, such as nvidia.com/gpu, and their ids. driver chooses among vendors.
func gpusOf(driver string, described []string) (kind string, ids []string, err error) {
	byKind := map[string][]string{}
	for _, name := range described {
		kind, id, _ := strings.Cut(name, "=")
		vendor, isGPU := strings.CutSuffix(kind, "/gpu")
		if isGPU && (driver == "" || vendor == driver || vendor == driver+".com") {
			byKind[kind] = append(byKind[kind], id)
		}
	}
	switch kinds := slices.Sorted(maps.Keys(byKind)); len(kinds) {
	case 0:
		return "", nil, Invalid("could not select device driver %q: --gpus needs the vendor's CDI file on this node, "+
			"such as nvidia-ctk cdi generate --output /etc/cdi/nvidia.yaml writes", driver)
	case 1:
		return kinds[0], byKind[kinds[0]], nil
	default:
		return "", nil, Invalid("this node has GPUs of the kinds %s: choose with --device, such as %s=%s",
			strings.Join(kinds, " and "), kinds[0], byKind[kinds[0]][0])
	}
}

// singleGPUs returns one id for each GPU. A vendor that numbers its GPUs describes them by their UUIDs too.
func singleGPUs(ids []string) []string {
	numbered := slices.DeleteFunc(slices.Clone(ids),
		func(id string) bool { return strings.Trim(id, "0123456789") != "" })
	if len(numbered) == 0 {
		return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == allGPUs })
	}
	slices.SortStableFunc(numbered, func(a, b string) int { return len(a) - len(b) }) // 2 before 10
	return numbered
}
