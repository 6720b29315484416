package runtime

import (
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
)

// Container is the specification of a container.
type Container struct {
	ID    string // 64 hex
	Name  string // web.3.<taskid>
	Image string
	// ImageID is the id of the image that the container is made from, "" for the one that has the name Image.
	ImageID string `json:",omitempty"`
	// RootFS is a directory of the node that is the file system of a container without an image. It outlives the
	// container.
	RootFS string `json:",omitempty"`
	// Access is nil for a container that may do no more than others.
	Access *Access `json:",omitempty"`
	Labels map[string]string
	// Entrypoint replaces the image's (and drops its Cmd) when not empty;
	// Args replaces the image's Cmd when not empty.
	Entrypoint, Args []string
	Env              []string // KEY=value, overrides the image's
	WorkingDir, User string
	Hostname         string
	Groups           []string
	TTY, OpenStdin   bool
	ReadOnly         bool
	Init             bool
	StopSignal       string // "" means the image's, or SIGTERM
	// StopGrace is the time between the stop signal and SIGKILL when the node is halted, 0 for the default.
	StopGrace       time.Duration `json:",omitempty"`
	Mounts          []Mount
	Files           []File
	Limits          Limits
	CapAdd, CapDrop []string
	// NoNewPrivileges keeps programs from getting rights that their user does not have, as set-uid ones do.
	NoNewPrivileges bool
	// SeccompUnconfined lifts the filter of system calls.
	SeccompUnconfined bool
	// AppArmorUnconfined is set for a container without the node's AppArmor profile.
	AppArmorUnconfined bool `json:",omitempty"`
	Sysctls            map[string]string
	// CgroupnsMode says whose cgroup namespace the container has. Empty is Docker's default: its own with cgroup v2,
	// the node's with v1.
	CgroupnsMode container.CgroupnsMode `json:",omitempty"`
	// Devices are names of the Container Device Interface, such as vendor.com/gpu=0.
	Devices     []string
	Ulimits     []Ulimit
	OomScoreAdj int
	// NetNS is the path of the network namespace, "" for the node's own.
	NetNS string
	// LogPath is the file that gets the container's output, one JSON object per line as in Docker's json-file.
	LogPath   string
	LogLimits api.LogLimits
	// ResolvConf, Hosts and HostnameFile are files on the node that are mounted over those of /etc.
	ResolvConf, Hosts, HostnameFile string
}

// File is a file that a container gets from memory. Its content is never on the node's disk, and is gone once the
// container has ended.
type File struct {
	// Target is the absolute path in the container, where the file is read-only.
	Target   string
	UID, GID int
	Mode     uint32 // permission bits
	// Data is not in the records that runtimes keep.
	Data []byte `json:"-"`
}

// Limits bound a container. Zero is unlimited.
type Limits struct {
	NanoCPUs    int64 // 1e-9 CPUs
	MemoryBytes int64
	Pids        int64
	// SwapBytes is the swap space beside MemoryBytes, -1 for no limit. Nil is as much as MemoryBytes.
	SwapBytes *int64 `json:",omitempty"`
}

// Ulimit is one resource limit.
type Ulimit struct {
	Name       string
	Soft, Hard int64
}
