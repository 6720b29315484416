package manager

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"shoal/control/rpc"
)

// groupRequest contains the host that the caller advertises. It is empty if the caller only needs the group's number.
type groupRequest struct {
	Host string `json:",omitempty"`
}

// groupReply contains the number of a manager's Raft group, see raftnode.Node.Group.
type groupReply struct {
	Group uint64 `json:"Group"`
	// Current is set if the manager follows a leader, so that its acceptance of the caller is reliable.
	Current bool `json:",omitempty"`
}

// serveGroup returns this manager's Raft group to any member of the cluster, including a former manager.
func (m *Manager) serveGroup(ctx context.Context, nodeID string, in groupRequest) (groupReply, error) {
	current := m.current()
	if current {
		if err := m.checkMachine(ctx, nodeID, in.Host); err != nil {
			return groupReply{}, err
		}
	}
	group, err := m.raft.Group()
	return groupReply{group, current}, err
}

// CheckMembership asks the managers whether a node that is about to start at the host is still a member. It returns a
// final rejection, or nil if a manager accepts the node or none responds within a second. current reports whether a
// manager that follows a leader has responded.
func CheckMembership(
	ctx context.Context, client *rpc.Client, managers []string, host string,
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
			r.err = client.Call(ctx, addr, http.MethodPost, groupPath, groupRequest{host}, &r.groupReply)
			responses <- r
		})
	}
	for range managers {
		r := <-responses
		if e, ok := errors.AsType[*rpc.RejectedError](r.err); ok {
			r.Current = e.Current
		}
		if rejected = rpc.FinalRejection(r.err); rejected != nil || r.Current {
			return rejected, r.Current
		}
	}
	return nil, false
}
