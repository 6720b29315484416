package api

import (
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindVolumeMove is the kind of VolumeMove.
const KindVolumeMove Kind = "volumemove"

// VolumeMovePhase is a step of a VolumeMove.
type VolumeMovePhase string

// The phases of a move. The source has the active copy in every phase but MoveCommitted.
const (
	// MoveCopying means that the target copies the volumes while their tasks run.
	MoveCopying VolumeMovePhase = "copying"
	// MoveStopping means that the tasks stop, and the target then copies the last changes.
	MoveStopping VolumeMovePhase = "stopping"
	// MoveCommitted means that the target has the active copy. The source renames its copy.
	MoveCommitted VolumeMovePhase = "committed"
	// MoveAborted means that the move failed or was canceled. The target deletes its copy.
	MoveAborted VolumeMovePhase = "aborted"
)

// VolumeMove is the move of local volumes from one node to another. One update of Phase commits or aborts the move for
// all of its volumes.
type VolumeMove struct {
	ID string
	swarm.Meta
	// Volumes contains the sorted names. Volumes that share a task move together.
	Volumes []string
	// From and To are node IDs.
	From, To string
	// Images are fetched by the target before the tasks stop.
	Images []MoveImage `json:",omitempty"`
	// Standby is the ID of a VolumeStandby on the target. The move starts from its data.
	Standby string `json:",omitempty"`
	// Failover is set if the target activates the standby copy as it is, without a request to the source. The target
	// only checks the copy in MoveCopying, and renames it in MoveCommitted, which follows directly. From can equal To.
	Failover bool `json:",omitempty"`
	Phase    VolumeMovePhase
	// Error is the reason for MoveAborted.
	Error string `json:",omitempty"`
	// Finished is set once the node without the active copy has cleaned up.
	Finished bool `json:",omitempty"`
}

// MoveImage is an image with the ID of its registry credentials, if it has any.
type MoveImage struct {
	Name         string
	RegistryAuth string `json:",omitempty"`
}

// VolumeMoveResult reports that a node has completed its part of a phase.
type VolumeMoveResult struct {
	MoveID string
	Phase  VolumeMovePhase
	Error  string `json:",omitempty"`
}

// Undecided reports whether the move can still be aborted.
func (m *VolumeMove) Undecided() bool { return m.Phase == MoveCopying || m.Phase == MoveStopping }

// Locks reports whether the node must not mount its copy of the volume.
func (m *VolumeMove) Locks(nodeID, volume string) bool {
	if m.Finished || !slices.Contains(m.Volumes, volume) {
		return false
	}
	return nodeID == m.From && (m.Phase == MoveStopping || m.Phase == MoveCommitted) ||
		nodeID == m.To && (m.Phase == MoveStopping || m.Phase == MoveAborted && !m.Failover)
}

// Aborted returns a copy of the move in the phase MoveAborted.
func (m *VolumeMove) Aborted(reason string) *VolumeMove {
	next := *m
	next.Phase, next.Error = MoveAborted, reason
	return &next
}

// OldCopyMark separates a volume's name from the time of the move in the name of its old copy.
const OldCopyMark = ".moved-"

const oldCopyTime = "20060102-150405"

// oldCopyPrefix shortens a long name, so that the name of the old copy is a valid file name.
func oldCopyPrefix(volume string) string { return volume[:min(len(volume), 220)] + OldCopyMark }

// OldCopyName returns the name under which the source keeps a volume after the move.
func (m *VolumeMove) OldCopyName(volume string) string {
	return oldCopyPrefix(volume) + m.CreatedAt.UTC().Format(oldCopyTime)
}

// NewestOldCopy returns the name of the node's newest old copy of a volume and the time of its move, or zero values.
func (n *Node) NewestOldCopy(volume string) (name string, movedAt time.Time) {
	if n.Volumes == nil {
		return "", time.Time{}
	}
	prefix := oldCopyPrefix(volume)
	first, _ := slices.BinarySearch(n.Volumes.Local, prefix)
	for _, candidate := range n.Volumes.Local[first:] {
		suffix, isOldCopy := strings.CutPrefix(candidate, prefix)
		if !isOldCopy {
			break
		}
		if at, err := time.Parse(oldCopyTime, suffix); err == nil { // the names are sorted by time
			name, movedAt = candidate, at
		}
	}
	return name, movedAt
}

// ObjectID returns the ID.
func (m *VolumeMove) ObjectID() string { return m.ID }

// ObjectKind returns KindVolumeMove.
func (m *VolumeMove) ObjectKind() Kind { return KindVolumeMove }

// ObjectName returns "", because a move has no name.
func (m *VolumeMove) ObjectName() string { return "" }

// ObjectMeta points at the version and times.
func (m *VolumeMove) ObjectMeta() *swarm.Meta { return &m.Meta }

// ObjectSpec returns nil, because users do not change a move.
func (m *VolumeMove) ObjectSpec() (any, *swarm.Version) { return nil, nil }
