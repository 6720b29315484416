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
		return specs.LinuxDeviceCgroup{}, Invalid("invalid device cgroup rule format: '%s': use TYPE MAJOR:MINOR "+
			"ACCESS, such as 'c 189:* rw'", text)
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
			return Invalid("invalid --device %s:%s:%s: use absolute paths, and a combination of r, w and m as "+
				"permissions", d.PathOnHost, d.PathInContainer, d.CgroupPermissions)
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
			return Invalid("--device %s: no such device on this node: connect it or load its driver, or use --volume "+
				"for a file that is not a device", d.PathOnHost)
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
		return Invalid("driver options in --gpus are not supported, because the GPU vendor's Container Device "+
			"Interface (CDI) file configures the device: remove %s",
			strings.Join(slices.Sorted(maps.Keys(r.Options)), ", "))
	case r.Driver == cdiDriver && len(r.DeviceIDs) == 0:
		return Invalid("a cdi device request requires DeviceIDs, such as vendor.com/gpu=0")
	case r.Driver == cdiDriver:
	case r.Count < -1 || r.Count != 0 && len(r.DeviceIDs) > 0:
		return Invalid("invalid --gpus value: use all, a number, or device= with device IDs")
	case !slices.ContainsFunc(r.Capabilities, forGPUs):
		return Invalid("--gpus supports the capabilities %s, not %v: add other devices with --device and their CDI "+
			"names", strings.Join(gpuCapabilities, ", "), r.Capabilities)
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
				return nil, Invalid("CDI device %s was not found on this node (available: %s): put the vendor's CDI "+
					"file into /etc/cdi", name, cmp.Or(strings.Join(described, ", "), "none"))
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
		return nil, Invalid("--gpus %d: this node has only %d GPUs of the kind %s: request fewer GPUs, or use "+
			"--gpus all", r.Count, len(single), kind)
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
		return "", nil, Invalid("could not select device driver %q: --gpus requires the vendor's CDI file on this "+
			"node: for NVIDIA, run nvidia-ctk cdi generate --output /etc/cdi/nvidia.yaml", driver)
	case 1:
		return kinds[0], byKind[kinds[0]], nil
	default:
		return "", nil, Invalid("this node has several kinds of GPUs (%s): select one with --device, such as %s=%s",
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
