package api

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindVolumeStandby is the kind of VolumeStandby.
const KindVolumeStandby Kind = "volumestandby"

// StandbyRoundVersion is the protocol version since which rounds are numbered, and generations share their files.
const StandbyRoundVersion = 7

// VolumeStandby tells a node to keep a crash-consistent copy of local volumes, and to update it in rounds.
//
// From, To and Volumes never change. A different source, target or group of volumes requires a new VolumeStandby, so a
// new volume cannot overwrite the copy of an older volume with the same name.
type VolumeStandby struct {
	ID string
	swarm.Meta
	// Volumes contains the sorted names. Volumes that share a task are copied in one pause.
	Volumes []string
	// From and To are node IDs. They are equal if no other node can keep the copy, which then only serves backups.
	From, To string
	// Origins identifies, for each of Volumes, the volume that continues the copy's data. It follows moves. It is empty
	// once the data has no successor, and only an operator can then delete the copy.
	Origins []StandbyOrigin `json:",omitempty"`
	// Started is when the rounds began, resumed or got their current interval.
	Started time.Time `json:",omitzero"`
	// Obstacle is the reason why the tasks could not fail over to the target.
	Obstacle string `json:",omitempty"`
	// UnfitSince is when the target became worse than another node.
	UnfitSince time.Time `json:",omitzero"`
	// Images are fetched by the target, so that a failover does not wait for a registry.
	Images []MoveImage `json:",omitempty"`
	// Interval is the time between the starts of two rounds. PauseLimit limits the pause of the containers in a round.
	Interval, PauseLimit time.Duration
	// Rate limits the transfer of a round to another node, in bytes per second. Zero is no limit.
	Rate int64 `json:",omitempty"`
	// AcceptShrink lets rounds continue after the volumes were emptied or have lost most of their data.
	AcceptShrink bool `json:",omitempty"`
	// Round is the highest StandbyReport.Round that the managers have seen. It tells the source whether it is outdated.
	Round uint64 `json:",omitempty"`
	// NextRound is the number with which the volumes continued after this copy had stopped, or zero. If Round is not
	// below it, the volumes continued from older data. The copy then never resumes, and only an operator can delete it.
	NextRound uint64 `json:",omitempty"`
	// Requested counts the operators' requests for an immediate round.
	Requested uint64 `json:",omitempty"`
	// Stopped is the reason why no more rounds run. The target keeps the copy.
	Stopped string `json:",omitempty"`
	// Discard tells the target to delete the copy. The absence of a VolumeStandby does not, because the managers may
	// have been restored from an older snapshot.
	Discard bool `json:",omitempty"`
}

// StandbyOrigin distinguishes a volume from others with the same name.
type StandbyOrigin struct {
	NodeID string
	// Created is the result of Node.VolumeOrigin. It is zero until the node has reported the volume.
	Created int64
	// Moved is set after a move, which starts the numbers of the rounds again.
	Moved bool `json:",omitempty"`
}

// RoundOf returns Round if the copy was made from the given volume, and otherwise 0. created is as in StandbyOrigin.
func (s *VolumeStandby) RoundOf(volume, nodeID string, created int64) uint64 {
	i, origin := slices.Index(s.Volumes, volume), StandbyOrigin{NodeID: nodeID, Created: created}
	if s.Discard || s.From != nodeID || i < 0 || i >= len(s.Origins) || s.Origins[i] != origin {
		return 0
	}
	return s.Round
}

// MaxStandbys is the number of volumes of which one node keeps standby copies. It bounds the node's report.
const MaxStandbys = 200

// StandbyReport is the state of a standby copy on its target. A node reports every copy that is assigned to it or that
// is on its disk.
type StandbyReport struct {
	// ID, Volumes and From are those of the VolumeStandby.
	ID      string
	Volumes []string
	From    string
	// Time is zero until the first round is on the disk. The copy contains every write that was completed before Time.
	Time time.Time `json:",omitzero"`
	// Paused is the length of the pause in that round, and Size is the disk space of one generation in bytes.
	Paused time.Duration `json:",omitempty"`
	Size   int64         `json:",omitempty"`
	// Round and FirstRound are the numbers of the newest and the first round that stored data in the copy, or zero
	// before StandbyRoundVersion. The source records each number with its volumes, so volumes with a number below Round
	// are older than the copy. Numbers are only comparable for the same volume on the same node.
	Round      uint64 `json:",omitempty"`
	FirstRound uint64 `json:",omitempty"`
	// FetchingImages is set while the target fetches VolumeStandby.Images. ImageError is set if the last fetch failed.
	FetchingImages bool   `json:",omitempty"`
	ImageError     string `json:",omitempty"`
	// Requested is the value of VolumeStandby.Requested at the start of the last round that has ended.
	Requested uint64 `json:",omitempty"`
	// Failure and Error are set if that round failed.
	Failure StandbyFailure `json:",omitempty"`
	Error   string         `json:",omitempty"`
}

// StandbyFailure is the class of the error that ended a round.
type StandbyFailure string

// The classes of errors.
const (
	// StandbyPauseExceeded means that the source could not read the last changes within the pause limit.
	StandbyPauseExceeded StandbyFailure = "pause"
	// StandbyNoSpace means that the round would have filled a disk of the target.
	StandbyNoSpace StandbyFailure = "space"
	// StandbyNoSourceSpace means the same for the source, so another target would not help.
	StandbyNoSourceSpace StandbyFailure = "source-space"
	// StandbySourceReplaced means that a source volume was emptied or re-created after the last round, or that the
	// volumes have lost most of their data. The copy keeps the earlier data.
	StandbySourceReplaced StandbyFailure = "replaced"
	// StandbySourceOlder means that a source volume is older than the copy, as after the restore of a disk image.
	StandbySourceOlder StandbyFailure = "older"
	// StandbyDamaged means that the copy is unusable. Its Time is zero, but its files may be the only remaining data.
	StandbyDamaged StandbyFailure = "damaged"
	// StandbyFailed is any other error.
	StandbyFailed StandbyFailure = "failed"
)

// StandbyReport returns what the node, which may be nil, has reported about a standby copy, or the zero value.
func (n *Node) StandbyReport(id string) StandbyReport {
	if n != nil {
		for _, r := range n.Standbys {
			if r.ID == id {
				return r
			}
		}
	}
	return StandbyReport{}
}

// ObjectID returns the ID.
func (s *VolumeStandby) ObjectID() string { return s.ID }

// ObjectKind returns KindVolumeStandby.
func (s *VolumeStandby) ObjectKind() Kind { return KindVolumeStandby }

// ObjectName returns "", because a standby copy has no name.
func (s *VolumeStandby) ObjectName() string { return "" }

// ObjectMeta points at the version and times.
func (s *VolumeStandby) ObjectMeta() *swarm.Meta { return &s.Meta }

// ObjectSpec returns nil, because users do not write a VolumeStandby.
func (s *VolumeStandby) ObjectSpec() (any, *swarm.Version) { return nil, nil }
