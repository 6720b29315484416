package runtime

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// Mount is one mount of a container.
type Mount struct {
	Type   string // bind, tmpfs, or device: the container gets the block device that Source is, and may use it
	Source string
	Target string
	// ReadOnly makes the mount read-only, and with it what is mounted below Source, if kernel and runc can do that.
	ReadOnly bool
	// ReadOnlyNonRecursive leaves what is mounted below Source writable. With ReadOnlyForceRecursive a node that cannot
	// make it read-only refuses the container.
	ReadOnlyNonRecursive, ReadOnlyForceRecursive bool `json:",omitempty"`
	// NonRecursive leaves out what is mounted below Source.
	NonRecursive bool `json:",omitempty"`
	// Size limits a tmpfs, bytes; 0 is no limit. Mode is its permission bits. Options are further ones of mount(8),
	// also for a bind, separated by commas.
	Size        int64
	Mode        uint32
	Options     string `json:",omitempty"`
	Propagation string
	// Volume and VolumeDriver are the names of the volume that Source belongs to and of its driver, for people.
	Volume, VolumeDriver string `json:",omitempty"`
}

// EtcFile is a file of the node that a container has in /etc.
type EtcFile struct{ Source, Target string }

// EtcFiles returns the files of the node that are mounted over those of /etc. One for which the container has a mount
// of its own is left out.
func (c *Container) EtcFiles() (files []EtcFile) {
	for _, f := range []EtcFile{
		{c.ResolvConf, "/etc/resolv.conf"}, {c.Hosts, "/etc/hosts"}, {c.HostnameFile, "/etc/hostname"},
	} {
		if f.Source != "" && c.MountAt(f.Target) == nil {
			files = append(files, f)
		}
	}
	return files
}

// MountAt returns the mount that the specification has at a target, nil without one.
func (c *Container) MountAt(target string) *Mount {
	for i := range c.Mounts {
		if path.Clean(c.Mounts[i].Target) == target {
			return &c.Mounts[i]
		}
	}
	return nil
}

func (m Mount) validate() error {
	if !path.IsAbs(m.Target) {
		return Invalid("invalid mount config for type %q: invalid mount path: '%s' mount path must be absolute",
			m.Type, m.Target)
	}
	if path.Clean(m.Target) == "/" {
		return Invalid("invalid mount config for type %q: invalid specification: destination can't be '/'", m.Type)
	}
	switch m.Type {
	case "tmpfs":
		return nil
	case "bind":
		if _, err := os.Stat(m.Source); err != nil {
			return Invalid(`invalid mount config for type "bind": bind source path does not exist: %s`, m.Source)
		}
		return nil
	case "device":
		info, err := os.Stat(m.Source)
		if err != nil || info.Mode()&(os.ModeDevice|os.ModeCharDevice) != os.ModeDevice {
			return Invalid("block device %s for %s does not exist", m.Source, m.Target)
		}
		return nil
	}
	return Invalid("mount type %q of %s is not bind, tmpfs or device", m.Type, m.Target)
}

// checkEtc refuses a read-only mount over /etc that has no place for the container's names.
func (c *Container) checkEtc() error {
	etc := c.MountAt("/etc")
	if etc == nil || etc.Type != "bind" || !etc.ReadOnly {
		return nil
	}
	for _, f := range c.EtcFiles() {
		file := filepath.Join(etc.Source, path.Base(f.Target))
		if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
			return Invalid("%s is mounted read-only over /etc, so the container's own %s cannot be mounted: create "+
				"an empty file at %s", etc.Source, f.Target, file)
		}
	}
	return nil
}
