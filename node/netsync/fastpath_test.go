package netsync

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/fastpath"
	"shoal/overlay/vxlan"
)

// unreached is a fast path that reaches all nodes but these.
type unreached []netip.Addr

func (unreached) Apply(context.Context, fastpath.Desired, bool) ([]string, error) { return nil, nil }
func (unreached) NeedsPreload(fastpath.Desired) bool                              { return false }
func (unreached) Preload(fastpath.Desired)                                        {}
func (unreached) Attach(context.Context) error                                    { return nil }
func (unreached) Differences(context.Context, fastpath.Desired) ([]string, error) { return nil, nil }
func (unreached) SetFrontends([]*fastpath.Frontend) error                         { return nil }
func (unreached) Intact(bool) bool                                                { return true }
func (unreached) SetLease(time.Duration) error                                    { return nil }
func (unreached) Traffic() ([]fastpath.Traffic, error)                            { return nil, nil }
func (unreached) SilentNodes() <-chan netip.Addr                                  { return nil }
func (u unreached) SlowPathNodes() []netip.Addr                                   { return slices.Clone(u) }

// TestFastPathLimits: a node whose programs carry nothing says why, also if its kernel can run them.
func TestFastPathLimits(t *testing.T) {
	own, other := netip.MustParseAddr("10.77.0.1"), netip.MustParseAddr("10.77.0.2")
	for _, row := range []struct {
		name  string
		self  plan.Self
		err   error
		why   string
		nodes []netip.Addr
	}{
		{"one node behind a VPN", plan.Self{VTEP: own}, nil, "", []netip.Addr{other}},
		{"IPv6", plan.Self{VTEP: netip.MustParseAddr("fd00::1")}, nil, "", []netip.Addr{own, other}},
		{"checksums", plan.Self{VTEP: own, SoftwareChecksums: true}, nil,
			"the NIC's checksum offload is faulty, and the eBPF fast path cannot compute checksums", nil},
		{"an error", plan.Self{VTEP: own}, errors.New("no memory"), "no memory", nil},
	} {
		f := &Syncer{cfg: Config{Self: row.self, FastPath: unreached{own, other}}}
		f.current.fastPathErr = row.err
		if why, nodes := f.FastPathLimits(); why != row.why || !slices.Equal(nodes, row.nodes) {
			t.Errorf("%s: %q and %v", row.name, why, nodes)
		}
	}
}

// looks is a fast path that notes whether the last call had to look at all links.
type looks struct {
	unreached
	full bool
}

func (l *looks) Apply(_ context.Context, _ fastpath.Desired, full bool) ([]string, error) {
	l.full = full
	return nil, nil
}

// TestFastPathLooksAtRemadeLinks: a link that is made again has another index. The fast path would send frames to the
// old one, because the desired links have not changed.
func TestFastPathLooksAtRemadeLinks(t *testing.T) {
	b, fast := newBed(t), &looks{}
	b.cfg.FastPath = fast
	other := endpoint.New("n2", 1)
	addr := netip.MustParseAddr("10.0.1.200")
	step := func(name string) {
		t.Helper()
		addr = addr.Next()
		r := other.Set(name, endpoint.Value{VTEP: netip.MustParseAddr("192.0.2.2"), Attachments: []endpoint.Attachment{
			{NetworkID: "net0", MAC: fmt.Sprintf("02:42:0a:00:01:%02x", addr.As4()[3]), Addrs: []netip.Addr{addr}}}})
		b.table.Merge(endpoint.Delta{Records: []endpoint.Record{r}})
		if err := b.step(t.Context()); (err != nil) != (b.kernel.refuse["wire"] != nil) {
			t.Fatalf("%s: %v", name, err)
		}
	}
	if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	if step("a peer"); fast.full {
		t.Error("the fast path looked at all links although only a peer is new")
	}
	tunnel := vxlan.LinkID{Namespace: "/run/ns/net-net0", Name: "vx4097"}
	if err := b.kernel.links.Apply(t.Context(), []vxlan.Op{vxlan.DelLink{LinkID: tunnel}}); err != nil {
		t.Fatal(err)
	}
	if step("a peer without a tunnel"); !fast.full {
		t.Error("the fast path did not look for the tunnel that was made again")
	}
	b.kernel.refuse["wire"] = errors.New("no memory")
	step("a refused peer")
	b.kernel.refuse["wire"] = nil
	if step("a peer after an error"); !fast.full {
		t.Error("the fast path did not look for links that were made after an error")
	}
}

// slowLoader is a fast path whose first programs load until the test closes loaded.
type slowLoader struct {
	unreached
	loading, loaded, applied chan struct{}
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (l *slowLoader) NeedsPreload(fastpath.Desired) bool { return !isClosed(l.loaded) }

func (l *slowLoader) Preload(fastpath.Desired) {
	if !isClosed(l.loading) {
		close(l.loading)
	}
	<-l.loaded
}

func (l *slowLoader) Apply(_ context.Context, _ fastpath.Desired, full bool) ([]string, error) {
	if full && !isClosed(l.applied) {
		close(l.applied)
	}
	return nil, nil
}

func TestProgramsLoadForTheFirstTaskWithoutDelayingIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBed(t)
		fast := &slowLoader{loading: make(chan struct{}), loaded: make(chan struct{}), applied: make(chan struct{})}
		b.cfg.FastPath = fast
		go b.Run(t.Context())
		time.Sleep(time.Minute)
		if isClosed(fast.loading) {
			t.Error("a node without tasks loads programs")
		}
		if _, err := b.Connect(t.Context(), aTask("t1", "10.0.1.3/24")); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if !isClosed(fast.loading) || isClosed(fast.applied) {
			t.Errorf("with a task: loading %t, applied %t", isClosed(fast.loading), isClosed(fast.applied))
		}
		close(fast.loaded)
		time.Sleep(time.Second)
		if !isClosed(fast.applied) {
			t.Error("the loaded programs were not attached")
		}
	})
}

func TestOverdueLoadIsReportedUntilItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBed(t)
		fast := &slowLoader{loading: make(chan struct{}), loaded: make(chan struct{}), applied: make(chan struct{})}
		var reported atomic.Bool
		b.cfg.FastPath = fast
		b.cfg.Report = func(check string, found []api.Condition) {
			if check == "fast path" {
				reported.Store(len(found) == 1 && found[0].Code == problem.NetworkSlow)
			}
		}
		go b.Run(t.Context())
		if _, err := b.Connect(t.Context(), aTask("t1", "10.0.1.3/24")); err != nil {
			t.Error(err)
		}
		expectAfter := func(d time.Duration, want bool, state string) {
			time.Sleep(d)
			if reported.Load() != want {
				t.Errorf("a load that %s: reported is %t", state, !want)
			}
		}
		expectAfter(preloadOverdue-time.Second, false, "is in time")
		expectAfter(time.Hour, true, "hangs")
		close(fast.loaded)
		expectAfter(time.Second, false, "has ended")
	})
}
