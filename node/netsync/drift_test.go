package netsync

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/overlay/vxlan"
)

// TestDamageShowsAndIsRemembered: an entry that somebody deletes appears in Drift until the next full step, and then
// in Repairs.
func TestDamageShowsAndIsRemembered(t *testing.T) {
	b := newBed(t)
	b.record("t1", "10.0.1.3")
	if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	ns := b.Locals()[0].Namespace
	clean := func(when string) {
		t.Helper()
		if got, err := b.Drift(t.Context()); err != nil || len(got) > 0 {
			t.Errorf("%s there is drift: %q %v", when, got, err)
		}
	}
	clean("after the first step")
	if last, total := b.Repairs(); len(last) > 0 || total[PartBalancer] != 0 {
		t.Errorf("what the first step made counts as repaired: %+v %v", last, total)
	}
	b.kernel.translations[ns] = hostfirewall.Firewall{}
	b.kernel.balancer.Flush(ns)
	drift, err := b.Drift(t.Context())
	text := strings.Join(drift, "\n")
	for _, want := range []string{"translate by ", "add service 10.0.1.2 (web) rr", "add backend 10.0.1.3"} {
		if err != nil || !strings.Contains(text, want) {
			t.Errorf("%q does not show (%v):\n%s", want, err, text)
		}
	}
	b.fullSync = time.Time{} // forces a full step
	if err := b.step(t.Context()); err != nil {
		t.Fatal(err)
	}
	clean("after the repair")
	last, total := b.Repairs()
	if len(last) != 2 || total[PartBalancer] != 2 || last[0].Namespace != ns ||
		last[1].Change != "add service 10.0.1.2 (web) rr" {
		t.Errorf("repairs are %+v, %v", last, total)
	}
}

func TestRepairsAreBounded(t *testing.T) {
	var r repairs
	for range repairsKept + 10 {
		r.note(PartOverlay, "", "x")
	}
	if len(r.last) != repairsKept || r.total[PartOverlay] != repairsKept+10 {
		t.Errorf("%d kept of %v", len(r.last), r.total)
	}
}

// TestProgrammed: only a step with a changed desired state reports its duration.
func TestProgrammed(t *testing.T) {
	b := newBed(t)
	told := 0
	b.cfg.Programmed = func(time.Duration) { told++ }
	for _, change := range []bool{true, false} {
		if change {
			b.record("t1", "10.0.1.3")
			if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
				t.Fatal(err)
			}
		} else if err := b.step(t.Context()); err != nil {
			t.Fatal(err)
		}
		b.reportProgrammed(time.Millisecond)
	}
	if told != 1 {
		t.Errorf("told %d times", told)
	}
}

// Ending a task deletes its namespace between two steps. That is not drift, whatever else the next full step changes.
func TestOwnChangesAreNoRepairs(t *testing.T) {
	for name, next := range map[string][]*api.Task{
		"the last task ends":           nil,
		"another task replaces it":     {aTask("t2", "10.0.1.4/24")},
		"the same task connects again": {aTask("t1", "10.0.1.3/24")},
	} {
		b := newBed(t)
		if err := errors.Join(b.attach(t, aTask("t1", "10.0.1.3/24")), b.Disconnect(t.Context(), "t1")); err != nil {
			t.Fatal(err)
		}
		b.fullSync = time.Time{}
		if err := b.attach(t, next...); err != nil {
			t.Fatal(err)
		}
		if last, _ := b.Repairs(); len(last) > 0 {
			t.Errorf("%s: %d repairs, such as %+v", name, len(last), last[0])
		}
	}
}

func TestDriftCountsWhileATaskEnds(t *testing.T) {
	b := newBed(t)
	if err := b.attach(t, aTask("t1", "10.0.1.3/24"), aTask("t2", "10.0.1.4/24")); err != nil {
		t.Fatal(err)
	}
	link := vxlan.DelLink{LinkID: vxlan.LinkID{Namespace: "/run/ns/net-net0", Name: vxlan.TunnelName(4097)}}
	err := b.kernel.links.Apply(t.Context(), []vxlan.Op{link})
	if err = errors.Join(err, b.Disconnect(t.Context(), "t1")); err != nil {
		t.Fatal(err)
	}
	b.fullSync = time.Time{}
	if err := b.step(t.Context()); err != nil {
		t.Fatal(err)
	}
	last, _ := b.Repairs()
	other := func(r Repair) bool { return !strings.Contains(r.Change, link.Name) }
	if len(last) == 0 || slices.ContainsFunc(last, other) {
		t.Errorf("the repairs must name only %s: %+v", link.Name, last)
	}
}

func TestDriftIsUnavailableBeforeTheFirstStep(t *testing.T) {
	b := newBed(t)
	b.cfg.FastPath = unreached{}
	if got, err := b.Drift(t.Context()); api.KindOf(err) != api.Unavailable {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestRepairConditionNamesOneRepairPerPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Syncer
		s.repairs.note(PartOverlay, "", "add the link")
		first := s.RepairCondition()
		if !strings.HasSuffix(first.Message, "was: add the link") {
			t.Errorf("the notice does not name the repair: %q", first.Message)
		}
		time.Sleep(examplePeriod - time.Second)
		for range repairsKept {
			s.repairs.note(PartOverlay, "", "add a route")
		}
		if got := s.RepairCondition(); got != first {
			t.Errorf("the notice changed within one period: %q", got.Message)
		}
		time.Sleep(time.Second)
		s.repairs.note(PartBalancer, "/run/netns/web", "add the backend")
		next := s.RepairCondition()
		if !strings.HasSuffix(next.Message, "/run/netns/web: add the backend") {
			t.Errorf("the notice does not name the repair of the next period: %q", next.Message)
		}
		if next.Object == "" || next.Object != first.Object {
			t.Errorf("the problem's ID would change: its objects are %q and %q", first.Object, next.Object)
		}
	})
}
