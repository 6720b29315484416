package manager

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"shoal/control/api"
	"shoal/control/rpc"
)

// groupReply contains the number of a manager's Raft group, see raftnode.Node.Group.
type groupReply struct {
	Group uint64 `json:"Group"`
	// Current is set if the manager follows a leader, so that its acceptance of the caller is reliable.
	Current bool `json:",omitempty"`
}

// serveGroup returns this manager's Raft group to any member of the cluster, including a former manager. in is
// empty if the caller only needs the group's number.
func (m *Manager) serveGroup(ctx context.Context, nodeID string, in api.Machine) (groupReply, error) {
	current := m.current()
	if n := m.hasMoved(nodeID, in.Host); current && n != nil {
		err := m.probeOriginal(ctx, nodeID, in)
		if n.ProtocolVersion() >= api.DiskVersion {
			err = m.dispatcher.CheckMachine(ctx, nodeID, in)
		}
		if errors.As(err, new(*rpc.NotLeaderError)) {
			current = false // the caller must wait for the leader's response
		} else if err != nil {
			return groupReply{}, err
		}
	}
	group, err := m.raft.Group()
	return groupReply{group, current}, err
}

// CheckMembership asks the managers whether a machine that is about to start may run its node. It returns a final or
// an rpc.Contested rejection, or nil if a manager accepts the machine or none responds within a second. current reports
// whether a manager that follows a leader has responded.
func CheckMembership(
	ctx context.Context, client *rpc.Client, managers []string, machine api.Machine,
) (rejected *rpc.RejectedError, current bool) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithTimeout(ctx, groupWait)
	defer cancel()
	type response struct {
		groupReply
		err error
	}
	responses := make(chan response, len(managers))
	for _, addr := range managers {
		calls.Go(func() {
			var r response
			r.err = client.Call(ctx, addr, http.MethodPost, groupPath, machine, &r.groupReply)
			responses <- r
		})
	}
	for range managers {
		r := <-responses
		if e, ok := errors.AsType[*rpc.RejectedError](r.err); ok {
			if e.Reason == rpc.Contested {
				return e, true
			}
			r.Current = e.Current
		}
		if rejected = rpc.FinalRejection(r.err); rejected != nil || r.Current {
			return rejected, r.Current
		}
	}
	return nil, false
}
