package gossip

import (
	"testing"
	"time"
)

// TestSerfStartsWithTheSecondNode checks that a single node works without Serf, and that a node that joins later
// receives its records.
func TestSerfStartsWithTheSecondNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0)
	first := c.add("a", 1, 0)
	first.write("t", "web")
	eventually(t, 5*time.Second, "the record is published", func() bool { return first.Stats().EventsOut > 0 })
	members := first.Members()
	if len(members) != 1 || members[0].Addr != first.Addr().String() || members[0].State != Alive {
		t.Errorf("members of a single node: %+v", members)
	}
	if first.serf.running() != nil {
		t.Error("Serf runs on a single node")
	}
	c.add("b", 1, 0).Join([]string{first.Addr().String()})
	c.formed()
	eventually(t, 5*time.Second, "tables agree", func() bool { return agree(c.nodes) })
	if self := first.Members()[0]; self != members[0] {
		t.Errorf("the own member changed from %+v to %+v", members[0], self)
	}
}
