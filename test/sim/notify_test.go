package sim

import (
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/test/framework/inbox"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

func addTarget(t *testing.T, c *Cluster, spec api.NotifySpec, accept func() bool) *inbox.Inbox {
	in, err := inbox.Listen(netip.MustParseAddr("127.0.0.1"), accept)
	must(t, err)
	t.Cleanup(in.Close)
	spec.Name, spec.URL = "test", in.URL
	labtest.Eventually(t, time.Minute, "a target", func() error {
		err := c.Hosts()[0].call(t.Context(), http.MethodPost, "/shoal/notify", spec, nil)
		if lab.Status(err) == http.StatusConflict { // the previous attempt has succeeded
			return nil
		}
		return err
	})
	return in
}

// TestNotificationSurvivesTheLeader kills the leader while the receiver has its request. It then kills a second
// manager, so that the last manager must report the loss of quorum itself.
func TestNotificationSurvivesTheLeader(t *testing.T) {
	parallel(t)
	c := newCluster(t, Config{Managers: 3, Workers: 1, Election: 2 * time.Second, Heartbeat: time.Second,
		GossipScale: 4, Seed: seed(t)})
	var killed atomic.Pointer[Host]
	in := addTarget(t, c, api.NotifySpec{Delay: 10 * time.Second}, func() bool {
		if h := c.Leader(); h != nil && killed.CompareAndSwap(nil, h) {
			h.PowerCut()
			return false
		}
		return true
	})
	await := func(code api.ProblemCode) {
		labtest.Eventually(t, 2*time.Minute, "a message", func() error { return in.Has(api.AlertFiring, code) })
	}
	c.Hosts()[3].PowerCut()
	await(problem.NodeDown)
	c.Hosts()[slices.IndexFunc(c.Hosts(), (*Host).Up)].PowerCut()
	await(problem.NoLeader)
	down := slices.DeleteFunc(in.Alerts(), func(a api.Alert) bool { return a.Code != problem.NodeDown })
	if len(down) != 1 || killed.Load() == nil {
		t.Errorf("received %+v", in.Messages())
	}
}

// loseHalf cuts off half of the nodes. The leader declares them down in waves, and the waves of each 30 seconds must
// share a message.
func (l *large) loseHalf() {
	in, addrs := addTarget(l.t, l.Cluster, api.NotifySpec{}, nil), l.fleet.Addrs()
	lost := slices.Sorted(maps.Keys(addrs))[:l.size/2]
	l.allowDown(lost...)
	var side []netip.Addr
	for _, id := range lost {
		side = append(side, addrs[id])
	}
	l.underlay.Split(1, side...)
	l.until("the first of half of the nodes is down", func() bool { return l.ready() < l.size })
	began := time.Now()
	l.until("half of the nodes are down", func() bool { return l.ready() == l.size-len(lost) })
	const sampling = 10 * time.Second // the longest pause between two observations
	most := 1 + int((time.Since(began)+sampling)/(30*time.Second))
	l.until("half of the nodes are reported", func() bool {
		reported := 0
		for _, m := range in.Messages() {
			reported += len(m.Alerts) + m.Omitted
		}
		return reported >= len(lost)
	})
	messages := in.Messages()
	l.t.Logf("%d messages, starting with %q", len(messages), messages[0].Title)
	if len(messages) > most {
		l.t.Errorf("want at most %d messages", most)
	}
}
