package raftnode

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"shoal/control/api"
	"shoal/control/fsm"
)

// Member is a manager in the Raft group.
type Member struct {
	ID, Addr string
	// Leader reports whether this member believes it to be the leader.
	Leader bool
	// Reachable reports whether the manager answers: see Node.Members.
	Reachable bool
	// Voter reports whether it counts for majorities. A manager that has just been added receives the log first.
	Voter bool
}

// probeWait bounds one attempt to connect to a manager.
const probeWait = 500 * time.Millisecond

// Members lists the managers in the order in which they joined. On the leader, Reachable follows from its heartbeats.
// Any other member connects to each manager, which takes half a second if one does not answer.
func (n *Node) Members() []Member {
	return n.members(context.Background())
}

func (n *Node) members(ctx context.Context) []Member {
	leader, _ := n.Leader()
	servers := n.servers()
	out := make([]Member, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		m := &out[i]
		*m = Member{
			ID:     string(s.ID),
			Addr:   string(s.Address),
			Leader: string(s.ID) == leader,
			Voter:  s.Suffrage == raft.Voter,
		}
		switch {
		case m.ID == n.cfg.ID, m.Leader:
			m.Reachable = true
		case n.IsLeader():
			m.Reachable = n.peers.answers(s.ID)
		default:
			wg.Go(func() { m.Reachable = n.probe(ctx, s.Address) == nil })
		}
	}
	wg.Wait()
	return out
}

// Voters returns those members that count for majorities.
func Voters(members []Member) (out []Member) {
	for _, m := range members {
		if m.Voter {
			out = append(out, m)
		}
	}
	return out
}

// Quorum returns how many of the voters are a majority.
func Quorum(voters int) int { return voters/2 + 1 }

// CountReachable returns how many of the members answer.
func CountReachable(members []Member) (n int) {
	for _, m := range members {
		if m.Reachable {
			n++
		}
	}
	return n
}

// IsVoter reports whether this member counts for majorities, according to the newest list of managers that it has.
func (n *Node) IsVoter() bool {
	return slices.ContainsFunc(n.servers(), func(s raft.Server) bool {
		return string(s.ID) == n.cfg.ID && s.Suffrage == raft.Voter
	})
}

// IsAlone reports whether this member is the only voter, and so can lead without the log of any other manager.
func (n *Node) IsAlone() bool { return n.IsVoter() && n.Stats().Voters == 1 }

// HasMoved reports whether the newest list of managers has this member at an address other than its current one.
func (n *Node) HasMoved() bool {
	return slices.ContainsFunc(n.servers(), func(s raft.Server) bool {
		return string(s.ID) == n.cfg.ID && string(s.Address) != n.cfg.AdvertiseAddr
	})
}

// Changed returns a channel that is closed when the leader, the list of managers or the reachability of a manager may
// have changed. Get the channel before reading any of them.
func (n *Node) Changed() <-chan struct{} { return n.peers.changed() }

// servers returns the newest list of managers, nil before there is one.
func (n *Node) servers() []raft.Server {
	future := n.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// probe checks whether a manager accepts a connection.
func (n *Node) probe(ctx context.Context, addr raft.ServerAddress) error {
	conn, err := n.streams.Dial(addr, timeout(ctx, probeWait))
	if err != nil {
		return err
	}
	return conn.Close()
}

// WhyNoLeader returns the error that explains why there is no leader: which managers are missing. It asks all of them.
func (n *Node) WhyNoLeader(ctx context.Context) error {
	// ctx may have ended already, but the reason is worth half a second more. Concurrent callers share one result.
	found, _, _ := n.looks.Do("", func() (any, error) { return n.members(context.WithoutCancel(ctx)), nil })
	members := Voters(found.([]Member))
	if len(members) == 0 {
		return api.Errorf(api.Unavailable, "manager %s is not part of a cluster yet", n.cfg.Name(n.cfg.ID))
	}
	var missing []string
	for _, m := range members {
		if !m.Reachable {
			missing = append(missing, fmt.Sprintf("%s (%s)", n.cfg.Name(m.ID), m.Addr))
		}
	}
	answer := len(members) - len(missing)
	if answer >= Quorum(len(members)) {
		return api.Errorf(api.Unavailable, "the cluster has no leader: %d of %d managers are reachable and an "+
			"election is in progress, try again", answer, len(members))
	}
	return api.Errorf(api.Unavailable, "the cluster has no quorum: %d of %d managers are reachable, and %s missing",
		answer, len(members), enumerate(missing))
}

// enumerate writes "a is", "a and b are", "a, b and c are".
func enumerate(names []string) string {
	last := len(names) - 1
	if last == 0 {
		return names[0] + " is"
	}
	return strings.Join(names[:last], ", ") + " and " + names[last] + " are"
}

// peers records what Raft observes about the leader and the managers. Raft calls observe as a filter from its own
// goroutines, so that no observation is dropped and no goroutine is needed here.
type peers struct {
	sync.Mutex
	// silent holds, on the leader, whether each other manager leaves heartbeats unanswered.
	silent map[raft.ServerID]bool
	// changes is closed and replaced when the leader, the list of managers or the reachability of one may have changed.
	changes chan struct{}
	// configuredAt is the log index of the last list of managers that was committed.
	configuredAt uint64
}

func newPeers() *peers {
	return &peers{silent: map[raft.ServerID]bool{}, changes: make(chan struct{})}
}

// observe records one observation. It returns false, so that Raft sends it to no channel.
func (p *peers) observe(o *raft.Observation) bool {
	p.Lock()
	defer p.Unlock()
	switch seen := o.Data.(type) {
	case raft.FailedHeartbeatObservation:
		p.heard(seen.PeerID, false)
	case raft.ResumedHeartbeatObservation:
		p.heard(seen.PeerID, true)
	case raft.PeerObservation:
		delete(p.silent, seen.Peer.ID)
		if !seen.Removed {
			p.silent[seen.Peer.ID] = false
		}
		p.notify()
	case raft.RaftState:
		// Only a leader sends heartbeats: a new one has to find out again who is silent.
		clear(p.silent)
		p.notify()
	case raft.LeaderObservation:
		p.notify()
	}
	return false
}

// heard records whether a manager answered a heartbeat. One that was removed may get a last few.
func (p *peers) heard(id raft.ServerID, answered bool) {
	if silent, follows := p.silent[id]; follows && silent == answered {
		p.silent[id] = !answered
		p.notify()
	}
}

// configured is called when a list of managers was committed.
func (p *peers) configured(index uint64) {
	p.Lock()
	defer p.Unlock()
	p.configuredAt = index
	p.notify()
}

func (p *peers) notify() {
	close(p.changes)
	p.changes = make(chan struct{})
}

func (p *peers) changed() <-chan struct{} {
	p.Lock()
	defer p.Unlock()
	return p.changes
}

func (p *peers) answers(id raft.ServerID) bool {
	p.Lock()
	defer p.Unlock()
	return !p.silent[id]
}

// awaitAnswer waits until a manager answers heartbeats, gets none any more, or closing is closed.
func (p *peers) awaitAnswer(id raft.ServerID, closing <-chan struct{}) {
	for changed := p.changed(); !p.answers(id); changed = p.changed() {
		select {
		case <-changed:
		case <-closing:
			return
		}
	}
}

const (
	// changeWait bounds one change of the list of managers.
	changeWait = 5 * time.Second
	// maxLag is how many entries a member may lack and still count as caught up: they
	// fit into one message.
	maxLag = maxBatch
)

// AddNonvoter adds a member that receives the log and does not count for majorities yet. Only the leader can do it.
// Adding the same member again changes nothing.
func (n *Node) AddNonvoter(ctx context.Context, id, addr string) error {
	if err := n.canAdd(ctx, id, addr); err != nil {
		return err
	}
	return n.await(ctx, func() raft.Future {
		return n.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(addr), 0, timeout(ctx, changeWait))
	})
}

// AddVoter adds a manager that counts for majorities, or changes its address. Only the leader can do it. It refuses a
// manager that does not answer, which would only make a majority harder to reach.
func (n *Node) AddVoter(ctx context.Context, id, addr string) error {
	if err := n.canAdd(ctx, id, addr); err != nil {
		return err
	}
	return n.await(ctx, func() raft.Future {
		return n.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(addr), 0, timeout(ctx, changeWait))
	})
}

// DemoteVoter makes a voter a member that only receives the log. Only the leader can do it.
func (n *Node) DemoteVoter(ctx context.Context, id string) error {
	if err := n.requireLeader(ctx); err != nil {
		return err
	}
	return n.await(ctx, func() raft.Future {
		return n.raft.DemoteVoter(raft.ServerID(id), 0, timeout(ctx, changeWait))
	})
}

func (n *Node) canAdd(ctx context.Context, id, addr string) error {
	if err := n.requireLeader(ctx); err != nil || id == n.cfg.ID {
		return err
	}
	if err := n.probe(ctx, raft.ServerAddress(addr)); err != nil {
		return api.Errorf(api.Unavailable, "manager %s is unreachable at %s: %w", n.cfg.Name(id), addr, err)
	}
	return nil
}

// CaughtUp reports whether a member whose log ends at index last knows the current members, and can catch up with one
// more message. A member votes only for members that it knows. Only the leader calls it.
func (n *Node) CaughtUp(last uint64) bool {
	n.peers.Lock()
	defer n.peers.Unlock()
	return last >= n.peers.configuredAt && last+maxLag >= n.raft.CommitIndex()
}

// LastIndex returns the index of the newest entry in this member's log, 0 for an empty one.
func (n *Node) LastIndex() uint64 { return n.raft.LastIndex() }

// HighestIndex is like LastIndex, but includes committed entries that a leader with an older disk has overwritten.
func (n *Node) HighestIndex() uint64 { return max(n.raft.LastIndex(), n.raft.CommitIndex()) }

// RemoveServer removes a member. Only the leader can do it. Removing a member that is not there is no error. It
// refuses to remove the last voter, a voter when no majority of the others answers, and the leader itself, which must
// hand over first.
func (n *Node) RemoveServer(ctx context.Context, id string) error {
	if err := n.requireLeader(ctx); err != nil {
		return err
	}
	if err := n.checkRemoval(ctx, id); err != nil {
		return err
	}
	return n.await(ctx, func() raft.Future {
		return n.raft.RemoveServer(raft.ServerID(id), 0, timeout(ctx, changeWait))
	})
}

// checkRemoval returns an error if the member must not be removed. It connects to each of the others: a leader that
// was elected a moment ago has not yet missed a heartbeat of those that are dead.
func (n *Node) checkRemoval(ctx context.Context, id string) error {
	var rest []raft.Server
	for _, s := range n.servers() {
		switch {
		case string(s.ID) == id && s.Suffrage != raft.Voter:
			return nil // without a vote, it never counted for majorities
		case string(s.ID) != id && s.Suffrage == raft.Voter:
			rest = append(rest, s)
		}
	}
	if len(rest) == 0 {
		return api.Errorf(api.Invalid, "manager %s is the last manager and cannot be removed", n.cfg.Name(id))
	}
	if answer := n.answering(ctx, rest); answer < Quorum(len(rest)) {
		return api.Errorf(api.Invalid, "manager %s cannot be removed without losing quorum: of the other %d "+
			"managers, only %d are reachable", n.cfg.Name(id), len(rest), answer)
	}
	if id == n.cfg.ID {
		return api.Errorf(api.Invalid, "manager %s is the leader and must transfer the leadership before it is removed",
			n.cfg.Name(id))
	}
	return nil
}

// answering returns how many of the servers answer now.
func (n *Node) answering(ctx context.Context, servers []raft.Server) int {
	var count atomic.Int32
	var wg sync.WaitGroup
	for _, s := range servers {
		wg.Go(func() {
			if string(s.ID) == n.cfg.ID || n.peers.answers(s.ID) && n.probe(ctx, s.Address) == nil {
				count.Add(1)
			}
		})
	}
	wg.Wait()
	return int(count.Load())
}

// machine is the state machine. It also notifies peers of each list of managers that is committed.
type machine struct {
	*fsm.FSM
	peers *peers
}

// StoreConfiguration implements raft.ConfigurationStore.
func (m machine) StoreConfiguration(index uint64, _ raft.Configuration) { m.peers.configured(index) }
