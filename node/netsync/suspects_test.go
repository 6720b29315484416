package netsync

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/overlay/fastpath"
	"shoal/overlay/vxlan"
)

// monitor is a Monitor whose notifications come from the test. Like the real one, it reports a newly watched namespace
// and loses notifications for a namespace that it does not watch.
type monitor struct{ notified map[string]bool }

func (m *monitor) Changed(namespaces map[string][]string) (changed []string, _ error) {
	before := m.notified
	m.notified = map[string]bool{}
	for path := range namespaces {
		if notified, watched := before[path]; notified || !watched {
			changed = append(changed, path)
		}
		m.notified[path] = false
	}
	return changed, nil
}

func (m *monitor) Forget(namespace string) { delete(m.notified, namespace) }
func (m *monitor) Close()                  { clear(m.notified) }

// withTraits is the fake load balancer with the traits of a real driver.
type withTraits struct {
	lb.Driver
	traits lb.Traits
}

func (w withTraits) Traits() lb.Traits { return w.traits }

// monitoredBed returns a syncer with a monitor and with tasks t0, t1 and so on, all of which it has verified.
func monitoredBed(t *testing.T, tasks int, traits lb.Traits) (*bed, *monitor) {
	b, m := newBed(t), &monitor{}
	b.cfg.Monitor, b.suspects.all, b.cfg.Balancer = m, false, withTraits{b.cfg.Balancer, traits}
	b.record("t0", "10.0.1.10")
	var all []*api.Task
	for i := range tasks {
		all = append(all, aTask(fmt.Sprint("t", i), fmt.Sprintf("10.0.1.%d/24", 10+i)))
	}
	if err := b.attach(t, all...); err != nil {
		t.Fatal(err)
	}
	b.fullStep(t)
	return b, m
}

// fullStep runs a full step and returns its calls to the drivers and the task namespaces that it read.
func (b *bed) fullStep(t *testing.T) (calls, read []string) {
	t.Helper()
	b.kernel.taken()
	clear(b.kernel.links.Reads)
	b.fullSync = time.Time{}
	if err := b.step(t.Context()); err != nil {
		t.Fatal(err)
	}
	return b.kernel.taken(), b.tasksRead()
}

func (b *bed) tasksRead() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(b.kernel.links.Reads)),
		func(path string) bool { return !strings.Contains(path, "task-") })
}

// damage removes a task's interface, firewall and load balancer.
func (b *bed) damage(t *testing.T, namespace string) {
	t.Helper()
	eth0 := vxlan.DelLink{LinkID: vxlan.LinkID{Namespace: namespace, Name: "eth0"}}
	if err := b.kernel.links.Apply(t.Context(), []vxlan.Op{eth0}); err != nil {
		t.Fatal(err)
	}
	b.kernel.translations[namespace] = hostfirewall.Firewall{}
	b.kernel.balancer.Flush(namespace)
}

func (b *bed) wantNoDrift(t *testing.T) {
	t.Helper()
	if drift, err := b.Drift(t.Context()); err != nil || len(drift) > 0 {
		t.Errorf("drift remains: %q, %v", drift, err)
	}
}

func TestIdleStepDoesNotDependOnTheNumberOfTasks(t *testing.T) {
	for name, c := range map[string]struct {
		traits lb.Traits
		calls  int
	}{
		"nftables": {lb.Traits{}, 0},
		"eBPF":     {lb.Traits{SocketsOnly: true}, 1},
		"IPVS":     {lb.Traits{NoNotifications: true}, 20},
	} {
		b, _ := monitoredBed(t, 20, c.traits)
		if calls, read := b.fullStep(t); len(calls) != c.calls || len(read) > 0 {
			t.Errorf("%s: an idle step did %q and read %q, want %d calls", name, calls, read, c.calls)
		}
	}
}

func TestNotifiedNamespaceIsRepairedAlone(t *testing.T) {
	b, m := monitoredBed(t, 5, lb.Traits{})
	path := b.NamespacePath("t3")
	b.damage(t, path)
	if drift, err := b.Drift(t.Context()); err != nil || len(drift) == 0 {
		t.Errorf("Drift relies on earlier reads: %q, %v", drift, err)
	}
	m.notified[path] = true
	if _, read := b.fullStep(t); !slices.Equal(read, []string{path}) {
		t.Errorf("the step read %q", read)
	}
	b.wantNoDrift(t)
	if _, total := b.Repairs(); total[PartOverlay] == 0 || total[PartBalancer] == 0 {
		t.Errorf("the repairs are not recorded: %v", total)
	}
}

func TestNotificationWaitsForAThoroughStep(t *testing.T) {
	b, m := monitoredBed(t, 2, lb.Traits{})
	path := b.NamespacePath("t1")
	b.damage(t, path)
	m.notified[path], b.pace.next = true, time.Now().Add(time.Hour)
	b.fullStep(t)
	b.pace.next = time.Time{}
	b.fullStep(t)
	b.wantNoDrift(t)
}

func TestStartingATaskReadsNoOtherTask(t *testing.T) {
	b, _ := monitoredBed(t, 20, lb.Traits{})
	clear(b.kernel.links.Reads)
	if err := b.attach(t, aTask("new", "10.0.1.99/24")); err != nil {
		t.Fatal(err)
	}
	if read := b.tasksRead(); !slices.Equal(read, []string{b.NamespacePath("new")}) {
		t.Errorf("the step read %q", read)
	}
	b.wantNoDrift(t)
}

func TestSweepsRepairWhatTheMonitorMisses(t *testing.T) {
	const sweeps = 2
	b, _ := monitoredBed(t, sweeps*sweepTasks, lb.Traits{})
	for _, l := range b.Locals() {
		b.kernel.translations[l.Namespace] = hostfirewall.Firewall{}
	}
	for range sweeps {
		b.suspects.swept = b.suspects.swept.Add(-sweepInterval)
		if _, read := b.fullStep(t); len(read) != sweepTasks {
			t.Errorf("a sweep read %d tasks, want %d", len(read), sweepTasks)
		}
	}
	b.wantNoDrift(t)
}

func TestDamageToAllSocketBalancersIsRepairedInOneStep(t *testing.T) {
	b, _ := monitoredBed(t, 10, lb.Traits{SocketsOnly: true})
	for _, l := range b.Locals() {
		b.kernel.balancer.Flush(l.Namespace)
	}
	b.fullStep(t)
	b.wantNoDrift(t)
}

func TestDisconnectReleasesTheWatch(t *testing.T) {
	b, m := monitoredBed(t, 1, lb.Traits{})
	if err := b.Disconnect(t.Context(), "t0"); err != nil {
		t.Fatal(err)
	}
	if _, watched := m.notified[b.NamespacePath("t0")]; watched {
		t.Error("the monitor keeps the deleted namespace alive")
	}
}

// damagedFastPath is a fast path that reports drift until it is applied in full.
type damagedFastPath struct {
	unreached
	damaged bool
}

func (d *damagedFastPath) Intact(bool) bool { return !d.damaged }

func (d *damagedFastPath) Apply(_ context.Context, _ fastpath.Desired, full bool) (changes []string, _ error) {
	if full && d.damaged {
		changes, d.damaged = []string{"fast path: attach to_task"}, false
	}
	return changes, nil
}

func TestFastPathIsRepairedWithoutANotification(t *testing.T) {
	b, _ := monitoredBed(t, 1, lb.Traits{})
	fast := &damagedFastPath{}
	b.cfg.FastPath = fast
	b.fullStep(t)
	fast.damaged = true
	b.fullStep(t)
	if last, _ := b.Repairs(); fast.damaged || len(last) != 1 {
		t.Errorf("still damaged: %t, repairs: %v", fast.damaged, last)
	}
}
