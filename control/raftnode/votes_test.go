package raftnode

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestNewMemberHelpsNoOutdatedManager removes two of three managers. One of them is down and keeps its log. The other
// returns with an empty log. According to the old list of managers they are a majority, but neither may be elected.
func TestNewMemberHelpsNoOutdatedManager(t *testing.T) {
	for _, identity := range []string{"joins again", "promoted again", "lost its log"} {
		for _, progress := range []string{"no entry", "old entries", "old entries and a restart"} {
			t.Run(identity+"/"+progress, func(t *testing.T) {
				t.Parallel()
				g := newGroup(t, Config{}, "a", "b", "c")
				leader := g.leader().cfg.ID
				others := map[string][2]string{"a": {"b", "c"}, "b": {"a", "c"}, "c": {"a", "b"}}[leader]
				outdated, returning := others[0], others[1]
				if err := g.nodes[outdated].WaitApplied(g.ctx(), g.propose(g.leader(), 0)); err != nil {
					t.Fatal(err)
				}
				oldEnd := g.nodes[outdated].LastIndex()
				g.stop(outdated)
				g.remove(leader, outdated)
				g.remove(leader, returning)
				g.stop(returning)
				g.propose(g.leader(), 1)
				catchUp := firstMessage(t, g.leader(), oldEnd)
				g.stop(leader)

				if err := os.RemoveAll(filepath.Join(g.dir, returning)); err != nil {
					t.Fatal(err)
				}
				if identity == "joins again" {
					g.addrs["new"], returning = g.addrs[returning], "new"
				}
				g.base.WasMember = identity == "lost its log"
				g.start(returning).ClearLostLog()
				if progress != "no entry" {
					deliver(t, g.addrs[returning], catchUp)
				}
				if progress == "old entries and a restart" {
					g.stop(returning)
					g.start(returning)
				}
				g.start(outdated)
				patience := 6 * g.nodes[outdated].cfg.raftTimeout()
				for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
					for id, n := range g.nodes {
						if n.IsLeader() {
							t.Fatalf("%s was elected without the committed entries", id)
						}
					}
				}

				g.stop(outdated)
				g.start(leader)
				g.admit(leader, returning)
				g.stop(leader) // its next election needs the new member's vote
				g.start(leader)
				g.propose(g.leader(), 2)
				g.has(g.leader(), 0, 3)
			})
		}
	}
}

// TestRecoveryEndsTheCatchUp checks that a member does not wait for entries of a group that was given up.
func TestRecoveryEndsTheCatchUp(t *testing.T) {
	for name, committed := range map[string]uint64{"known commit index": 1000, "unknown commit index": 0} {
		t.Run(name, func(t *testing.T) {
			g := newGroup(t, Config{}, "a")
			catchUp := firstMessage(t, g.leader(), g.propose(g.leader(), 0))
			catchUp.LeaderCommitIndex = committed
			g.stop("a")
			n := g.start("b")
			deliver(t, g.addrs["b"], catchUp)
			if n.MayVote() {
				t.Fatal("a member with a part of the log may vote")
			}
			g.stop("b")
			g.base.Recover = true
			if !g.start("b").MayVote() {
				t.Fatal("the recovered member may not vote")
			}
		})
	}
}

// remove lets one member remove another. On a busy machine, the first may have to regain the leadership.
func (g *group) remove(leader, id string) {
	g.Helper()
	g.until("the removal of "+id, func() bool {
		if current := g.leader(); current != g.nodes[leader] {
			g.Log("transfer:", current.TransferLeadership(g.ctx(), leader))
		}
		return g.nodes[leader].RemoveServer(g.ctx(), id) == nil
	})
}

// admit makes a member a voter in the same steps as a manager does.
func (g *group) admit(leader, id string) {
	g.Helper()
	l, n := g.nodes[leader], g.nodes[id]
	g.until("the admission of "+id, func() bool { return l.AddNonvoter(g.ctx(), id, g.addrs[id]) == nil })
	g.until(id+" catches up", func() bool { return n.LastIndex() >= l.LastIndex() })
	g.until(id+" votes", func() bool { return l.AddVoter(g.ctx(), id, g.addrs[id]) == nil })
}

// firstMessage returns the message with which a leader sends the entries up to last to an empty member.
func firstMessage(t *testing.T, leader *Node, last uint64) *raft.AppendEntriesRequest {
	t.Helper()
	q := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.cfg.ID), Addr: []byte(leader.cfg.AdvertiseAddr),
		},
		Term: leader.raft.CurrentTerm(), LeaderCommitIndex: leader.raft.CommitIndex(),
	}
	for index := uint64(1); index <= last; index++ {
		entry := new(raft.Log)
		if err := leader.log.GetLog(index, entry); err != nil {
			t.Fatal(err)
		}
		q.Entries = append(q.Entries, entry)
	}
	return q
}

func deliver(t *testing.T, addr string, q *raft.AppendEntriesRequest) {
	t.Helper()
	sender := raft.NewNetworkTransport(listen(t, "127.0.0.1:0"), 1, time.Minute, io.Discard)
	defer sender.Close()
	defer sender.CloseStreams()
	var reply raft.AppendEntriesResponse
	if err := sender.AppendEntries("", raft.ServerAddress(addr), q, &reply); err != nil || !reply.Success {
		t.Fatalf("the entries were not accepted: %+v, %v", reply, err)
	}
}
