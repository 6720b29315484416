package api

import "time"

// This file contains the responses of the routes below /shoal/volumes.

// VolumeCopy is one node's copy of a local volume.
type VolumeCopy struct {
	Name     string
	NodeID   string
	Hostname string
	// Size is the disk space in bytes, or -1 if it is unknown.
	Size int64
	// Services are the services that mount the copy or are bound to it.
	Services []string
	// Status is "bound", "unbound", "released", "missing", "moving" or "standby".
	Status string
	// Message explains a problem or a move.
	Message string `json:",omitempty"`
	// NeededByService is set if a drain should move the copy.
	NeededByService bool
	// UnboundByRollback lists the services that lose their binding to the copy if the pending upgrade is rolled back.
	UnboundByRollback []string `json:",omitempty"`
	// Standby describes a copy with the status "standby".
	Standby *StandbyStatus `json:",omitempty"`
}

// StandbyStatus is a standby copy as users see it.
type StandbyStatus struct {
	ID      string
	Volumes []string
	// From and To are hostnames.
	From, To string
	// Time is zero until the first round is complete. The copy contains every write that was completed before Time.
	Time time.Time `json:",omitzero"`
	// Age is measured by the manager, because the client's clock may be wrong. Paused is the last round's pause.
	Age, Paused, Interval time.Duration
	// Syncing is set while a requested round has not ended.
	Syncing bool
	// SourceDown is set if the source node is down or was removed.
	SourceDown bool
	// Stopped is the reason why no more rounds run, and Error is the reason why the last round failed.
	Stopped, Error string `json:",omitempty"`
	// Replaced is set if the volumes were emptied or replaced. The copy keeps the earlier data, and a new copy follows.
	Replaced bool `json:",omitempty"`
	// FetchingImages is set while the copy's node fetches the tasks' images. ImageError is set if that has failed.
	FetchingImages bool   `json:",omitempty"`
	ImageError     string `json:",omitempty"`
}

// VolumeMoveStatus is a move as users see it.
type VolumeMoveStatus struct {
	// ID is empty after a dry run, and for a move that copies nothing.
	ID      string
	Volumes []string
	// From and To are hostnames.
	From, To string
	Phase    VolumeMovePhase
	Error    string `json:",omitempty"`
	Finished bool
	// OldCopies are the names under which the source keeps the volumes after a successful move.
	OldCopies []string
	// Starting lists the slots, such as "db.1", whose tasks do not run on the target yet after a successful move.
	Starting []string
	// SharesNodeWith lists the other members of the same replicated database on the target, such as "db.2".
	SharesNodeWith []string `json:",omitempty"`
	// SourceDown is set while the source cannot rename its copies.
	SourceDown bool
	// Warning says why the tasks cannot start on the target after a move that copies nothing.
	Warning  string `json:",omitempty"`
	Progress VolumeMoveProgress
	// Standby is the copy that a failover activates.
	Standby *StandbyStatus `json:",omitempty"`
}

// VolumeMoveProgress is the target's progress in the current pass over the volumes.
type VolumeMoveProgress struct {
	// Pass counts from 1. It is 0 while the target fetches images and checks its disk space.
	Pass int
	// Checked is the number of bytes that are up to date, and Transferred is the part that this pass had to send.
	Total, Checked, Transferred int64
}

// VolumeImport is the result of an import.
type VolumeImport struct {
	Hostname string
	// Replaced is the node whose lost copy the import replaces.
	Replaced string `json:",omitempty"`
	// BoundTo lists the other nodes whose copies tasks continue to use.
	BoundTo []string `json:",omitempty"`
	// Warning describes what the archive did not determine, such as the owner of the root directory.
	Warning string `json:",omitempty"`
}
