package gossip

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"shoal/test/framework/stall"
)

// roll is the list of admitted nodes on one node.
type roll struct {
	mu    sync.Mutex
	nodes map[string]bool
}

func newRoll(nodes ...string) *roll {
	r := &roll{nodes: map[string]bool{}}
	for _, id := range nodes {
		r.set(id, true)
	}
	return r
}

func (r *roll) set(id string, there bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes[id] = there
}

func (r *roll) admit(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.nodes[id] {
		return fmt.Errorf("%s was removed, or is not told of yet", id)
	}
	return nil
}

// enrol starts a node that admits the nodes in the roll, and joins it to the first node.
func (c *cluster) enrol(id string, r *roll) *node {
	cfg := c.config(id, netip.AddrFrom4([4]byte{127, 0, 77, byte(len(c.nodes) + 1)}), 1, 0)
	cfg.Admit = r.admit
	return c.start(cfg)
}

// TestARemovedNodeIsOut checks that a node that continues to run after its removal, with its certificate and the
// keys, is no longer a member, and neither receives nor spreads records. The other nodes still agree.
func TestARemovedNodeIsOut(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0)
	rolls := []*roll{newRoll("a", "b", "out"), newRoll("a", "b", "out"), newRoll("a", "b", "out")}
	for i, id := range []string{"a", "b", "out"} {
		c.enrol(id, rolls[i])
	}
	c.formed()
	a, b, out := c.nodes[0], c.nodes[1], c.nodes[2]
	out.write("t", "web")
	eventually(t, 5*time.Second, "tables agree", func() bool { return agree(c.nodes) })
	must(t, out.syncWith(t.Context(), "a")) // leaves a stream open that began before the removal

	ctx, cancel := stall.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for i, n := range c.nodes[:2] {
		rolls[i].set("out", false)
		must(t, n.Forget(ctx, "out"))
	}
	for _, n := range c.nodes[:2] {
		if n.sees("out") != "" {
			t.Errorf("%s still has it as a member", n.cfg.NodeID)
		}
		if _, err := n.Dial(ctx, "out", ProtocolPull); err == nil ||
			!strings.Contains(err.Error(), "node out is not allowed") {
			t.Errorf("%s connects to it: %v", n.cfg.NodeID, err)
		}
		eventually(t, 5*time.Second, "nobody waits for it", func() bool { _, ok := n.others()["out"]; return !ok })
	}
	for _, asked := range []string{"a", "b"} {
		if err := out.syncWith(ctx, asked); err == nil || !strings.Contains(err.Error(), "out was removed") {
			t.Errorf("%s compares tables with it: %v", asked, err)
		}
	}
	if _, err := out.serf.running().Join([]string{a.Addr().String()}, true); err == nil {
		t.Error("it joins again")
	}
	eventually(t, 30*time.Second, "it hears nobody any more",
		func() bool { return out.sees("a") == Failed && out.sees("b") == Failed })
	a.write("after", "web")
	out.write("t2", "web")
	eventually(t, 5*time.Second, "the others agree",
		func() bool { return agree(c.nodes[:2]) && len(b.table.View().All()) == 1 })
	if _, ok := out.table.View().Record("a", "after"); ok {
		t.Error("it was told of what came after it")
	}
	for _, n := range c.nodes[:2] {
		for _, owner := range n.table.Owners() {
			if owner == "out" {
				t.Errorf("%s has records of it", n.cfg.NodeID)
			}
		}
	}
}

// TestANodeNotToldOfYetIsOnlyLate checks that a new node is separated only from the one node that has not received
// its admission yet, and that the two connect at once when it has.
func TestANodeNotToldOfYetIsOnlyLate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0)
	behind := newRoll("a", "behind")
	c.enrol("a", newRoll("a", "behind", "new"))
	c.enrol("behind", behind)
	c.formed()
	fresh := c.enrol("new", newRoll("a", "behind", "new"))
	eventually(t, 10*time.Second, "the others meet the new one",
		func() bool { return c.nodes[0].sees("new") == Alive && fresh.sees("a") == Alive })
	fresh.write("t", "web")
	time.Sleep(2 * time.Second) // enough for several probes, and for suspicions if there were any
	if s := c.nodes[1].sees("new"); s != "" {
		t.Errorf("the node that is behind has it as a member: %s", s)
	}
	if a, n := c.nodes[0].sees("behind"), fresh.sees("behind"); a != Alive || n != Alive {
		t.Errorf("the node that is behind is %s and %s to the others", a, n)
	}
	behind.set("new", true)
	c.nodes[1].Join(nil)
	took := eventually(t, 2*time.Second, "the two meet", func() bool { return c.nodes[1].sees("new") == Alive })
	t.Logf("met %s after the node was told", took)
	c.formed()
	eventually(t, 5*time.Second, "tables agree", func() bool { return agree(c.nodes) })
}

// TestNobodyIsMetInIgnorance checks that a node without any admissions connects to no node, and to all of them once
// it has the admissions.
func TestNobodyIsMetInIgnorance(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0)
	all := newRoll("a", "b", "new")
	c.enrol("a", all)
	c.enrol("b", all)
	c.formed()
	own := newRoll()
	fresh := c.enrol("new", own)
	eventually(t, 10*time.Second, "joins fail", func() bool { return fresh.Stats().JoinsFailed > 0 })
	if n := len(fresh.Members()); n != 1 {
		t.Errorf("%d members in ignorance", n)
	}
	own.set("a", true)
	own.set("b", true)
	fresh.Join(nil)
	took := eventually(t, 3*time.Second, "all meet",
		func() bool { return fresh.sees("a") == Alive && fresh.sees("b") == Alive })
	t.Logf("met %s after the node was told", took)
	c.formed()
}

// TestNothingOfARemovedNodeIsTakenIn checks that a node ignores records of a removed node, whether other members send
// them or Serf replays old events.
func TestNothingOfARemovedNodeIsTakenIn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0)
	everybody := newRoll("a", "out", "new")
	a, out := c.enrol("a", everybody), c.enrol("out", newRoll("a", "out"))
	c.formed()
	for i := range 20 {
		out.write("t", fmt.Sprint("web", i))
	}
	eventually(t, 5*time.Second, "tables agree", func() bool { return agree(c.nodes) })
	must(t, out.Shutdown())
	fresh := c.enrol("new", newRoll("a", "new"))
	eventually(t, 10*time.Second, "the new one is met",
		func() bool { return fresh.sees("a") == Alive && a.sees("new") == Alive })
	a.write("t", "web")
	// Serf reports a member as alive a moment before the gossip sends requests to it.
	eventually(t, 5*time.Second, "both ask", func() bool {
		return a.syncWith(t.Context(), "new") == nil && fresh.syncWith(t.Context(), "a") == nil
	})
	eventually(t, 5*time.Second, "all of it has come",
		func() bool { _, ok := fresh.table.View().Record("a", "t"); return ok })
	if owners, behind := fresh.table.Owners(), fresh.table.IncompleteOwners(); len(owners) != 2 || len(behind) != 0 {
		t.Errorf("it knows of %v, and waits for %v", owners, behind)
	}
}

func TestRefusedNodesThatAreNotedAreBounded(t *testing.T) {
	d := newAdmission("self", newRoll("a").admit)
	for i := range refusedMax + 10 {
		if d.NotifyAlive(&memberlist.Node{Name: fmt.Sprint("n", i), Addr: net.IPv4zero}) == nil {
			t.Fatal("a stranger is let in")
		}
	}
	if len(d.refusedAddrs) != refusedMax {
		t.Errorf("%d are noted", len(d.refusedAddrs))
	}
	if err := d.NotifyAlive(&memberlist.Node{Name: "self"}); err != nil {
		t.Errorf("the own node: %v", err)
	}
	for i := range removedMax + 1 {
		d.remove(fmt.Sprint("n", i))
	}
	if len(d.removed) > removedMax || len(d.refusedAddrs) > 0 && d.isRemoved("n0") {
		t.Errorf("%d removed nodes are noted", len(d.removed))
	}
	if err := newAdmission("self", nil).refusal("anybody"); err != nil {
		t.Errorf("without a say: %v", err)
	}
}
