package api

import (
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// LabelFailoverDelay on a service sets how long its tasks wait for a node that is down before they are replaced on
// another node. See Service.FailoverDelay for the default.
const LabelFailoverDelay = "shoal.failover.delay"

// MessageLeft is the status message of a node that has left the cluster permanently.
const MessageLeft = "node left the swarm"

const (
	// localVolumeDelay is long enough for a paused or live-migrated virtual machine. A replacement task on another
	// node would start with an empty volume.
	localVolumeDelay = time.Minute
	// swarmDelay is the time after which Docker Swarm gives up a node: three heartbeats of five seconds.
	swarmDelay = 15 * time.Second
	// maxFailoverDelay is below the 24 hours after which the tasks of a node that is down are marked as orphaned.
	maxFailoverDelay = 12 * time.Hour
)

// remoteFilesystems lists values of the local volume driver's option "type" whose data is not stored on the node.
var remoteFilesystems = []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"}

// FailoverDelay returns how long a task of the service waits for its node after the node was declared down. Unless
// LabelFailoverDelay is set, the delay depends on where the task stores data, and is 0 for a stateless task.
func (s *Service) FailoverDelay(t *Task) time.Duration {
	if delay, err := parseFailoverDelay(s.Spec.Labels[LabelFailoverDelay]); err == nil {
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

// FailoverRules rejects the label on a service whose tasks never move to another node.
func FailoverRules(r *Refusals, spec *swarm.ServiceSpec) {
	value, set := spec.Labels[LabelFailoverDelay]
	if set && (spec.Mode.Global != nil || spec.Mode.GlobalJob != nil) {
		r.Add("label "+LabelFailoverDelay+" without effect", value, Errorf(Invalid, "label %s: the tasks of a global "+
			"service or job never move to another node: remove the label", LabelFailoverDelay))
	}
}

func parseFailoverDelay(value string) (time.Duration, error) {
	return parseDuration(strings.TrimSpace(value), 0, maxFailoverDelay)
}
