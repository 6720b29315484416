package dispatch

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// TestUnheardNodes checks that after a change of leader a silent node is declared down six heartbeats after the
// leader's first check, or two heartbeats after half of the nodes have reported to the new leader.
func TestUnheardNodes(t *testing.T) {
	nodes := func(n, down int) (out []*api.Node) {
		for i := range n {
			node := &api.Node{}
			node.ID, node.Status.State = fmt.Sprint("n", i), swarm.NodeStateReady
			if i >= n-down {
				node.Status.State = swarm.NodeStateDown
			}
			out = append(out, node)
		}
		return out
	}
	for _, tt := range []struct {
		name          string
		nodes, down   int
		heard         int // nodes that report, starting one second after the new leadership began
		after, before time.Duration
	}{
		{"nobody calls", 3, 0, 0, 6 * time.Second, 6500 * time.Millisecond},
		{"one of three calls", 3, 0, 1, 6 * time.Second, 6500 * time.Millisecond},
		{"two of three call", 3, 0, 2, 3 * time.Second, 3500 * time.Millisecond},
		{"those that were down do not count", 6, 3, 2, 3 * time.Second, 3500 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, all, began := newHeartbeats(), nodes(tt.nodes, tt.down), time.Unix(1000, 0)
			for at := time.Duration(0); at < 20*time.Second; at += 250 * time.Millisecond {
				now := began.Add(at)
				for i := 0; i < tt.heard && at >= time.Second; i++ {
					p.heard(all[i].ID, now, time.Second)
				}
				gone := p.expired(all, now, time.Second, unknown)
				if len(gone) == 0 {
					continue
				}
				if len(gone) != 1 || at < tt.after || at > tt.before { // the others follow at one per heartbeat
					t.Errorf("%d nodes were down after %v, want 1 between %v and %v", len(gone), at, tt.after,
						tt.before)
				}
				return
			}
			t.Error("the silent nodes were never down")
		})
	}
}

func unknown(string) Liveness { return Unknown }

// In TestDeathNeedsEvidence, all nodes report every second for ten seconds, and then some fall silent. Each row gives
// what the other nodes report of the silent ones, and the range of time after which the first of them must be
// declared down. The remaining ones must follow at one per second.
func TestDeathNeedsEvidence(t *testing.T) {
	for _, tt := range []struct {
		name          string
		nodes, silent int
		said          Liveness
		// stalls is how long the manager does not run, starting one second after the last heartbeat.
		stalls        time.Duration
		after, before time.Duration
	}{
		{"a power cut that the gossip has noticed", 5, 1, Unreachable, 0, 3 * time.Second, 3500 * time.Millisecond},
		{"a power cut without gossip", 5, 1, Unknown, 0, 3 * time.Second, 3500 * time.Millisecond},
		{"one that answers", 5, 1, Reachable, 0, 15 * time.Second, 15500 * time.Millisecond},
		{"one whose shoald restarts", 5, 1, Restarting, 0, 10 * time.Second, 10500 * time.Millisecond},
		{"one that the others have not given up", 5, 1, Suspected, 0, 5 * time.Second, 5500 * time.Millisecond},
		{"most of them at once", 5, 3, Unreachable, 0, 6 * time.Second, 6500 * time.Millisecond},
		{"half of them at once", 4, 2, Unreachable, 0, 3 * time.Second, 3500 * time.Millisecond},
		{"one during an overload", 5, 1, Overloaded, 0, 63 * time.Second, 63500 * time.Millisecond},
		{"all, who answer", 2, 2, Reachable, 0, 15 * time.Second, 15500 * time.Millisecond},
		{"the only other node", 1, 1, Unreachable, 0, 3 * time.Second, 3500 * time.Millisecond},
		{"a manager that stood still for half a second", 5, 1, Unreachable, 500 * time.Millisecond,
			3500 * time.Millisecond, 4 * time.Second},
		{"a manager that stood still for four seconds", 5, 1, Unreachable, 4 * time.Second, 8 * time.Second,
			8500 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var all []*api.Node
			for i := range tt.nodes {
				node := &api.Node{}
				node.ID, node.Status.State = fmt.Sprint("n", i), swarm.NodeStateReady
				all = append(all, node)
			}
			const step = 250 * time.Millisecond
			down := 0
			p, began, last := newHeartbeats(), time.Unix(1000, 0), 10*time.Second
			for at := time.Duration(0); at < 2*time.Minute; at += step {
				if at == last+time.Second && tt.stalls > 0 {
					at += tt.stalls
					p.extendDeadlines(tt.stalls, began.Add(at), time.Second)
				}
				for i, node := range all {
					if at%time.Second == 0 && (at <= last || i >= tt.silent) {
						p.heard(node.ID, began.Add(at), time.Second)
					}
				}
				gone := p.expired(all, began.Add(at), time.Second, func(string) Liveness { return tt.said })
				if len(gone) == 0 {
					continue
				}
				more := time.Duration(down) * time.Second
				if silence := at - last; len(gone) != 1 || silence < tt.after+more || silence > tt.before+more {
					t.Errorf("%d nodes were down after %v, want 1 between %v and %v", len(gone), silence, tt.after+more,
						tt.before+more)
				}
				gone[0].Status.State = swarm.NodeStateDown
				down++
			}
			if down != tt.silent {
				t.Errorf("%d nodes were down, %d are silent", down, tt.silent)
			}
		})
	}
}

func TestMassSilenceSlowsDownOnlyResponsiveNodes(t *testing.T) {
	for _, said := range []Liveness{Suspected, Reachable, Restarting, Overloaded} {
		p, now := newHeartbeats(), time.Unix(1000, 0)
		var all []*api.Node
		liveness := map[string]Liveness{}
		for i := range 100 {
			node := &api.Node{}
			node.ID, node.Status.State = fmt.Sprint("n", i), swarm.NodeStateReady
			all, liveness[node.ID] = append(all, node), []Liveness{said, Unreachable}[i/80]
			p.heard(node.ID, now.Add(-time.Hour), time.Second)
		}
		down := map[Liveness]int{}
		for range 30 {
			for _, node := range p.expired(all, now, time.Second, func(id string) Liveness { return liveness[id] }) {
				node.Status.State = swarm.NodeStateDown
				down[liveness[node.ID]]++
			}
			now = now.Add(time.Second)
		}
		if down[said] != 3 || down[Unreachable] != 20 {
			t.Errorf("after 30 s, %d of 80 responsive and %d of 20 unreachable nodes are down, want 3 and 20",
				down[said], down[Unreachable])
		}
	}
}

// TestLatenessIsBounded checks that a manager that is always late still declares a dead node down. This happens on a
// machine where a hundred programs wait for each processor.
func TestLatenessIsBounded(t *testing.T) {
	node := &api.Node{}
	node.ID, node.Status.State = "n", swarm.NodeStateReady
	p, began := newHeartbeats(), time.Unix(1000, 0)
	p.heard("n", began, time.Second)
	for at := time.Second; at < time.Minute; at += time.Second { // instead of every 250 ms
		p.extendDeadlines(750*time.Millisecond, began.Add(at), time.Second)
		if len(p.expired([]*api.Node{node}, began.Add(at), time.Second, unknown)) > 0 {
			if at != 7*time.Second {
				t.Errorf("down after %v, want 3 s and 3 s more", at)
			}
			return
		}
	}
	t.Error("never down")
}

// TestSlowReturn: a new leader that takes a minute to greet a thousand nodes declares only the dead one down. The last
// live node returns after the longest delay.
func TestSlowReturn(t *testing.T) {
	all := make([]*api.Node, 1000)
	for i := range all {
		all[i] = &api.Node{}
		all[i].ID, all[i].Status.State = fmt.Sprint("n", i), swarm.NodeStateReady
	}
	p, began := newHeartbeats(), time.Unix(1000, 0)
	for second := range 95 {
		now, back := began.Add(time.Duration(second)*time.Second), min(17*second, len(all)-2)
		if second >= 59+15 {
			back++
		}
		for _, node := range all[:back] {
			p.heard(node.ID, now, time.Second)
		}
		if gone := p.expired(all, now, time.Second, unknown); len(gone) > 0 {
			if len(gone) != 1 || gone[0] != all[len(all)-1] {
				t.Errorf("after %d s %d nodes are down", second, len(gone))
			}
			return
		}
	}
	t.Error("the dead node is never down")
}

func TestTunnelNodesOutlastAnOutage(t *testing.T) {
	for _, tt := range []struct {
		name                   string
		tunneled, heard, broke bool
		said                   Liveness
		downAfter              int // seconds
	}{
		{"an ordinary node", false, true, false, Unreachable, 4},
		{"a tunnel node", true, true, false, Unreachable, 34},
		{"a broken stream", true, true, true, Unreachable, 33},
		{"a new leader", true, false, false, Unknown, 33},
		{"a tunnel node that left", true, true, true, Left, 3},
	} {
		leader, silent := &api.Node{}, &api.Node{Tunneled: tt.tunneled}
		leader.ID, silent.ID = "leader", "silent"
		p, now, seconds := newHeartbeats(), time.Unix(1000, 0), 0
		if tt.heard {
			p.heard(silent.ID, now, time.Second)
		}
		if tt.broke {
			p.streamBroke(silent.ID, now, time.Second, time.Hour)
		}
		for ; seconds < 60; seconds, now = seconds+1, now.Add(time.Second) {
			p.heard(leader.ID, now, time.Second)
			down := p.expired([]*api.Node{leader, silent}, now, time.Second, func(string) Liveness { return tt.said })
			if len(down) > 0 {
				break
			}
		}
		if seconds != tt.downAfter {
			t.Errorf("%s: down after %d s, want %d s", tt.name, seconds, tt.downAfter)
		}
	}
}
