package gossip

import (
	"net/netip"
	"testing"
	"time"

	"shoal/internal/roundtrip"
)

// newUnprobedPair returns two members whose memberlist never probes in time to declare a failure.
func newUnprobedPair(t *testing.T) (c *cluster, own, other *node) {
	c = newCluster(t, 0)
	for i, id := range []string{"node0", "node1"} {
		cfg := c.config(id, netip.AddrFrom4([4]byte{127, 0, 77, byte(i + 1)}), 1, 0)
		cfg.Profile.SuspicionMult = 1000
		c.start(cfg)
	}
	c.nodes[1].write("task", "web") // a returning member stays down until the table has its records
	c.formed()
	return c, c.nodes[0], c.nodes[1]
}

func TestSilentSuspectIsDownUntilItResponds(t *testing.T) {
	t.Parallel()
	c, own, other := newUnprobedPair(t)
	down := func() bool { return own.table.View().Down("node1") }
	c.network.partition(1, other.ip)
	eventually(t, 15*time.Second, "the suspect is down", func() bool { own.Suspect("node1"); return down() })
	if state := own.sees("node1"); state != Alive {
		t.Errorf("memberlist lists the suspect as %s", state)
	}
	c.network.partition(0, other.ip)
	eventually(t, 15*time.Second, "the suspect is up", func() bool { return !down() })
}

// A machine that accepts or refuses connections may run tasks, regardless of the state of its daemon.
func TestRespondingSuspectStaysUp(t *testing.T) {
	t.Parallel()
	_, own, other := newUnprobedPair(t)
	addr := other.cfg.Bind.String()
	check := func() {
		for range roundtrip.Samples { // a distant member has long timeouts, which a busy test machine meets
			own.net.roundTrips.Add(addr, time.Second-1)
		}
		own.checkSuspect("node1", addr)
	}
	check()
	must(t, other.Shutdown())
	check()
	own.mu.Lock()
	defer own.mu.Unlock()
	if _, wasSilent := own.suspects["node1"]; wasSilent {
		t.Error("a responding machine was listed as unreachable")
	}
}
