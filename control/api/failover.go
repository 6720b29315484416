package api

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api/labels"
)

// MessageLeft is the status message of a node that has left the cluster permanently.
const MessageLeft = "node left the swarm"

const (
	// localVolumeDelay is long enough for a paused or live-migrated virtual machine. A replacement task on another
	// node would start with an empty volume.
	localVolumeDelay = time.Minute
	// swarmDelay is the time after which Docker Swarm gives up a node: three heartbeats of five seconds.
	swarmDelay = 15 * time.Second
)

// remoteFilesystems lists values of the local volume driver's option "type" whose data is not stored on the node.
var remoteFilesystems = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"}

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
	return (driver.Name == "" || driver.Name == "local") && !slices.Contains(remoteFilesystems, driver.Options["type"])
}
