package api

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
)

// KindVolume is the kind of ClusterVolume.
const KindVolume Kind = "volume"

// ClusterVolume is a volume that a storage driver keeps outside the nodes, by the Container Storage Interface (CSI).
// Users write Spec and Removal, the leader everything else. Nodes read from it which calls their drivers must make
// (CallsOn), and report the outcome (VolumeResult).
type ClusterVolume struct {
	ID string
	swarm.Meta
	Spec ClusterVolumeSpec
	// SpecVersion is the version at which Spec last changed.
	SpecVersion swarm.Version `json:"SpecVersion,omitzero"`
	// Info is what the driver has told about the volume. Its VolumeID, the driver's own name for it, is "" until the
	// driver has made it.
	Info volume.Info `json:"Info,omitzero"`
	// Controller is the node whose driver makes, publishes and deletes the volume; "" until one is needed.
	Controller string `json:",omitempty"`
	// Publications are the nodes that have the volume, get it or give it back, sorted by node.
	Publications []VolumePublication `json:",omitempty"`
	// LastCall is the highest VolumePublication.Call so far.
	LastCall uint64 `json:",omitempty"`
	// Removal is set once a user has removed the volume.
	Removal VolumeRemoval `json:"Removal,omitzero"`
	// Error tells why the volume is not made or not deleted yet; "" if nothing is wrong.
	Error string `json:",omitempty"`
	// SecretIDs are the ids of Spec.Secrets, by the names under which the driver gets them.
	SecretIDs map[string]string `json:",omitempty"`
}

// ClusterVolumeSpec is what users specify of a cluster volume.
type ClusterVolumeSpec struct {
	swarm.Annotations
	Driver  string
	Options map[string]string `json:",omitempty"`
	volume.ClusterVolumeSpec
}

// VolumePublication is the way of a volume to one node and back.
type VolumePublication struct {
	NodeID string
	// DriverNodeID is the driver's own name for the node.
	DriverNodeID string `json:",omitempty"`
	State        volume.PublishState
	// Context is what the controller's driver tells that of the node.
	Context map[string]string `json:",omitempty"`
	// Call is the number of the driver call that State waits for. A node that repeats the result of an earlier one says
	// nothing about this.
	Call uint64 `json:",omitempty"`
	// Error tells why the call has not succeeded yet.
	Error string `json:",omitempty"`
}

// VolumeRemoval is the progress of a volume's removal.
type VolumeRemoval struct {
	Requested bool `json:",omitempty"`
	// Force is set if the driver is not to be asked: the swarm forgets the volume once no task uses it.
	Force bool `json:",omitempty"`
	// Deleting is set once nothing uses the volume any more and the driver is to delete it.
	Deleting bool `json:",omitempty"`
}

// VolumeAction names a call to a storage driver.
type VolumeAction string

// The calls. Only VolumeUnstage concerns the node that makes it; the others are for the controller's driver.
const (
	VolumeCreate    VolumeAction = "create"
	VolumeDelete    VolumeAction = "delete"
	VolumePublish   VolumeAction = "publish"
	VolumeUnpublish VolumeAction = "unpublish"
	VolumeUnstage   VolumeAction = "unstage"
)

// VolumeCall is a call that a node's driver must make until it succeeds.
type VolumeCall struct {
	// Volume is the id of the ClusterVolume.
	Volume string
	Action VolumeAction
	// Node is the node that gets the volume or gives it back, "" for VolumeCreate and VolumeDelete.
	Node string `json:",omitempty"`
	// Number is VolumePublication.Call.
	Number uint64 `json:",omitempty"`
}

// VolumeResult is the outcome of a call so far.
type VolumeResult struct {
	VolumeCall
	// Error is "" if the call has succeeded. Otherwise the node tries again.
	Error string `json:",omitempty"`
	// Refused is set if the driver has answered that it made no volume.
	Refused bool `json:",omitempty"`
	// Info is the result of VolumeCreate.
	Info *volume.Info `json:",omitempty"`
	// Context is the result of VolumePublish.
	Context map[string]string `json:",omitempty"`
}

// Created reports whether the driver has made the volume.
func (v *ClusterVolume) Created() bool { return v.Info.VolumeID != "" }

// Publication returns the volume's state on a node, nil if the node has nothing to do with it.
func (v *ClusterVolume) Publication(nodeID string) *VolumePublication {
	for i := range v.Publications {
		if v.Publications[i].NodeID == nodeID {
			return &v.Publications[i]
		}
	}
	return nil
}

// CallsOn returns the calls that the node must make now.
func (v *ClusterVolume) CallsOn(nodeID string) (calls []VolumeCall) {
	if v.Controller == nodeID && !v.Created() {
		return []VolumeCall{{Volume: v.ID, Action: VolumeCreate}}
	}
	if v.Controller == nodeID && v.Removal.Deleting {
		return []VolumeCall{{Volume: v.ID, Action: VolumeDelete}}
	}
	for _, p := range v.Publications {
		call := VolumeCall{Volume: v.ID, Node: p.NodeID, Number: p.Call}
		maker := v.Controller
		switch p.State {
		case volume.StatePending:
			call.Action = VolumePublish
		case volume.StatePendingUnpublish:
			call.Action = VolumeUnpublish
		case volume.StatePendingNodeUnpublish:
			call.Action, maker = VolumeUnstage, p.NodeID
		default:
			continue
		}
		if maker == nodeID {
			calls = append(calls, call)
		}
	}
	return calls
}

// NodesOf returns the nodes that must know the volume, each once.
func (v *ClusterVolume) NodesOf() (nodes []string) {
	if v.Controller != "" {
		nodes = append(nodes, v.Controller)
	}
	for _, p := range v.Publications {
		if p.NodeID != v.Controller {
			nodes = append(nodes, p.NodeID)
		}
	}
	return nodes
}

// Sharing returns how tasks may share the volume.
func (v *ClusterVolume) Sharing() volume.SharingMode { return v.Spec.AccessMode.Sharing }

// IsBlock reports whether tasks get the volume as a block device, not as a file system.
func (v *ClusterVolume) IsBlock() bool { return v.Spec.AccessMode.BlockVolume != nil }

// SingleNode reports whether only one node at a time may have the volume.
func (v *ClusterVolume) SingleNode() bool { return v.Spec.AccessMode.Scope != volume.ScopeMultiNode }

// Copy returns a copy that may be changed. Maps are shared, and must be replaced.
func (v *ClusterVolume) Copy() *ClusterVolume {
	c := *v
	c.Publications = slices.Clone(v.Publications)
	return &c
}

// volumeGroup is the prefix of a mount's source that stands for any volume of a group.
const volumeGroup = "group:"

// IsVolumeGroup reports whether the source of a mount stands for any volume of a group.
func IsVolumeGroup(source string) bool { return strings.HasPrefix(source, volumeGroup) }

// IsFor reports whether a mount of type cluster with the source may have the volume: its name, or group: and its group.
func (v *ClusterVolume) IsFor(source string) bool {
	if group, is := strings.CutPrefix(source, volumeGroup); is {
		return v.Spec.Group == group
	}
	return v.Spec.Name == source || v.ID == source
}

// IsNamedBy reports whether the service mounts the volume by its name. One that mounts any volume of a group does not.
func (v *ClusterVolume) IsNamedBy(s *Service) bool {
	return slices.ContainsFunc(ClusterMounts(s.Spec.TaskTemplate.ContainerSpec),
		func(m mount.Mount) bool { return !IsVolumeGroup(m.Source) && v.IsFor(m.Source) })
}

// ClusterMounts returns the mounts of a container that are for cluster volumes. c may be nil.
func ClusterMounts(c *swarm.ContainerSpec) (mounts []mount.Mount) {
	if c == nil {
		return nil
	}
	for _, m := range c.Mounts {
		if m.Type == mount.TypeCluster {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// The types of the plugins in a node's description that stand for storage drivers: their service for nodes, and that
// for the controller.
const (
	PluginCSINode       = "csinode"
	PluginCSIController = "csicontroller"
)

// CSIInfo returns what a storage driver has told about the node, nil if the node does not have the driver.
func (n *Node) CSIInfo(driver string) *swarm.NodeCSIInfo {
	for i := range n.Description.CSIInfo {
		if n.Description.CSIInfo[i].PluginName == driver {
			return &n.Description.CSIInfo[i]
		}
	}
	return nil
}

// HasController reports whether the node has the driver with its service for the controller.
func (n *Node) HasController(driver string) bool {
	return slices.Contains(n.Description.Engine.Plugins,
		swarm.PluginDescription{Type: PluginCSIController, Name: driver})
}

// Reaches reports whether the volume can be used on the node, as far as the driver's topology tells.
func (v *ClusterVolume) Reaches(at *swarm.Topology) bool {
	if len(v.Info.AccessibleTopology) == 0 {
		return true
	}
	return at != nil && slices.ContainsFunc(v.Info.AccessibleTopology, func(t volume.Topology) bool {
		return within(t.Segments, at.Segments)
	})
}

// within reports whether all has every entry of some.
func within(some, all map[string]string) bool {
	for key, value := range some {
		if all[key] != value {
			return false
		}
	}
	return true
}

// volumesUsedBy returns the ids of the cluster volumes that a task was given.
func volumesUsedBy(user Object) (refs []string) {
	if t, ok := user.(*Task); ok {
		for _, a := range t.Volumes {
			refs = append(refs, a.ID)
		}
	}
	return refs
}

// volumeForNodes leaves out what only users and managers need, so that a node does not get the volume again for it.
func volumeForNodes(o Object) Object {
	out := o.(*ClusterVolume).Copy()
	out.Spec.Labels, out.Spec.Availability, out.Spec.Secrets, out.Error = nil, "", nil, ""
	out.SpecVersion = swarm.Version{}
	out.LastCall, out.Removal = 0, VolumeRemoval{Deleting: out.Removal.Deleting}
	return out
}

// ObjectID returns the id.
func (v *ClusterVolume) ObjectID() string { return v.ID }

// ObjectKind returns KindVolume.
func (v *ClusterVolume) ObjectKind() Kind { return KindVolume }

// ObjectName returns the volume's name.
func (v *ClusterVolume) ObjectName() string { return v.Spec.Name }

// ObjectMeta points at the version and times.
func (v *ClusterVolume) ObjectMeta() *swarm.Meta { return &v.Meta }

// ObjectSpec points at the spec and its version.
func (v *ClusterVolume) ObjectSpec() (any, *swarm.Version) { return &v.Spec, &v.SpecVersion }

// UsesSecret reports whether the volume's driver gets the secret with the name.
func (v *ClusterVolume) UsesSecret(name string) bool {
	return slices.ContainsFunc(v.Spec.Secrets, func(s volume.Secret) bool { return s.Secret == name })
}

// LocalVolumeDriver is the driver of volumes whose user names none.
const LocalVolumeDriver = "local"
