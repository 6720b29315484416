package runtime

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// WithImage returns the specification with everything that the image decides if the container does not: what to run,
// its environment, directory, user and stop signal, and more labels. It follows Docker's rules: a container with an
// entry point of its own does not use the image's command, and an entry of Env without "=" removes that of the image.
func (c Container) WithImage(image Image) Container {
	if len(c.Entrypoint) == 0 {
		c.Entrypoint = image.Entrypoint
		if len(c.Args) == 0 {
			c.Args = image.Cmd
		}
	}
	named := map[string]bool{}
	for _, entry := range c.Env {
		named[variable(entry)] = true
	}
	inherited := slices.DeleteFunc(slices.Clone(image.Env), func(entry string) bool { return named[variable(entry)] })
	c.Env = append(inherited, c.Env...)
	labels := maps.Clone(image.Labels)
	if labels == nil {
		labels = map[string]string{}
	}
	maps.Copy(labels, c.Labels)
	c.Labels = labels
	c.WorkingDir = cmp.Or(c.WorkingDir, image.WorkingDir, "/")
	c.User = cmp.Or(c.User, image.User)
	c.StopSignal = cmp.Or(c.StopSignal, image.StopSignal, "SIGTERM")
	return c
}

// Command returns the container's whole command. With the specification of WithImage, that is what runs.
func (c Container) Command() []string { return slices.Concat(c.Entrypoint, c.Args) }

// variable returns the name of an environment variable.
func variable(entry string) string {
	name, _, _ := strings.Cut(entry, "=")
	return name
}

// The labels of a service's containers, as in Docker Swarm.
const (
	LabelTask        = "com.docker.swarm.task.id"
	LabelServiceID   = "com.docker.swarm.service.id"
	LabelServiceName = "com.docker.swarm.service.name"
)

// MaskedPaths are the paths at which a container finds nothing of its node, ReadonlyPaths those at which it can change
// nothing.
var (
	MaskedPaths = []string{
		"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats", "/sys/devices/virtual/powercap",
		"/sys/devices/virtual/thermal", "/sys/firmware",
	}
	ReadonlyPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
)

// SystemPaths returns the container's masked and read-only paths. A privileged one has none by default.
func (c *Container) SystemPaths() (masked, readonly []string) {
	masked, readonly = c.MaskedPaths, c.ReadonlyPaths
	if masked == nil && !c.Privileged {
		masked = MaskedPaths
	}
	if readonly == nil && !c.Privileged {
		readonly = ReadonlyPaths
	}
	return masked, readonly
}

// Privilege returns a flag of docker run by which the container has more of its node than a service's task can ask for,
// "" if there is none.
func (c *Container) Privilege() string {
	masked, readonly := c.SystemPaths()
	switch {
	case c.Privileged:
		return "--privileged"
	case len(c.NodeDevices) > 0:
		return "--device"
	case len(c.DeviceRules) > 0:
		return "--device-cgroup-rule"
	case c.PIDMode != "":
		return "--pid"
	case c.IPCMode.IsHost() || c.IPCMode.IsContainer():
		return "--ipc"
	case c.UTSMode.IsHost():
		return "--uts"
	case !hasAll(masked, MaskedPaths) || !hasAll(readonly, ReadonlyPaths):
		return "--security-opt systempaths"
	}
	return ""
}

func hasAll(list, wanted []string) bool {
	return !slices.ContainsFunc(wanted, func(entry string) bool { return !slices.Contains(list, entry) })
}
