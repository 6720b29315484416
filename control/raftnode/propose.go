package raftnode

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"shoal/control/api"
	"shoal/control/fsm"
	"shoal/control/rpc"
	"shoal/control/store"
	"shoal/internal/wait"
)

// enqueueWait bounds how long a proposal waits for room in Raft's queue.
const enqueueWait = 2 * time.Second

// Propose appends the operations to the log. It returns their index once they are committed and the store of this
// member, the leader, has applied them. now becomes the time of the changed objects.
//
// Errors: the store's own error if it refuses the operations; kind Unavailable if an older manager does not
// understand them (see api.Fit); *rpc.NotLeaderError on another member; kind Unavailable if there is no leader or the
// majority is lost, within NoLeaderWait and half a second. A leader that loses the majority between append and commit
// cannot tell the outcome; the message then says so.
func (n *Node) Propose(ctx context.Context, now time.Time, ops []api.Op) (index uint64, err error) {
	return n.ProposeAs(ctx, store.SystemAuthor, now, ops)
}

// ProposeAs is like Propose for operations that Shoal does not propose on its own behalf.
func (n *Node) ProposeAs(ctx context.Context, by store.Author, now time.Time, ops []api.Op) (index uint64, err error) {
	// A follower checks this too: an older leader would drop what it does not understand.
	if ops, err = n.fit(ops); err != nil {
		return 0, err
	}
	if err := n.requireLeader(ctx); err != nil {
		return 0, err
	}
	version := n.cfg.Store.View().Cluster().AgreedVersion().Managers
	entry, err := fsm.EncodeFor(version, fsm.Command{Now: now, Author: by, Ops: ops})
	if err != nil {
		return 0, err
	}
	var future raft.ApplyFuture
	if err := n.await(ctx, func() raft.Future {
		n.proposing.RLock()
		defer n.proposing.RUnlock()
		future = n.raft.Apply(entry, timeout(ctx, enqueueWait))
		return future
	}); err != nil {
		return 0, err
	}
	if refused, ok := future.Response().(error); ok {
		return 0, refused
	}
	return future.Index(), nil
}

// fit keeps out of the log what some manager is too old to understand.
func (n *Node) fit(ops []api.Op) ([]api.Op, error) {
	view := n.cfg.Store.View()
	return api.CompatibleOps(ops, view.Cluster(), view.Nodes)
}

// Barrier returns once this member, the leader, has applied everything that was committed before. It returns the same
// errors as Propose.
func (n *Node) Barrier(ctx context.Context) error {
	if err := n.requireLeader(ctx); err != nil {
		return err
	}
	return n.await(ctx, func() raft.Future { return n.raft.Barrier(timeout(ctx, enqueueWait)) })
}

// TransferLeadership hands the leadership to the member with the id, or for "" to the one with the most complete log,
// and returns once that member has taken it.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	if err := n.requireLeader(ctx); err != nil {
		return err
	}
	servers := n.servers()
	if len(servers) == 1 {
		return api.Errorf(api.Invalid, "cannot transfer the leadership: %s is the only manager", n.cfg.Name(n.cfg.ID))
	}
	if to == "" {
		return n.await(ctx, n.raft.LeadershipTransfer)
	}
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == to })
	if i < 0 {
		return api.Errorf(api.Invalid, "cannot transfer the leadership to manager %s: it is not a Raft member",
			n.cfg.Name(to))
	}
	return n.await(ctx, func() raft.Future {
		return n.raft.LeadershipTransferToServer(servers[i].ID, servers[i].Address)
	})
}

// requireLeader returns nil on the leader and a *rpc.NotLeaderError on other members. While there is no leader, it
// waits up to NoLeaderWait for an election to end.
func (n *Node) requireLeader(ctx context.Context) error {
	maxWait := time.NewTimer(n.cfg.NoLeaderWait)
	defer maxWait.Stop()
	for {
		changed := n.peers.changed()
		if n.IsLeader() {
			return nil
		}
		if id, addr := n.Leader(); id != "" && id != n.cfg.ID {
			return &rpc.NotLeaderError{Leader: addr}
		}
		select {
		case <-changed:
		case <-maxWait.C:
			return n.WhyNoLeader(ctx)
		case <-ctx.Done():
			return n.WhyNoLeader(ctx)
		}
	}
}

// await sends a request to Raft, waits for the answer and translates the error into one of this package. If Raft did
// not begin the request because this member was not the leader at that moment, await repeats it for up to
// NoLeaderWait.
func (n *Node) await(ctx context.Context, ask func() raft.Future) error {
	for until := time.Now().Add(n.cfg.NoLeaderWait); ; {
		err := n.once(ctx, ask)
		begun := !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrLeadershipTransferInProgress)
		if begun || time.Now().After(until) {
			return n.explain(ctx, err)
		}
		if err := n.requireLeader(ctx); err != nil {
			return err
		}
		wait.Sleep(ctx, askAgain)
	}
}

// askAgain is the pause before await repeats a request.
const askAgain = 10 * time.Millisecond

// once sends one request to Raft and waits for its answer or the end of ctx. A leader's requests always end: with a
// commit, or when it loses its lease.
func (n *Node) once(ctx context.Context, ask func() raft.Future) error {
	if !n.pending.begin() {
		return raft.ErrRaftShutdown
	}
	done := make(chan error, 1)
	go func() {
		defer n.pending.end()
		done <- ask().Error()
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

const unknownOutcome = "the change may still be applied: check again when the managers are reachable"

func (n *Node) explain(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil && errors.Is(err, ctx.Err()):
		return api.Errorf(api.Unavailable, "wait for the managers to commit: %w; %s", err, unknownOutcome)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return api.Errorf(api.Unavailable, "the leader keeps changing, try again")
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrAbortedByRestore):
		return n.outcomeUnknown(ctx)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return api.Errorf(api.Unavailable, "the leader's queue is full, try again")
	case errors.Is(err, raft.ErrRaftShutdown):
		return api.Errorf(api.Unavailable, "manager %s is shutting down", n.cfg.Name(n.cfg.ID))
	}
	return api.Errorf(api.Internal, "raft: %w", err)
}

// outcomeUnknown returns the error for a change that was in the log but not known to be committed when the leader lost
// its leadership.
func (n *Node) outcomeUnknown(ctx context.Context) error {
	reason := "the leader lost its leadership"
	var notLeader *rpc.NotLeaderError
	if err := n.requireLeader(ctx); err != nil && !errors.As(err, &notLeader) {
		reason = err.Error()
	}
	return api.Errorf(api.Unavailable, "%s; %s", reason, unknownOutcome)
}

// pending counts the requests that Raft has not answered. The member stops only after the last answer, because Raft
// never answers the requests that are in its queue when it stops.
type pending struct {
	mu       sync.Mutex
	closed   bool
	requests sync.WaitGroup
}

// begin counts one more request. It reports false, and counts nothing, after close.
func (p *pending) begin() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.requests.Add(1)
	}
	return !p.closed
}

// end counts a request as answered.
func (p *pending) end() { p.requests.Done() }

// close makes begin refuse new requests, and waits until Raft has answered the others.
func (p *pending) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.requests.Wait()
}
