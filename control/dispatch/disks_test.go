package dispatch

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
)

// TestJudge runs one node with crashes, lost messages, leader changes and address changes. Its copies ask for the
// session in between.
func TestJudge(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const period = time.Second
		node, all := aNode("n1", 1), newIncumbents()
		node.Status.State, node.Status.Addr = swarm.NodeStateReady, "10.0.0.1"
		now, host, counter, moves := all.began, node.Status.Addr, uint64(1), 1
		lastHeard, connected, images := now, false, []uint64{counter}
		judge := func(host string, counter uint64) (v verdict) {
			all.with(node.ID, func(in *incumbent) {
				v = in.judge(node, api.Machine{Host: host, Disk: &api.Disk{Counter: counter}}, now, period)
			})
			return v
		}
		t.Repeat(map[string]func(*rapid.T){
			"wait":  func(t *rapid.T) { now = now.Add(time.Duration(rapid.IntRange(0, 4000).Draw(t, "ms")) * 1e6) },
			"image": func(*rapid.T) { images = append(images, counter) },
			"crash": func(*rapid.T) { connected = false },
			"move":  func(*rapid.T) { connected, moves = false, moves+1; host = fmt.Sprint("10.0.0.", moves) },
			"elect": func(*rapid.T) { all, connected, lastHeard = newIncumbents(), false, now; all.began = now },
			"record": func(*rapid.T) {
				all.with(node.ID, func(in *incumbent) { node.DiskCounter = in.recorded(node) })
			},
			"late heartbeat": func(*rapid.T) { all.heard(node.ID, counter, now); lastHeard = now },
			"obey": func(t *rapid.T) {
				if !connected {
					t.Skip()
				}
				if order := all.takeOrder(node.ID); order != nil {
					counter = max(counter, order.Above) + 1
				}
			},
			"connect": func(t *rapid.T) {
				if v := judge(host, counter); v == rejected {
					t.Fatal("the only machine of the node was rejected")
				} else if v == undecided {
					return
				}
				all.with(node.ID, func(in *incumbent) {
					if above := in.admit(node, api.Machine{Host: host}, now).Above; above > counter {
						t.Fatalf("the disk at %d looks older than %d", counter, above)
					}
				})
				counter, connected, lastHeard, node.Status.Addr = counter+1, true, now, host
			},
			"copy": func(t *rapid.T) {
				image := rapid.SampledFrom(images).Draw(t, "image")
				live := now.Sub(lastHeard) <= missedMax*period
				if judge("10.0.1.1", image) == admitted && (live || image < node.DiskCounter) {
					t.Fatalf("a copy at %d has displaced a node at %d (live: %t)", image, node.DiskCounter, live)
				}
			},
		})
	})
}

func TestCountersOfALargeClusterNeedFewEntries(t *testing.T) {
	const nodes = 200
	f := withNodes(nodes)
	c := f.store.View().Cluster().Copy()
	c.ClusterVersion.Managers = api.DiskVersion
	f.must(api.ForceUpdate(c))
	f.lead(t)
	leader, err := f.currentLeadership()
	if err != nil {
		t.Fatal(err)
	}
	for i := range nodes {
		leader.incumbents.heard(fmt.Sprint("w", i), 1, time.Now())
	}
	leader.orderRound()
	before := f.store.View()
	for i := range nodes {
		id := fmt.Sprint("w", i)
		if leader.incumbents.takeOrder(id) == nil {
			t.Fatalf("node %s has no order", id)
		}
		leader.incumbents.heard(id, 2, time.Now())
	}
	waitFor(t, func() bool { return len(leader.counterOps()) == 0 })
	after := f.store.View()
	if n := after.Node("w7"); n.DiskCounter != 2 || !n.UpdatedAt.Equal(before.Node("w7").UpdatedAt) {
		t.Errorf("the node has the counter %d, and was updated at %s", n.DiskCounter, n.UpdatedAt)
	}
	if entries := after.Index() - before.Index(); entries > 2 {
		t.Errorf("the counters of %d nodes took %d entries", nodes, entries)
	}
}
