package manager

import (
	"fmt"
	"maps"
	"math"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/rpc"
)

// maxFormerHosts limits the addresses in a History.
const maxFormerHosts = 64

// History records the addresses of a manager's machine. It distinguishes the only manager at a new address from a copy
// of that manager: a copy has left the original's address before the revisions that the original has sent since. The
// Raft index and term cannot show this, because they also rise on the copy.
type History struct {
	// Host is the address of the last start.
	Host string `json:",omitempty"`
	// Left contains the last index of the Raft log at the time when the manager left each former address.
	Left map[string]uint64 `json:",omitempty"`
	// Recovery is described at api.Leader.
	Recovery uint64 `json:",omitempty"`
}

// started returns the history after a start at host, with a log that ends at lastIndex.
func (h History) started(host string, lastIndex uint64, alone bool) History {
	if h.Host != "" && h.Host != host {
		if !alone { // other managers supply the missing entries
			lastIndex = math.MaxUint64
		}
		left := map[string]uint64{}
		if len(h.Left) < maxFormerHosts {
			maps.Copy(left, h.Left)
		}
		left[h.Host] = lastIndex
		h.Left = left
	}
	h.Host = host
	return h
}

// outdatedFor reports whether a node has followed another machine with this manager's identity to a state that this
// machine does not have. It is false at that machine's own address, and after a later recovery.
func (h History) outdatedFor(self string, node *api.Disk) bool {
	if node == nil || node.Leader.NodeID != self || node.Leader.Host == h.Host {
		return false
	}
	if node.Leader.Recovery != h.Recovery {
		return node.Leader.Recovery > h.Recovery
	}
	return len(h.Left) > 0 && h.Left[node.Leader.Host] < node.Revision
}

// History returns the history that the caller must store for the next start, before it calls Run.
func (m *Manager) History() History { return m.history }

// nextRecovery uses the time, so that the value also exceeds the recoveries that a copy does not know.
func nextRecovery(last uint64) uint64 { return max(last+1, uint64(max(time.Now().Unix(), 0))) }

// checkNotOutdated rejects a session if this machine is an outdated copy of the node's only manager.
func (m *Manager) checkNotOutdated(nodeID string, disk *api.Disk) error {
	if nodeID == m.cfg.NodeID || !m.history.outdatedFor(m.cfg.NodeID, disk) || !m.raft.IsAlone() {
		return nil
	}
	message := fmt.Sprintf("the machine at %s is an older copy of the manager at %s, so node %s does not follow it",
		m.history.Host, printableHost(disk.Leader.Host), m.hostname(nodeID))
	m.rejected.note(time.Now(), api.Condition{Code: problem.OutdatedManager, Object: nodeID, Message: message})
	return &rpc.RejectedError{Reason: rpc.OutdatedManager, Copy: m.history.Host, Message: message}
}
