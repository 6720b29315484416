package gossip

import (
	"bytes"
	flags "flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var wanTime = flags.Duration("wan-time", time.Minute, "virtual duration of each case of TestDistanceIsNotFailure")

// verdicts counts the events that memberlist and Serf report only in their logs.
type verdicts struct {
	refuted, failed atomic.Int64
	health          sync.Map // the last reported Health by node index
}

func (v *verdicts) Write(line []byte) (int, error) {
	v.refuted.Add(int64(bytes.Count(line, []byte("Refuting a suspect"))))
	v.failed.Add(int64(bytes.Count(line, []byte("EventMemberFailed"))))
	return len(line), nil
}

// wanCluster starts one node in each of the sites. The seed selects the losses, but not memberlist's own choices.
func wanCluster(t *testing.T, roundTrip time.Duration, sites ...byte) (*cluster, *wan, *verdicts) {
	t.Cleanup(func() { time.Sleep(time.Hour) }) // lets the last probes and retransmissions end
	w := &wan{rng: rand.New(rand.NewPCG(66, 5)), hosts: map[string]*wanHost{}}
	c, v := newCluster(t, 0), &verdicts{}
	for i, site := range sites {
		cfg := c.config(fmt.Sprint("node", i), netip.AddrFrom4([4]byte{127, 0, site, byte(i + 1)}), 1, 7946)
		cfg.Sockets, cfg.Profile = w.add(cfg.Bind), DefaultProfile()
		cfg.Logger = slog.New(slog.NewTextHandler(v, &slog.HandlerOptions{Level: slog.LevelDebug}))
		cfg.HealthChanged = func(h Health) { v.health.Store(i, h) }
		c.start(cfg)
	}
	c.formed()
	w.change(func() { w.roundTrip, w.loss = roundTrip, 0.01 }) // the nodes must notice the change
	time.Sleep(20 * time.Second)
	v.refuted.Store(0)
	return c, w, v
}

func runVirtual(t *testing.T, name string, f func(*testing.T)) {
	// The race detector of Go 1.26 crashes if two threads run timers of one bubble at the same time.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

func TestDistanceIsNotFailure(t *testing.T) {
	for _, roundTrip := range []time.Duration{200 * time.Millisecond, 400 * time.Millisecond} {
		for _, sites := range [][]byte{{1, 2}, {1, 1, 1, 2, 3}} {
			runVirtual(t, fmt.Sprint(roundTrip, sites), func(t *testing.T) {
				_, _, v := wanCluster(t, roundTrip, sites...)
				time.Sleep(*wanTime)
				failed, refuted := v.failed.Load(), v.refuted.Load()
				t.Logf("%s, sites %v: %d false failures, %d refuted suspicions", roundTrip, sites, failed, refuted)
				if failed > 0 || refuted > 3+int64(wanTime.Minutes()) {
					t.Error("gossip treats distant nodes as failing")
				}
			})
		}
	}
}

func TestOverloadIsNotFailure(t *testing.T) {
	runVirtual(t, "8 nodes", func(t *testing.T) {
		c, w, v := wanCluster(t, 0, bytes.Repeat([]byte{1}, 8)...)
		for _, overload := range []time.Duration{300 * time.Millisecond, time.Second, 2 * time.Second} {
			w.change(func() { w.overload = overload })
			time.Sleep(20 * time.Second)
			if failed := v.failed.Load(); failed > 0 {
				t.Fatalf("delays of up to %s have caused %d false failures", overload, failed)
			}
		}
		w.change(func() { w.overload = 0 })
		time.Sleep(20 * time.Second)
		w.change(func() { w.offline = c.nodes[0].ip })
		eventually(t, 5*time.Second, "a real failure is detected", func() bool {
			return c.nodes[1].sees("node0") == Failed
		})
	})
}

// The delays are measured on open streams. A probe that opens a stream needs a second exchange for the TLS handshake.
func TestProbeHasTimeForHandshake(t *testing.T) {
	for _, delay := range []time.Duration{100 * time.Millisecond, 300 * time.Millisecond, 450 * time.Millisecond} {
		runVirtual(t, delay.String(), func(t *testing.T) {
			c, w, v := wanCluster(t, 0, 1, 1, 1)
			for _, n := range c.nodes {
				n.peers.close()
			}
			w.change(func() { w.overload, w.steady = delay, true })
			time.Sleep(20 * time.Second)
			if refuted := v.refuted.Load(); refuted > 0 {
				t.Errorf("%d false suspicions", refuted)
			}
		})
	}
}

// One slow member makes a large cluster count as congested. That must not hide the failure of another member.
func TestSlowMemberDoesNotHideOutage(t *testing.T) {
	for _, overload := range []time.Duration{0, time.Second} {
		runVirtual(t, overload.String(), func(t *testing.T) {
			c, w, v := wanCluster(t, 0, bytes.Repeat([]byte{1}, congestedMembersMin+2)...)
			w.change(func() { w.overload, w.overloaded = overload, c.nodes[1].ip })
			time.Sleep(20 * time.Second)
			congested := slices.ContainsFunc(c.nodes[2:], func(n *node) bool { return n.IsCongested() })
			if failed := v.failed.Load(); failed > 0 || congested != (overload > 0) {
				t.Fatalf("%d false failures, congested: %t", failed, congested)
			}
			w.change(func() { w.offline = c.nodes[0].ip })
			t.Log("detected after", eventually(t, 10*time.Second, "the outage is detected", func() bool {
				return c.nodes[2].sees("node0") == Failed
			}))
		})
	}
}

func TestOutageIsDetectedAtAnyDistance(t *testing.T) {
	for _, sites := range [][]byte{{1, 1, 1, 1}, {1, 1, 1, 2}, {2, 1, 1, 1}} {
		runVirtual(t, fmt.Sprint(sites), func(t *testing.T) {
			c, w, v := wanCluster(t, 200*time.Millisecond, sites...)
			w.change(func() { w.offline = c.nodes[0].ip })
			detected := eventually(t, 15*time.Second, "the other nodes detect the outage", func() bool {
				return !slices.ContainsFunc(c.nodes[1:], func(n *node) bool { return n.sees("node0") != Failed })
			})
			time.Sleep(20*time.Second - detected)
			w.change(func() { w.offline = netip.Addr{} })
			ended := time.Now()
			c.formed()
			t.Logf("sites %v: detected after %s, rejoined after %s", sites, detected, time.Since(ended))
			if v.failed.Load() == 0 {
				t.Error("the test does not count failures")
			}
		})
	}
}

// A sudden delay of seconds looks like an outage at first. The members must reconnect, and then stay connected.
func TestMembersAdaptToSlowLink(t *testing.T) {
	for _, roundTrip := range []time.Duration{1600 * time.Millisecond, 2500 * time.Millisecond} {
		runVirtual(t, roundTrip.String(), func(t *testing.T) {
			c, w, v := wanCluster(t, 0, 1, 2)
			w.change(func() { w.offline = c.nodes[1].ip })
			time.Sleep(time.Minute)
			w.change(func() { w.offline, w.roundTrip, w.loss = netip.Addr{}, roundTrip, 0 })
			time.Sleep(time.Minute)
			v.failed.Store(0)
			for i := range 60 {
				last, state := c.nodes[0].LastAnswer("node1", "")
				if state != Alive || i > 5 && time.Since(last.Pinged) > 3*last.RoundTrip {
					t.Fatalf("after %d s, the member is %s with the answers %+v", i, state, last)
				}
				time.Sleep(time.Second)
			}
			if failed := v.failed.Load(); failed > 0 {
				t.Errorf("%d false failures", failed)
			}
		})
	}
}
