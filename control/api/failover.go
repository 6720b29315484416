package api

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api/labels"
)

// MessageLeft is the status message of a node that has left the cluster permanently.
const MessageLeft = "node left the swarm"

// MessageHalted is the status message of a node that has stopped its containers and its daemon.
const MessageHalted = "node was halted"

const (
	// localVolumeDelay is long enough for a paused or live-migrated virtual machine. A replacement task on another
	// node would start with an empty volume.
	localVolumeDelay = time.Minute
	// swarmDelay is the time after which Docker Swarm gives up a node: three heartbeats of five seconds.
	swarmDelay = 15 * time.Second
)

// sharedFilesystems lists the network and cluster file systems, by their names for mount(8) and in /proc/mounts.
var sharedFilesystems = []string{
	"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "lustre", "beegfs", "gpfs", "gfs2", "ocfs2",
	"fuse.ceph", "fuse.ceph-fuse", "fuse.glusterfs", "fuse.juicefs", "fuse.rclone", "fuse.s3fs", "fuse.sshfs",
}

// IsSharedFilesystem reports whether a type of file system stores its data where other nodes can reach it.
func IsSharedFilesystem(kind string) bool { return slices.Contains(sharedFilesystems, kind) }

// FailoverDelay returns how long a task of the service waits for its node after the node was declared down. Unless
// labels.FailoverDelay is set, the delay depends on where the task stores data, and is 0 for a stateless task.
func (s *Service) FailoverDelay(t *Task) time.Duration {
	if delay, err := labels.ParseFailoverDelay(s.Spec.Labels[labels.FailoverDelay]); err == nil {
		return delay
	}
	switch {
	case t.Spec.ContainerSpec == nil:
		return 0
	case slices.ContainsFunc(t.Spec.ContainerSpec.Mounts, isWritableLocalVolume):
		return localVolumeDelay
	case WritesMounts(&t.Spec), !t.Observed.ImageHasNoVolume:
		return swarmDelay
	}
	return 0
}

func isWritableLocalVolume(m mount.Mount) bool {
	if m.Type != mount.TypeVolume || m.ReadOnly {
		return false
	}
	if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
		return true
	}
	driver := m.VolumeOptions.DriverConfig
	return (driver.Name == "" || driver.Name == "local") && !IsSharedFilesystem(driver.Options["type"])
}
