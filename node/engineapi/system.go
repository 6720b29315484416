package engineapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"os"
	goruntime "runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"golang.org/x/sys/unix"

	"shoal/control/api/logopts"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
	"shoal/node/runtime/cgroup"
)

func (a *API) serverVersion() string { return cmp.Or(a.cfg.DockerVersion, a.cfg.Version) }

func (a *API) version(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	engine, err := a.cfg.Runtime.Version(r.Context())
	if err != nil {
		return err
	}
	name, number, _ := strings.Cut(engine, " ")
	commit, built := source()
	release, _ := Kernel()
	return wire.WriteJSON(w, http.StatusOK, system.VersionResponse{
		Platform: system.PlatformInfo{Name: "Shoal"}, Version: a.serverVersion(), GitCommit: commit, BuildTime: built,
		APIVersion: wire.Max.String(), MinAPIVersion: wire.Min.String(),
		Os: goruntime.GOOS, Arch: goruntime.GOARCH, GoVersion: goruntime.Version(), KernelVersion: release,
		Components: []system.ComponentVersion{
			{Name: "Engine", Version: a.serverVersion(), Details: map[string]string{
				"ApiVersion": wire.Max.String(), "MinAPIVersion": wire.Min.String(), "Os": goruntime.GOOS,
				"Arch": goruntime.GOARCH, "GoVersion": goruntime.Version(), "KernelVersion": release,
				"GitCommit": commit, "BuildTime": built, "Experimental": "false",
			}},
			{Name: name, Version: number},
		},
	})
}

// source returns from which commit the program was built, and the time of that commit. A build outside a repository
// knows neither, but clients expect a commit.
func source() (commit, at string) {
	commit = "unknown"
	build, _ := debug.ReadBuildInfo()
	if build == nil {
		return commit, ""
	}
	for _, s := range build.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value[:min(len(s.Value), 7)]
		case "vcs.time":
			at = s.Value
		}
	}
	return commit, at
}

// graphDriver is the name under which clients know how images and containers are stored.
const graphDriver = "overlayfs"

// pluginTimeout bounds how long docker info waits for volume plugins.
const pluginTimeout = time.Second

func (a *API) info(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	containers, err := a.Containers(r.Context())
	if err != nil {
		return err
	}
	images, err := a.cfg.Runtime.Images(r.Context())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), pluginTimeout)
	defer cancel()
	own, running, paused := a.cfg.Settings(), 0, 0
	for _, c := range containers {
		switch {
		case c.Paused:
			paused++
		case c.State == runtime.Running:
			running++
		}
	}
	engine, err := a.cfg.Runtime.Version(r.Context())
	if err != nil {
		return err
	}
	_, engineVersion, _ := strings.Cut(engine, " ")
	limits := cgroup.Supported()
	release, machine := Kernel()
	info := system.Info{
		ID: a.machineID(), Name: a.cfg.Hostname, ServerVersion: a.serverVersion(),
		Containers: len(containers), ContainersRunning: running, ContainersPaused: paused,
		ContainersStopped: len(containers) - running - paused,
		Images:            len(byImage(images)), Driver: graphDriver,
		DriverStatus: [][2]string{{"driver-type", "io.containerd.snapshotter.v1"}},
		Plugins: system.PluginsInfo{
			Volume:  a.cfg.Volumes.Drivers(ctx),
			Network: []string{"bridge", "host", "ipvlan", "macvlan", "null", "overlay"},
			Log:     append(logopts.Drivers(), "none"),
		},
		MemoryLimit: limits.Memory, SwapLimit: limits.Swap, PidsLimit: limits.Pids, CPUCfsPeriod: limits.CPU,
		CPUCfsQuota: limits.CPU, CPUShares: limits.CPU, CPUSet: limits.Cpuset, IPv4Forwarding: true,
		LoggingDriver: logDriver(own), CgroupDriver: "cgroupfs", CgroupVersion: limits.Version,
		KernelVersion: release, OperatingSystem: operatingSystem(),
		OSType: goruntime.GOOS, Architecture: machine,
		NCPU: goruntime.NumCPU(), MemTotal: memoryBytes(), DockerRootDir: a.cfg.StateDir,
		IndexServerAddress: "https://index.docker.io/v1/",
		RegistryConfig:     registryConfig(own),
		SystemTime:         time.Now().Format(time.RFC3339Nano), NGoroutines: goruntime.NumGoroutine(),
		Runtimes:        map[string]system.RuntimeWithStatus{"runc": {Runtime: system.Runtime{Path: "runc"}}},
		DefaultRuntime:  cmp.Or(own.DefaultRuntime, "runc"),
		Swarm:           withLabels(a.cfg.Swarm()),
		SecurityOptions: a.securityOptions(),
		Labels:          engineLabels(own.Labels), GenericResources: own.GenericResources, Warnings: own.Warnings,
		CDISpecDirs: []string{},
	}
	if a.cfg.SwarmWarnings != nil {
		info.Swarm.Warnings = append(info.Swarm.Warnings, a.cfg.SwarmWarnings()...)
	}
	if own.NVIDIARuntime || info.DefaultRuntime == "nvidia" { // installers take this entry as proof of a GPU
		info.Runtimes["nvidia"] = info.Runtimes["runc"]
	}
	return wire.WriteJSON(w, http.StatusOK, withOldFields(info, engineVersion))
}

// withLabels returns the node's role in the cluster with an object for the cluster's labels, also if there are none.
func withLabels(s swarm.Info) swarm.Info {
	if s.Cluster != nil && s.Cluster.Spec.Labels == nil {
		cluster := *s.Cluster
		cluster.Spec.Labels = map[string]string{}
		s.Cluster = &cluster
	}
	return s
}

// oldInfo has fields of docker info that newer versions of the API lack. Clients that know them warn if they are unset.
type oldInfo struct {
	system.Info
	BridgeNfIptables  bool
	BridgeNfIP6tables bool `json:"BridgeNfIp6tables"`
	ContainerdCommit  struct{ ID, Expected string }
}

// withOldFields adds the old fields. Containers are filtered on their ports, whether bridges pass frames on to iptables
// or not, so there is nothing to warn of.
func withOldFields(info system.Info, containerd string) oldInfo {
	out := oldInfo{Info: info, BridgeNfIptables: true, BridgeNfIP6tables: true}
	out.ContainerdCommit.ID, out.ContainerdCommit.Expected = containerd, containerd
	return out
}

// securityOptions returns what confines containers, in the words of docker info.
func (a *API) securityOptions() []string {
	options := []string{"name=seccomp,profile=builtin"}
	if cgroupNamespace().IsPrivate() {
		options = append(options, "name=cgroupns")
	}
	if a.cfg.Runtime.AppArmorProfile() != "" {
		options = append([]string{"name=apparmor"}, options...)
	}
	return options
}

// machineID returns the id of this daemon for docker info. It stays the same while hostname and state directory do.
func (a *API) machineID() string {
	sum := sha256.Sum256([]byte(a.cfg.Hostname + "\x00" + a.cfg.StateDir))
	return hex.EncodeToString(sum[:16])
}

// Kernel returns the kernel's release and the machine's architecture as uname(1) prints them.
func Kernel() (release, machine string) {
	var u unix.Utsname
	_ = unix.Uname(&u) // cannot fail: u is memory of this process
	return unix.ByteSliceToString(u.Release[:]), unix.ByteSliceToString(u.Machine[:])
}

func memoryBytes() int64 {
	var s unix.Sysinfo_t
	if unix.Sysinfo(&s) != nil {
		return 0
	}
	return int64(s.Totalram) * int64(s.Unit)
}

// operatingSystem returns PRETTY_NAME of os-release(5).
func operatingSystem() string {
	raw, err := os.ReadFile("/etc/os-release")
	if err != nil {
		return goruntime.GOOS
	}
	for _, line := range strings.Split(string(raw), "\n") {
		if name, ok := strings.CutPrefix(line, "PRETTY_NAME="); ok {
			return strings.Trim(name, `"`)
		}
	}
	return goruntime.GOOS
}

// Resources returns the node's processors (1e-9 CPUs) and memory (bytes), as the scheduler counts them.
func Resources() (nanoCPUs, bytes int64) { return int64(goruntime.NumCPU()) * 1e9, memoryBytes() }
