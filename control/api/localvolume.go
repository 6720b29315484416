package api

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// LocalVolumeVersion is the ProtocolVersion since which nodes report their volumes, and managers bind tasks to them.
const LocalVolumeVersion = 4

// LastingClaimVersion is the ProtocolVersion since which a service without the policy stay keeps its claims.
const LastingClaimVersion = 5

// VolumeInventory lists the named volumes of a node.
type VolumeInventory struct {
	// Local contains the volumes whose data is stored on the node. Shared contains the others, such as NFS and plugin
	// volumes. Both lists are sorted.
	Local, Shared []string `json:",omitempty"`
	// Truncated is set if the node has more volumes than a report can contain.
	Truncated bool `json:",omitempty"`
	// Created contains the creation time of each volume in Local, in Unix seconds. Older nodes do not report it.
	Created []int64 `json:",omitempty"`
	// Prefilled is the sorted part of Local that may have had data from the start: moved and imported volumes, and
	// volumes with mount options.
	Prefilled []string `json:",omitempty"`
	// FailedOver is the part of Local that failovers have created. Managers that were restored from an older snapshot
	// have no other record of these failovers.
	FailedOver []string `json:",omitempty"`
}

// VolumeOrigin returns the creation time of a local volume in Unix seconds, and whether the volume was created empty.
// It returns zero values if the node, which may be nil, has not reported them.
func (n *Node) VolumeOrigin(name string) (created int64, empty bool) {
	if IsHostPath(name) || !n.HasLocalVolume(name) || len(n.Volumes.Created) != len(n.Volumes.Local) {
		return 0, false
	}
	i, _ := slices.BinarySearch(n.Volumes.Local, name)
	return n.Volumes.Created[i], !containsSorted(n.Volumes.Prefilled, name)
}

// HasLocalVolume reports whether the node, which may be nil, has reported that it stores the volume.
func (n *Node) HasLocalVolume(name string) bool {
	if state, _ := n.Path(name); IsHostPath(name) {
		return state.Exists && !state.Shared
	}
	return n != nil && n.Volumes != nil && containsSorted(n.Volumes.Local, name)
}

// HasSharedVolume reports whether the node, which may be nil, has reported the volume as stored elsewhere.
func (n *Node) HasSharedVolume(name string) bool {
	if state, _ := n.Path(name); IsHostPath(name) {
		return state.Shared
	}
	return n != nil && n.Volumes != nil && containsSorted(n.Volumes.Shared, name)
}

// LacksLocalVolume reports whether the node, which may be nil, is ready and certainly does not store the volume.
func (n *Node) LacksLocalVolume(name string) bool {
	if _, reported := n.Path(name); IsHostPath(name) {
		return reported && n.Status.State == swarm.NodeStateReady && !n.HasLocalVolume(name)
	}
	return n != nil && n.Status.State == swarm.NodeStateReady && n.Volumes != nil && !n.Volumes.Truncated &&
		!n.HasLocalVolume(name)
}

func containsSorted(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}

// IsStoredOnNode reports whether a volume with this driver and these options keeps its data on the node's disks.
func IsStoredOnNode(driver string, options map[string]string) bool {
	return (driver == "" || driver == LocalVolumeDriver) && options["type"] != "tmpfs" &&
		!IsSharedFilesystem(options["type"])
}

// LocalVolumeMounts returns the mounts of named volumes that are stored on the task's node, as far as the spec shows.
// Their sources may be templates.
func LocalVolumeMounts(spec *swarm.TaskSpec) (mounts []mount.Mount) {
	if spec.ContainerSpec == nil {
		return nil
	}
	for _, m := range spec.ContainerSpec.Mounts {
		var driver mount.Driver
		if m.VolumeOptions != nil && m.VolumeOptions.DriverConfig != nil {
			driver = *m.VolumeOptions.DriverConfig
		}
		if m.Type == mount.TypeVolume && m.Source != "" && IsStoredOnNode(driver.Name, driver.Options) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// VolumePolicy returns the service's own value of labels.Volume, or "" without the label.
func (s *Service) VolumePolicy() string { return labels.Value(s.Spec.Labels, labels.Volume) }

// StaysWithVolumes reports whether the service's policy is to stay with its local volumes. c may be nil. A service with
// another policy can still have bindings: see orchestrate.Stays.
func (s *Service) StaysWithVolumes(c *Cluster) bool {
	return c != nil && !s.PerNode() && c.AgreedVersion().Managers >= LocalVolumeVersion &&
		cmp.Or(s.VolumePolicy(), s.defaultVolumePolicy(c)) == labels.VolumeStay
}

func (s *Service) defaultVolumePolicy(c *Cluster) string {
	if labels.InProject(s.Spec.Labels) {
		return labels.VolumeStay
	}
	return labels.Value(c.Spec.Labels, labels.DefaultVolume)
}

// KindVolumeBinding is the kind of VolumeBinding.
const KindVolumeBinding Kind = "volumebinding"

// VolumeBinding describes one copy of a local volume, and the slots that run where it is stored. It is a separate
// object because it must outlive its services and their task history.
type VolumeBinding struct {
	// ID is derived from Volume and NodeID, so a copy has at most one binding.
	ID string
	swarm.Meta
	Volume, NodeID string
	// Hostname names the node in messages after it was removed from the swarm.
	Hostname string        `json:",omitempty"`
	Claims   []VolumeClaim `json:",omitempty"`
	// Confirmed is set once the node has reported the volume. From then on, a missing volume is never created again.
	Confirmed bool `json:",omitempty"`
	// Released is set for a copy that an operator has given up or moved away. Its tasks stop, and it attracts no tasks.
	Released bool `json:",omitempty"`
	// Live tells the node that the backup job uploads the volume itself, because it has no standby copy.
	Live bool `json:",omitempty"`
	// Removed describes the removed services that have claims.
	Removed []RemovedService `json:",omitempty"`
}

// RemovedService records how a removed service mounted its data.
type RemovedService struct {
	Name, Stack string
	Replicas    uint64
	Mounts      []mount.Mount
}

// VolumeClaim identifies a slot. It uses the service's name, because a redeployed stack has new service IDs.
type VolumeClaim struct {
	Service string
	Slot    int
}

// NewVolumeBinding returns a binding without claims for a node's copy of a volume.
func NewVolumeBinding(volume string, n *Node) *VolumeBinding {
	sum := sha256.Sum256([]byte(n.ID + " " + volume))
	return &VolumeBinding{
		ID: hex.EncodeToString(sum[:16]), Volume: volume, NodeID: n.ID, Hostname: n.Description.Hostname,
		Confirmed: n.HasLocalVolume(volume),
	}
}

// ObjectID returns the ID.
func (b *VolumeBinding) ObjectID() string { return b.ID }

// ObjectKind returns KindVolumeBinding.
func (b *VolumeBinding) ObjectKind() Kind { return KindVolumeBinding }

// ObjectName returns the volume's name.
func (b *VolumeBinding) ObjectName() string { return b.Volume }

// ObjectMeta points at the version and times.
func (b *VolumeBinding) ObjectMeta() *swarm.Meta { return &b.Meta }

// ObjectSpec returns nil, because users do not write bindings.
func (b *VolumeBinding) ObjectSpec() (any, *swarm.Version) { return nil, nil }

// bindingForNodes omits the fields that only the managers use.
func bindingForNodes(o Object) Object {
	out := *o.(*VolumeBinding)
	out.Claims, out.Removed = nil, nil
	return &out
}
