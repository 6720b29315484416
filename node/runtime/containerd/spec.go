package containerd

import (
	"cmp"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/contrib/apparmor"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/oci"
	dockercontainer "github.com/moby/moby/api/types/container"
	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/node/runtime"
	"shoal/node/runtime/cgroup"
)

const (
	// defaultPath is the PATH that Docker sets if the image has none.
	defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	// initTarget is the path of the init program inside the container.
	initTarget = "/sbin/docker-init"
)

// spec returns the OCI runtime specification of a container, which has what its image adds.
func (r *Runtime) spec(ctx context.Context, c *runtime.Container, rootfs []mount.Mount) (*oci.Spec, error) {
	args := c.Command()
	if len(args) == 0 {
		return nil, runtime.Invalid("no command specified")
	}
	mounts, err := r.bindMounts(c)
	if err != nil {
		return nil, err
	}
	if c.Init {
		program, err := findInit()
		if err != nil {
			return nil, err
		}
		args = slices.Concat(initCommand(c), args)
		mounts = append(mounts, specs.Mount{
			Destination: initTarget, Type: "bind", Source: program, Options: []string{"rbind", "ro", "rprivate"},
		})
	}
	s, err := oci.GenerateSpec(ctx, nil, &containers.Container{ID: c.ID}, oci.WithDefaultUnixDevices)
	if err != nil {
		return nil, fmt.Errorf("generate the default container specification: %w", err)
	}
	s.Process.Args = args
	s.Process.Env = environment(c)
	s.Process.Cwd = c.WorkingDir
	s.Process.Terminal = c.TTY
	s.Process.OOMScoreAdj = &c.OomScoreAdj
	s.Process.Rlimits = rlimits(c.Ulimits)
	s.Root.Path, s.Root.Readonly = cmp.Or(c.RootFS, s.Root.Path), c.ReadOnly
	s.Annotations = maps.Clone(c.Annotations)
	s.Mounts = append(baseMounts(s.Mounts, c), mounts...)
	s.Linux.CgroupsPath = r.cfg.cgroupOf(c)
	s.Linux.MaskedPaths, s.Linux.ReadonlyPaths = c.SystemPaths()
	setCgroupNamespace(s, c.CgroupnsMode)
	setNetwork(s, c, r.cfg.NetNS)
	setNamespaces(s, c)
	setLimits(s.Linux.Resources, c.Limits, cgroup.Supported().Swap)
	if err := errors.Join(setDiskLimits(s.Linux.Resources, c.Limits), setPropagation(s.Linux, c)); err != nil {
		return nil, err
	}
	if err := setUser(ctx, s, c.User, c.Groups, rootfs); err != nil {
		return nil, err
	}
	if err := r.addAllDevices(ctx, s, c); err != nil {
		return nil, err
	}
	if err := grant(ctx, s, c.Access); err != nil {
		return nil, err
	}
	return s, r.confine(s, c)
}

// AppArmorProfile implements runtime.Runtime. The profile has the rules of Docker's docker-default.
func (r *Runtime) AppArmorProfile() string {
	if !r.appArmor {
		return ""
	}
	return "shoal-default"
}

// confine sets the capabilities and, if the kernel supports them, the seccomp filter, which depends on them, and the
// AppArmor profile.
func (r *Runtime) confine(s *oci.Spec, c *runtime.Container) error {
	s.Process.NoNewPrivileges = c.NoNewPrivileges
	caps, err := capabilities(s.Process.Capabilities.Bounding, c.CapAdd, c.CapDrop)
	if err != nil {
		return err
	}
	s.Process.Capabilities = capabilitySets(caps)
	switch {
	case c.SeccompProfile != "" && !r.seccomp:
		return runtime.Invalid("the kernel of this node does not support seccomp: remove the seccomp profile")
	case c.SeccompProfile != "":
		if s.Linux.Seccomp, err = c.Seccomp(caps); err != nil {
			return err
		}
	case r.seccomp && !c.SeccompUnconfined:
		if s.Linux.Seccomp, err = seccomp.GetDefaultProfile(s); err != nil {
			return fmt.Errorf("build the default seccomp profile: %w", err)
		}
	}
	if name := r.AppArmorProfile(); name != "" && !c.AppArmorUnconfined {
		s.Process.ApparmorProfile = name
	}
	return r.loadAppArmorProfile(s.Process)
}

// loadAppArmorProfile loads the default profile if the process uses it and the kernel lacks it. Tools such as
// aa-remove-unknown unload the profile, and runc then fails to start containers, exec processes and health checks.
func (r *Runtime) loadAppArmorProfile(p *specs.Process) error {
	if p.ApparmorProfile == "" || p.ApparmorProfile != r.AppArmorProfile() {
		return nil
	}
	if err := apparmor.LoadDefaultProfile(p.ApparmorProfile); err != nil {
		return fmt.Errorf("load the AppArmor profile of containers: %w", err)
	}
	return nil
}

func kernelHasSeccomp() bool {
	raw, err := os.ReadFile("/proc/self/status")
	return err == nil && strings.Contains(string(raw), "\nSeccomp:")
}

// environment returns what Docker gives to every program, overridden by the container's own.
func environment(c *runtime.Container) []string {
	base := []string{defaultPath, "HOSTNAME=" + c.Hostname}
	if c.TTY {
		base = append(base, "TERM=xterm")
	}
	return mergeEnv(base, c.Env)
}

// mergeEnv applies the entries of over to base. An existing name keeps its position. An entry without "=" removes the
// name.
func mergeEnv(base, over []string) []string {
	merged := append([]string(nil), base...)
	for _, entry := range over {
		name, _, set := strings.Cut(entry, "=")
		at := -1
		for i, have := range merged {
			if haveName, _, _ := strings.Cut(have, "="); haveName == name {
				at = i
				break
			}
		}
		switch {
		case at >= 0 && set:
			merged[at] = entry
		case at >= 0:
			merged = append(merged[:at], merged[at+1:]...)
		case set:
			merged = append(merged, entry)
		}
	}
	return merged
}

// setNetwork selects the container's network namespace: its own, or that of the node. It sets Docker's default
// sysctls only in the container's own.
func setNetwork(s *oci.Spec, c *runtime.Container, own string) {
	kept := s.Linux.Namespaces[:0]
	for _, ns := range s.Linux.Namespaces {
		if ns.Type != specs.NetworkNamespace {
			kept = append(kept, ns)
		}
	}
	s.Linux.Namespaces = kept
	s.Linux.Sysctl = map[string]string{}
	if c.NetNS != "" {
		s.Linux.Namespaces = append(kept, specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: c.NetNS})
		// As in Docker, every user of a container may open every port, and ping.
		s.Linux.Sysctl["net.ipv4.ip_unprivileged_port_start"] = "0"
		s.Linux.Sysctl["net.ipv4.ping_group_range"] = "0 2147483647"
	} else if own != "" {
		s.Linux.Namespaces = append(kept, specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: own})
	}
	for key, value := range c.Sysctls {
		s.Linux.Sysctl[key] = value
	}
}

// setCgroupNamespace gives the container a cgroup namespace of its own, or that of the node. With cgroup v2 it needs
// its own to find its limits at /sys/fs/cgroup.
func setCgroupNamespace(s *oci.Spec, mode dockercontainer.CgroupnsMode) {
	s.Linux.Namespaces = slices.DeleteFunc(s.Linux.Namespaces,
		func(ns specs.LinuxNamespace) bool { return ns.Type == specs.CgroupNamespace })
	if mode.IsPrivate() || mode.IsEmpty() && cgroup.Supported().Version == "2" {
		s.Linux.Namespaces = append(s.Linux.Namespaces, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
}

// rlimits returns the limits of the specification. The container inherits all others from containerd, because a
// process cannot raise a limit above that of its parent.
func rlimits(ulimits []runtime.Ulimit) []specs.POSIXRlimit {
	limits := make([]specs.POSIXRlimit, 0, len(ulimits))
	for _, u := range ulimits {
		limits = append(limits, specs.POSIXRlimit{
			Type: "RLIMIT_" + strings.ToUpper(u.Name), Soft: uint64(u.Soft), Hard: uint64(u.Hard),
		})
	}
	return limits
}

// cgroupOf returns the path of a container's cgroup below the cgroup hierarchies. A parent such as a-b.slice is where
// systemd has that slice, so that the limits of the slice hold for the container.
func (c *Config) cgroupOf(spec *runtime.Container) string {
	if spec.CgroupParent == "" {
		return c.cgroupPath(spec.ID)
	}
	above := "/"
	if name, slice := strings.CutSuffix(spec.CgroupParent, ".slice"); slice && !strings.Contains(name, "/") {
		for i, letter := range name {
			if letter == '-' && i > 0 {
				above = path.Join(above, name[:i]+".slice")
			}
		}
	}
	return path.Join(above, spec.CgroupParent, spec.ID)
}

// initCommand returns what comes before the command of a container with an init process. In a PID namespace of others
// that is not process 1, and must ask for the orphans that it is to reap.
func initCommand(c *runtime.Container) []string {
	if c.PIDMode != "" {
		return []string{initTarget, "-s", "--"}
	}
	return []string{initTarget, "--"}
}

// initPrograms are the names under which machines have tini, which reaps child processes and forwards signals.
var initPrograms = []string{"docker-init", "tini-static", "tini"}

// findInit returns the path of an init program that runs in every image: one that needs no libraries.
func findInit() (string, error) {
	for _, name := range initPrograms {
		if program, err := exec.LookPath(name); err == nil && isStatic(program) {
			return program, nil
		}
	}
	return "", runtime.Invalid("exec: \"docker-init\": executable file not found in $PATH: --init requires a static " +
		"tini on the node: install it (Debian package tini)")
}

// isStatic reports whether a file is a program that is started without a dynamic linker.
func isStatic(path string) bool {
	program, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer program.Close()
	return !slices.ContainsFunc(program.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP })
}
