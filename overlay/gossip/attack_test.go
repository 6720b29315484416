package gossip

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/wait"
	"shoal/overlay/endpoint"
	"shoal/test/framework/stall"
)

// highest holds the epochs that would do the most lasting damage if a table accepted them.
var highest = []uint64{endpoint.EpochMax - 1, endpoint.EpochMax, endpoint.EpochMax + 1, 1 << 60, 1<<64 - 1}

// slander makes a node with a valid certificate send all kinds of false data about another node.
func slander(t *testing.T, mallory *node, to, about string) {
	t.Helper()
	ctx, cancel := stall.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, n := range highest {
		for _, done := range []uint64{1, n} {
			set := endpoint.Set{Owner: about, Epoch: n, Done: done}
			digest := digestRequest{Digest: endpoint.Digest{{Owner: about, Epoch: n, Done: done, Max: done}}}
			applied := appliedRequest{Owner: about, At: endpoint.Position{Epoch: n, Seq: done}}
			for kind, body := range map[byte][]byte{
				kindPush: setsAnswer{Sets: []endpoint.Set{set}}.encode(), kindDigest: digest.encode(),
				kindApplied: applied.encode(),
			} {
				if _, _, err := mallory.call(ctx, to, kind, body); err != nil {
					t.Fatalf("kind %d: %v", kind, err)
				}
			}
			r := endpoint.Record{Owner: about, Key: "forged", Epoch: n, Seq: 1}
			mallory.send(eventDelta, endpoint.AppendDelta(nil, endpoint.Delta{Records: []endpoint.Record{r}}))
			mallory.send(eventHint, encodeHint(about, applied.At))
			mallory.send(eventSignedHint, encodeSignedHint(about, applied.At, &endpoint.SignedState{}))
		}
	}
}

// TestANodeWithACertificateCannotSpeakForOthers checks that this attack and its variants change nothing, neither on
// the attacked node nor on a third one.
func TestANodeWithACertificateCannotSpeakForOthers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4)
	c.formed()
	victim, reader, mallory := c.nodes[0], c.nodes[1], c.nodes[2]
	victim.write("t1", "web")
	eventually(t, 5*time.Second, "all know the victim's task", func() bool { return agree(c.nodes) })
	for _, to := range []string{"node0", "node1"} {
		slander(t, mallory, to, "node0")
	}
	victim.write("t2", "web")
	eventually(t, 5*time.Second, "all know both tasks, and nothing is said to be missing", func() bool {
		return agree(c.nodes) && len(reader.table.View().Owner("node0")) == 2 &&
			len(reader.table.IncompleteOwners()) == 0
	})
	if at := victim.table.At(); at != (endpoint.Position{Epoch: 1, Seq: 2}) {
		t.Errorf("the victim is at %+v", at)
	}
	for _, n := range []*node{victim, reader} {
		refused := n.Stats().Refused
		if got := refused["node2"]; got.Count == 0 || !strings.Contains(got.Last, "node0") {
			t.Errorf("%s counts of the forger %+v", n.cfg.NodeID, refused)
		}
		if got := refused["node3"]; got.Count != 0 {
			t.Errorf("%s counts of an honest node %+v", n.cfg.NodeID, got)
		}
	}
}

// TestSignedStateIsPassedOn checks that the signed records of an owner that is gone reach a node that was never
// connected to it.
func TestSignedStateIsPassedOn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	c.formed()
	c.nodes[0].write("t1", "web")
	eventually(t, 5*time.Second, "the other one knows", func() bool { return agree(c.nodes) })
	must(t, c.nodes[0].Shutdown())
	late := c.start(c.config("late", unusedAddr(), 1, 0))
	late.Join([]string{c.nodes[1].Addr().String()})
	eventually(t, 10*time.Second, "the late one knows too",
		func() bool { return len(late.table.View().Owner("node0")) == 1 })
	if refused := late.Stats().Refused; len(refused) > 0 {
		t.Errorf("refused %+v", refused)
	}
}

// TestNodesOfTheVersionBefore checks a cluster with nodes of the previous version, which sign nothing and pass on
// records without their signed states. All nodes get all records, even if events are lost.
func TestNodesOfTheVersionBefore(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	c.old["old0"], c.old["old1"] = true, true
	c.add("old0", 1, 0)
	c.add("old1", 1, 0)
	c.formed()
	for _, loss := range []float64{0, 0.5} {
		c.network.setLoss(loss)
		for i, n := range c.nodes {
			n.write(string(rune('a'+i)), "web")
			n.table.Set(string(rune('p'+i)), endpoint.Value{ServiceName: "unpublished"})
			n.table.Remove(string(rune('a' + i)))
		}
	}
	c.network.setLoss(0)
	eventually(t, 20*time.Second, "all agree", func() bool {
		return agree(c.nodes) &&
			!slices.ContainsFunc(c.nodes, func(n *node) bool { return len(n.table.View().All()) != len(c.nodes) })
	})
}

// TestWhatAnOldNodeSaysIsAskedFor checks that a node ignores sets without a signed state, which nodes of the previous
// version pass on, and asks the owner instead.
func TestWhatAnOldNodeSaysIsAskedFor(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	c.old["old0"] = true
	c.add("old0", 1, 0)
	c.formed()
	reader := c.nodes[1]
	set := endpoint.Set{Owner: "node0", Epoch: 1, Done: 7}
	reader.mergeSets("old0", []endpoint.Set{set})
	if behind := reader.table.IncompleteOwners(); !slices.Equal(behind, []string{"node0"}) ||
		len(reader.Stats().Refused) > 0 {
		t.Errorf("behind %v, refused %v", behind, reader.Stats().Refused)
	}
	wait.Wake(reader.gapKick)
	eventually(t, 5*time.Second, "the owner has said that there is no more",
		func() bool { return len(reader.table.IncompleteOwners()) == 0 })
}

// TestLargeRequestsTakeTurns checks that a node that starts a large frame on each of many streams occupies the memory
// of only one.
func TestLargeRequestsTakeTurns(t *testing.T) {
	var large largeRequests
	if !large.acquire("a") || large.acquire("a") || !large.acquire("b") || !large.acquire("c") || !large.acquire("d") ||
		large.acquire("e") {
		t.Errorf("taken: %v", large.taken)
	}
	large.release("a")
	if !large.acquire("e") {
		t.Error("a place that is free is not given")
	}
	t.Parallel()
	c := newCluster(t, 2)
	c.formed()
	reader, mallory := c.nodes[0], c.nodes[1]
	for kind, length := range map[byte]uint32{
		kindSum: 10, kindApplied: 2 << 10, kindDigest: 5 << 20, kindPush: frameBytesMax + 1} {
		ctx, cancel := stall.WithTimeout(t.Context(), 5*time.Second)
		conn, err := mallory.net.dial(ctx, ProtocolPull, "node0", reader.Addr().String())
		must(t, err)
		_, err = conn.Write(append(binary.BigEndian.AppendUint32(nil, length), kind))
		must(t, err)
		must(t, conn.SetReadDeadline(time.Now().Add(5*time.Second)))
		if _, err := conn.Read(make([]byte, 1)); err == nil || isTimeout(err) {
			t.Errorf("a frame of kind %d with %d bytes is waited for: %v", kind, length, err)
		}
		_ = conn.Close()
		cancel()
	}
	for i := range 3 { // one large frame is incomplete, so the node's further ones get no slot
		conn, err := mallory.net.dial(t.Context(), ProtocolPull, "node0", reader.Addr().String())
		must(t, err)
		defer conn.Close()
		_, err = conn.Write(append(binary.BigEndian.AppendUint32(nil, frameBytesMax), kindPush))
		must(t, err)
		eventually(t, 5*time.Second, "a place is taken", func() bool {
			reader.large.mu.Lock()
			defer reader.large.mu.Unlock()
			return len(reader.large.taken) == 1
		})
		if i == 0 {
			must(t, mallory.syncWith(t.Context(), "node0"))
		}
	}
}
