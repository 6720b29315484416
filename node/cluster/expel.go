package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/manager"
	"shoal/control/rpc"
	"shoal/internal/durable"
	"shoal/overlay/gossip"
)

// expelledFile records a final rejection, so that the node stays stopped when it restarts without reaching a manager.
const expelledFile = "expelled.json"

// expelTimeout limits the time for stopping the tasks and the network of an expelled node.
const expelTimeout = time.Minute

// expelledError is the reason why a removed or cloned machine takes no part in its cluster.
type expelledError struct {
	NodeID   string
	Reason   rpc.Rejection
	Original string `json:",omitempty"`
}

func (e *expelledError) Error() string {
	const next = `Its tasks are stopped, and its volumes and snapshots are kept. To use this machine again, run ` +
		`"docker swarm leave" and join as a new node`
	if e.Reason == rpc.Cloned {
		return fmt.Sprintf("this machine is a copy of the node that is running at %s. %s. To replace that machine "+
			`instead, run "netctl node claim" here`, e.Original, next)
	}
	return "this node was removed from its swarm. " + next
}

// errContested keeps a machine with an older disk from starting until the leader has decided about it.
var errContested = errors.New("this machine has an older copy of the node's disk, and waits until the node is down")

// IsExpelled reports whether the reason from Node.Status means that the cluster has rejected this machine for good.
func IsExpelled(excluded error) bool { return errors.As(excluded, new(*expelledError)) }

// Expel implements manager.Node.
func (m *member) Expel(rejection *rpc.RejectedError) { m.node.expel(m.joinState().NodeID, rejection) }

// expel records a final rejection. Supervise then stops the member, because a member's loop cannot wait for itself.
func (n *Node) expel(nodeID string, rejection *rpc.RejectedError) {
	e := &expelledError{nodeID, rejection.Reason, rejection.Original}
	if !n.expelled.CompareAndSwap(nil, e) {
		return
	}
	if err := durable.WriteJSON(n.path(expelledFile), e); err != nil {
		n.cfg.Logger.Error("failed to record that the swarm has rejected this node, stopping anyway", "error", err)
	}
}

// checkExpelled returns an *expelledError if the cluster has rejected the node earlier.
func (n *Node) checkExpelled(nodeID string) error {
	if e := n.expelled.Load(); e != nil {
		return e
	}
	e := new(expelledError)
	switch err := durable.ReadJSON(n.path(expelledFile), e, nil); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return &damagedError{"failed to read why the swarm has rejected this node", err}
	case e.NodeID != nodeID: // a crash has interrupted the departure from an earlier swarm
		return nil
	}
	return e
}

// askBeforeStart returns an *expelledError or errContested if a manager rejects the node. Without this check, a removed
// or cloned machine would gossip, vote and claim floating addresses until its session with the leader is rejected.
func (n *Node) askBeforeStart(stored, state *State, creds *ca.Credentials) error {
	others, record := state.otherManagers(), n.loadAge(state.NodeID).current()
	if len(others) > 0 && state.Role == swarm.NodeRoleManager && stored.AdvertiseAddr != state.AdvertiseAddr {
		others = append(others, stored.AdvertiseAddr) // only the leader decides, and it may be the original
	}
	if former := record.Manager.Host; len(others) == 0 && former != "" && former != state.advertisedHost() {
		// A copy of the only manager finds its original at its former address.
		others = []string{net.JoinHostPort(former, strconv.Itoa(int(portOf(state.AdvertiseAddr))))}
	}
	// A tunnel node has no route to the managers yet. A member that follows a new address must not be delayed.
	if len(others) == 0 || state.Tunneled || n.hasRun.Load() {
		return nil
	}
	client := rpc.NewClient(ca.NewSource(creds), n.cfg.Underlay.Dial)
	defer client.Close()
	machine := api.Machine{Host: state.advertisedHost(), Disk: &record.Disk}
	rejection, _ := manager.CheckMembership(n.base, client, others, machine)
	if rejection != nil && rejection.Reason == rpc.Contested {
		return fmt.Errorf(`%w: %s. To use this machine anyway, run "netctl node claim" here`, errContested,
			rejection.Message)
	}
	if rejection != nil {
		n.expel(state.NodeID, rejection)
	}
	return n.checkExpelled(state.NodeID)
}

func (m *State) otherManagers() []string {
	return slices.DeleteFunc(slices.Clone(m.Managers), func(addr string) bool { return addr == m.AdvertiseAddr })
}

// stopExpelled stops what an earlier member has left running. The caller has marked the node as busy.
func (n *Node) stopExpelled() {
	ctx, cancel := context.WithTimeout(n.base, expelTimeout)
	defer cancel()
	err := errors.Join(n.daemon.StopClusterTasks(ctx), n.daemon.RemoveClusterResources(ctx), n.HaltTunnel(ctx))
	if err != nil {
		n.cfg.Logger.Error("failed to stop the tasks and the network of the swarm", "error", err)
	}
}

// RunsAt implements manager.Node. It does not use member.dial, which would follow a node to its new address.
func (m *member) RunsAt(ctx context.Context, nodeID string, gossipAddr netip.AddrPort) bool {
	raw, err := m.dialDirect(ctx, "tcp", gossipAddr.String())
	if err != nil {
		return false
	}
	conn, err := ca.Connect(ctx, raw, m.source, ca.ExpectedPeer{NodeID: nodeID}, gossip.ProtocolPull)
	if err != nil {
		return false
	}
	_ = conn.Close() //nolint:errcheck // The handshake has provided the result.
	return true
}
