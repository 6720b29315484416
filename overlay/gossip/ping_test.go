package gossip

import (
	"testing"
	"time"
)

// TestHears checks that a running node answers, that a disconnected one does not, and that the time of its last
// answer stays.
func TestHears(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.formed()
	asker, other := c.nodes[0], c.nodes[1]
	eventually(t, 5*time.Second, "an answer", func() bool {
		last, state := asker.LastAnswer("node1", "")
		return time.Since(last.Pinged) < time.Second && state == Alive
	})
	c.network.partition(1, other.ip)
	last := time.Now()
	eventually(t, 15*time.Second, "the node is given up",
		func() bool { _, state := asker.LastAnswer("node1", ""); return state == Failed })
	if got, _ := asker.LastAnswer("node1", ""); got.Pinged.After(last.Add(time.Second)) || !got.Machine.IsZero() {
		t.Errorf("a node that was cut off at %v answered: %v", last, got)
	}
	if got, state := asker.LastAnswer("nobody", ""); got != (Answers{}) || state != "" {
		t.Errorf("a stranger is %q and answered: %v", state, got)
	}
	if got, state := asker.LastAnswer("node0", ""); time.Since(got.Pinged) > time.Minute || state != Alive {
		t.Errorf("the node itself is %q and answered: %v", state, got)
	}
}

// TestMachineAnswers checks that a machine whose shoald does not answer is told from one whose node has left the
// cluster. It refuses connections while shoald is stopped, and accepts them while shoald lacks processor time.
func TestMachineAnswers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.formed()
	asker, silent, left := c.nodes[0], c.nodes[1], c.nodes[2]
	must(t, left.Leave(t.Context()))
	must(t, left.Shutdown())
	must(t, silent.Shutdown())
	eventually(t, 15*time.Second, "both are missed",
		func() bool { return asker.sees("node1") == Failed && asker.sees("node2") == Left })
	eventually(t, 15*time.Second, "LastAnswer reports the departure",
		func() bool { _, state := asker.LastAnswer("node2", ""); return state == Left })
	check := func(when string, node *node, want bool) {
		t.Helper()
		var got pingState
		asker.ping(node.cfg.NodeID, node.cfg.Bind, &got)
		if answers := !got.last.Machine.IsZero(); answers != want || !got.last.Pinged.IsZero() {
			t.Errorf("the machine of %s answers %s: %v, want %v", node.cfg.NodeID, when, answers, want)
		}
	}
	check("without shoald", silent, true)
	check("after its node has left", left, false)
	eventually(t, 15*time.Second, "the machine of a node that was never a member responds", func() bool {
		last, state := asker.LastAnswer("unseen", silent.cfg.Bind.Addr().String())
		return !last.Machine.IsZero() && state == ""
	})
	busy, err := silent.cfg.Sockets.Listen("tcp", silent.cfg.Bind.String())
	must(t, err)
	defer busy.Close()
	check("while nobody accepts", silent, true)
}
