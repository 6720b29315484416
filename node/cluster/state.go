package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/durable"
)

// State is what a node stores to return to its cluster after a restart.
type State struct {
	NodeID string
	Role   swarm.NodeRole
	// ListenAddr and AdvertiseAddr are host:port of the control port. A worker does not listen, but keeps them.
	ListenAddr, AdvertiseAddr string
	DataPathAddr              string
	// PrivateAddr is the host's address to which 1:1 NAT forwards the advertised address. It is zero without NAT.
	PrivateAddr netip.Addr `json:",omitzero"`
	// Options are the options from which the addresses were chosen. They are zero if a release before protocol version
	// 4 wrote the file.
	Options AddrOptions `json:",omitzero"`
	// Tunneled is set on a tunnel node. JoinedAt contains the hosts that the user gave for managers, by node ID.
	Tunneled bool              `json:",omitempty"`
	JoinedAt map[string]string `json:",omitempty"`
	// SeenAs is the address from which the join arrived at the manager, if that suggests NAT.
	SeenAs netip.Addr `json:",omitzero"`
	// Managers are the control addresses of the known managers.
	Managers []string
	// Epoch counts the starts of this node's network. Endpoint records carry it.
	Epoch uint64
	// restarted is set if the node already had this role before its daemon started.
	restarted bool
}

func (n *Node) path(parts ...string) string {
	return filepath.Join(append([]string{n.cfg.StateDir}, parts...)...)
}

const membershipFile = "membership.json"

// loadJoinState returns nil if the node is in no cluster.
func (n *Node) loadJoinState() (*State, error) {
	m := new(State)
	err := durable.ReadJSON(n.path(membershipFile), m, m.check)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the membership file: %w", err)
	}
	m.restarted = true
	return m, nil
}

// check returns an error if saveJoinState cannot have written this state.
func (m *State) check() error {
	if m.NodeID == "" || m.Role != swarm.NodeRoleManager && m.Role != swarm.NodeRoleWorker {
		return fmt.Errorf("invalid node ID %q or role %q", m.NodeID, m.Role)
	}
	return nil
}

// saveJoinState replaces the file atomically.
func (n *Node) saveJoinState(m *State) error {
	raw, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return err
	}
	if err := durable.Write(n.path(membershipFile), raw); err != nil {
		return fmt.Errorf("write the membership file: %w", err)
	}
	return nil
}

// clusterPaths are the files and directories below the state directory that belong to a cluster.
var clusterPaths = []string{
	membershipFile, "certificates", "raft", damagedRaft, "agent/assigned.json", "network", expelledFile, ageFile,
}

// forget deletes everything that belongs to the cluster. The membership file goes first: after a crash in between,
// the node is outside the cluster and not half in it.
func (n *Node) forget() error {
	n.daemon.StopStandalone()
	n.expelled.Store(nil)
	paths := clusterPaths
	if !n.daemon.HasStandalone() { // or else the next agent removes what is left of the cluster's tasks
		paths = append(slices.Clip(paths), "agent")
	}
	var errs []error
	for _, p := range paths {
		errs = append(errs, durable.RemoveAll(n.path(p)))
	}
	return errors.Join(append(errs, n.autolock.SetKey(nil))...)
}

// forgetState deletes what only managers may have, and turns autolock off, since a worker's files are never
// encrypted.
func (n *Node) forgetState() error {
	return errors.Join(durable.RemoveAll(n.path("raft")), durable.RemoveAll(n.path(damagedRaft)),
		n.autolock.SetKey(nil))
}
