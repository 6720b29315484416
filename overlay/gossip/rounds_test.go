package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// quietCluster starts three nodes that never compare their tables by themselves.
func quietCluster(t *testing.T, probeInterval time.Duration) *cluster {
	c := newCluster(t, 0)
	for i := range 3 {
		// Node IDs have 25 characters.
		cfg := c.config(fmt.Sprint(strings.Repeat("n", 24), i), netip.AddrFrom4([4]byte{127, 0, 77, byte(i + 1)}), 1, 0)
		cfg.Profile.ProbeInterval, cfg.Profile.SyncInterval = probeInterval, time.Hour
		c.start(cfg)
	}
	c.formed()
	return c
}

// awaitIdle waits until no node has had any activity for a duration.
func (c *cluster) awaitIdle(d time.Duration) {
	eventually(c.t, 30*time.Second, "the cluster is idle", func() bool {
		for _, n := range c.nodes {
			n.net.activity.sincePushPull.Store(false)
		}
		time.Sleep(d)
		for _, n := range c.nodes {
			if n.net.activity.sincePushPull.Load() {
				return false
			}
		}
		return true
	})
}

// Probes carry queued broadcasts too, and would hide a missing signal. These nodes send none.
func TestBroadcastsWakeTheGossipRounds(t *testing.T) {
	t.Parallel()
	c := quietCluster(t, time.Hour)
	const roundsEnd = 2 * emptyRoundsMax * 50 * time.Millisecond
	for _, n := range c.nodes {
		c.awaitIdle(roundsEnd)
		n.write("task", "web")
		eventually(t, 15*time.Second, "all nodes have the record", func() bool { return agree(c.nodes) })
	}
}

func TestProbesAreNoActivityAndCompareTheTables(t *testing.T) {
	t.Parallel()
	c := quietCluster(t, DefaultProfile().ProbeInterval)
	first := c.nodes[0]
	c.awaitIdle(3 * first.pace.ProbeInterval)
	eventually(t, 15*time.Second, "a member agrees", func() bool { return first.agreeingMember() != "" })

	differing := &Gossip{table: first.table}
	differing.recordSum("equal", differing.ownSum())
	first.write("task", "web")
	if id := differing.agreeingMember(); id != "" {
		t.Errorf("member %s agrees without the new record", id)
	}
	differing.recordSum("older release", nil)
	if id := differing.agreeingMember(); id != "" {
		t.Errorf("member %s agrees without a sum", id)
	}
}

func TestUDPSocketKeepsAddressesAndEndsWhenClosed(t *testing.T) {
	for _, ip := range []string{"127.0.0.1", "::1"} {
		listen := func() net.PacketConn {
			c, err := SystemSockets{}.ListenPacket(netip.AddrPortFrom(netip.MustParseAddr(ip), 0))
			must(t, err)
			context.AfterFunc(t.Context(), func() { c.Close() })
			return c
		}
		a, b := listen(), listen()
		if _, err := a.WriteTo(make([]byte, 1<<16), b.LocalAddr()); err == nil {
			t.Errorf("%s: sent an oversized packet", ip)
		}
		received, ended := make(chan string), make(chan error)
		go func() {
			ended <- readEach(b, func(packet []byte, from net.Addr) bool {
				received <- fmt.Sprint(string(packet), from)
				return true
			})
		}()
		for round := range 200 { // bursts arrive while the reader waits, and while it processes a packet
			burst := 1 + round%5
			for i := range burst {
				_, err := a.WriteTo(fmt.Append(nil, i), b.LocalAddr())
				must(t, err)
			}
			var got, want []string
			for i := range burst {
				got, want = append(got, <-received), append(want, fmt.Sprint(strconv.Itoa(i), a.LocalAddr()))
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Fatalf("received %q, want %q", got, want)
			}
		}
		must(t, b.Close())
		if err := <-ended; !errors.Is(err, net.ErrClosed) {
			t.Errorf("%s: reading ended with %v", ip, err)
		}
	}
}
