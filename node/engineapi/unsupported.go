package engineapi

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
)

// unsupported is something that a client asks for and that a container outside services cannot have. why names the
// flag of docker run and the way out.
type unsupported struct {
	asked bool
	why   string
}

// checkSupported returns an error for the first unsupported option of a request. docs/commands.md lists all of them.
func checkSupported(c *container.Config, h *container.HostConfig) error {
	for _, no := range slices.Concat(unsupportedForService(c, h), unsupportedPrivileges(c, h),
		unsupportedLimits(&h.Resources)) {
		if no.asked {
			return api.Errorf(api.Invalid, "%s", no.why)
		}
	}
	return nil
}

// hides reports whether a container has the list of hidden paths that a client asks for: it sends none, or what inspect
// shows. An empty one would hide nothing.
func hides(asked, hidden []string) bool {
	return asked == nil || len(asked) > 0 && !slices.ContainsFunc(asked,
		func(path string) bool { return !slices.Contains(hidden, path) })
}

// unsupportedPrivileges lists what would give a container more of its node, or another environment than runc's usual
// one.
func unsupportedPrivileges(c *container.Config, h *container.HostConfig) []unsupported {
	return []unsupported{
		{len(h.VolumesFrom) > 0, "--volumes-from is not supported: mount volumes by name"},
		{c.Domainname != "", "--domainname is not supported: give the whole name as --hostname"},
		{h.Privileged, "--privileged is not supported: name the capabilities with --cap-add"},
		{len(h.Devices)+len(h.DeviceRequests)+len(h.DeviceCgroupRules) > 0,
			"--device, --device-cgroup-rule and --gpus are not supported: a service gets devices by its label " +
				api.LabelDevices},
		{h.PidMode != "" || h.UTSMode != "" || h.UsernsMode != "" || !h.IpcMode.IsEmpty() && !h.IpcMode.IsPrivate(),
			"a container has namespaces of its own: leave --pid, --uts, --userns and --ipc out"},
		{!h.CgroupnsMode.Valid(), "invalid CGROUP mode: --cgroupns is private or host"},
		{!hides(h.MaskedPaths, runtime.MaskedPaths) || !hides(h.ReadonlyPaths, runtime.ReadonlyPaths),
			"--security-opt systempaths is not supported: what a container must not see of the node stays hidden"},
		{h.CgroupParent != "" || h.Cgroup != "",
			"--cgroup-parent is not supported: the node has one control group for all containers"},
		{len(h.Annotations) > 0, "--annotation is not supported: runc uses none; --label describes a container"},
		{h.Umask != nil, "the umask of a container cannot be chosen: let its program set it"},
		{len(h.StorageOpt) > 0, "--storage-opt is not supported: a container's file system has the room of its node"},
		{h.Runtime != "" && h.Runtime != "runc",
			"runtime \"" + h.Runtime + "\" is not supported: containers run with runc"},
		{h.NetworkMode.IsHost() && setsNetwork(h.Sysctls),
			"a sysctl that begins with net would be the node's own on the network host: set it there"},
		{!h.Isolation.IsDefault(), "--isolation is for Windows nodes: leave it out"},
	}
}

// unsupportedLimits lists the limits that nodes do not enforce. docker update asks for the same ones.
func unsupportedLimits(r *container.Resources) []unsupported {
	return []unsupported{
		{r.CPUShares|r.CPUPeriod|r.CPUQuota|r.CPURealtimePeriod|r.CPURealtimeRuntime != 0 ||
			r.CpusetCpus+r.CpusetMems != "",
			"of limits on processors only --cpus is supported"},
		{r.MemoryReservation != 0, "--memory-reservation is not supported: --memory limits a container's memory"},
		{r.MemorySwappiness != nil && *r.MemorySwappiness != -1, // -1 is "not set"
			"--memory-swappiness is not supported, because cgroup v2 has no such setting: set vm.swappiness on the " +
				"node"},
		{r.OomKillDisable != nil && *r.OomKillDisable,
			"--oom-kill-disable is not supported, because cgroup v2 has no such setting: --oom-score-adj protects a " +
				"container"},
		{r.BlkioWeight != 0 || len(r.BlkioWeightDevice)+len(r.BlkioDeviceReadBps)+len(r.BlkioDeviceReadIOps)+
			len(r.BlkioDeviceWriteBps)+len(r.BlkioDeviceWriteIOps) > 0,
			"limits on disks are not supported: leave --blkio-weight, --device-read-bps and the like out"},
		{r.CPUCount|r.CPUPercent != 0 || r.IOMaximumIOps|r.IOMaximumBandwidth != 0,
			"--cpu-count, --cpu-percent, --io-maxbandwidth and --io-maxiops are for Windows nodes: --cpus limits " +
				"processors"},
	}
}

// privilegesOf reads --security-opt, whose options are NAME=VALUE, or NAME:VALUE as people once wrote them.
func privilegesOf(options []string) (*swarm.Privileges, error) {
	if len(options) == 0 {
		return nil, nil
	}
	p := &swarm.Privileges{}
	for _, option := range options {
		switch strings.Replace(option, ":", "=", 1) {
		case "no-new-privileges", "no-new-privileges=true":
			p.NoNewPrivileges = true
		case "no-new-privileges=false":
			p.NoNewPrivileges = false
		case "seccomp=unconfined":
			p.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}
		case "apparmor=unconfined":
			p.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}
		case "seccomp=builtin", "label=disable": // as it is anyway
		default:
			name, _, _ := strings.Cut(option, "=")
			return nil, api.Errorf(api.Invalid, "--security-opt %s is not supported with that value: there are "+
				"no-new-privileges, seccomp=unconfined, apparmor=unconfined and label=disable", name)
		}
	}
	return p, nil
}
