package api

// DiskVersion is the ProtocolVersion since which nodes keep a disk counter.
const DiskVersion = 7

// DiskCounterMax bounds the counters that nodes report, so that raising a counter cannot overflow.
const DiskCounterMax = 1 << 53

// Machine describes a machine that wants to run a node.
type Machine struct {
	// Host is the address that the node advertises. Nodes before protocol version 6 do not send it.
	Host string `json:",omitempty"`
	// Disk is nil before DiskVersion.
	Disk *Disk `json:",omitempty"`
}

// Disk is what a machine's disk knows of the node's past.
type Disk struct {
	// Counter rises only on a DiskOrder, and is durable before the node reports it. A lower value than the managers
	// have seen therefore proves an older disk. It is 0 if the age is unknown.
	Counter uint64 `json:",omitempty"`
	// Claimed is set if an operator has chosen this machine, so that it replaces any other machine.
	Claimed bool `json:",omitempty"`
	// Leader is the leader of the node's last session, and Revision is the last revision that it has sent.
	Leader   Leader `json:",omitzero"`
	Revision uint64 `json:",omitempty"`
}

// OlderThan reports whether the node has used another disk since this disk was copied. d may be nil.
func (d *Disk) OlderThan(recorded uint64) bool {
	return d != nil && d.Counter != 0 && d.Counter < recorded
}

// Leader identifies the machine of a leader.
type Leader struct {
	NodeID string
	// Host is the address that the leader advertises.
	Host string
	// Recovery rises each time that an operator forces a new cluster on that manager.
	Recovery uint64 `json:",omitempty"`
}

// DiskOrder tells a node to raise its disk counter.
type DiskOrder struct {
	// Above is the value that the new counter must exceed. At the start of a session, it is the highest counter that
	// the managers have seen.
	Above uint64 `json:",omitempty"`
	// Leader is set at the start of a session. Replaces is then the node's previous address, if it has changed.
	Leader   Leader `json:",omitzero"`
	Replaces string `json:",omitempty"`
	// Rival is another machine that wants to run the node. The leader stops it when the new counter arrives.
	Rival *Rival `json:",omitempty"`
}

// Rival is the address and the disk counter of a second machine with a node's identity.
type Rival struct {
	Host    string
	Counter uint64
}
