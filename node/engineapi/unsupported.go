package engineapi

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// unsupported is something that a client asks for and that a container outside services cannot have. why names the
// flag of docker run and the way out.
type unsupported struct {
	asked bool
	why   string
}

// checkSupported returns an error for the first unsupported option of a request. docs/reference/docker-commands.md lists all of them.
func checkSupported(c *container.Config, h *container.HostConfig) error {
	for _, no := range slices.Concat(unsupportedInNetwork(c, h), unsupportedPrivileges(c, h),
		unsupportedLimits(&h.Resources)) {
		if no.asked {
			return api.Errorf(api.Invalid, "%s", no.why)
		}
	}
	return nil
}

// unsupportedPrivileges lists what would give a container another environment than runc can make.
func unsupportedPrivileges(c *container.Config, h *container.HostConfig) []unsupported {
	return []unsupported{
		{!h.UsernsMode.Valid(), "invalid USER mode: containers have the users of their node: --userns is host"},
		{h.UTSMode.IsHost() && c.Hostname != "",
			"conflicting options: hostname and the UTS mode: with --uts host leave --hostname out"},
		{!h.CgroupnsMode.Valid(), "invalid CGROUP mode: --cgroupns is private or host"},
		{h.Cgroup != "", "a container cannot use the control group of another one: give both one --cgroup-parent"},
		{h.Umask != nil, "the umask of a container cannot be chosen: let its program set it"},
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
		{r.CPURealtimePeriod|r.CPURealtimeRuntime != 0,
			"--cpu-rt-period and --cpu-rt-runtime are not supported, because cgroup v2 has no such settings: " +
				"--cpu-shares prefers a container"},
		{r.MemorySwappiness != nil && *r.MemorySwappiness != -1, // -1 is "not set"
			"--memory-swappiness is not supported, because cgroup v2 has no such setting: set vm.swappiness on the " +
				"node"},
		{r.OomKillDisable != nil && *r.OomKillDisable,
			"--oom-kill-disable is not supported, because cgroup v2 has no such setting: --oom-score-adj protects a " +
				"container"},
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
		if at := strings.IndexAny(option, "=:"); at >= 0 {
			option = option[:at] + "=" + option[at+1:]
		}
		name, value, _ := strings.Cut(option, "=")
		switch option {
		case "no-new-privileges", "no-new-privileges=true":
			p.NoNewPrivileges = true
		case "no-new-privileges=false":
			p.NoNewPrivileges = false
		case "seccomp=unconfined":
			p.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}
		case "apparmor=unconfined":
			p.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}
		case "seccomp=builtin":
			p.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeDefault}
		case "label=disable": // as it is anyway
		default:
			if name != "seccomp" || value == "" {
				return nil, api.Errorf(api.Invalid, "--security-opt %s is not supported with that value: there are "+
					"no-new-privileges, seccomp, systempaths=unconfined, apparmor=unconfined and label=disable", name)
			}
			p.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeCustom, Profile: []byte(value)}
		}
	}
	return p, nil
}

// makePrivileged gives a container all capabilities, and lifts the confinement that it has not asked for by name.
// Whoever plans its network sees by the capabilities that it can change its own routes.
func makePrivileged(spec *swarm.ContainerSpec) {
	spec.CapabilityAdd = append([]string{validate.AllCapabilities}, spec.CapabilityAdd...)
	p := cmp.Or(spec.Privileges, &swarm.Privileges{})
	p.Seccomp = cmp.Or(p.Seccomp, &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined})
	p.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}
	spec.Privileges = p
}
