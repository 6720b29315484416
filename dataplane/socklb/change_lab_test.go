//go:build lab

package socklb

import (
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// many returns services with five backends each.
func many(ns string, services int) lb.Desired {
	d := lb.Desired{Namespace: ns, FromSockets: true}
	for i := range services {
		s := &lb.Service{Frontend: lb.Frontend{Addr: netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})}}
		for j := range 5 {
			addr := netip.AddrFrom4([4]byte{10, 2 + byte(j), byte(i >> 8), byte(i)})
			s.Backends = append(s.Backends, lb.Backend{Addr: addr})
		}
		d.Services = append(d.Services, s)
	}
	return d
}

// After a series of changes that do not read the kernel, the service table and the nftables table must be the same as
// after a full Apply.
func TestLabIncrementalApplyMatchesFullApply(t *testing.T) {
	need.Feature(t, "socket-hooks", Probe(t.Context()))
	ns := filepath.Join(t.TempDir(), "ns")
	if err := netns.Create(ns); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = netns.Delete(ns) })
	d, desired := newDriver(t), many(ns, 9)
	if _, err := d.Apply(t.Context(), desired); err != nil {
		t.Fatal(err)
	}
	all := desired.Services
	for i, services := range [][]*lb.Service{
		all[1:], all, all[:4], append(all[:2:2], all[5:]...), all, many(ns, 40).Services, all, all, nil, all} {
		desired.Services = services
		n, err := d.Apply(t.Context(), desired, lb.Incremental)
		if err != nil || (n == 0) != (i == 7) {
			t.Fatalf("change %d: %d objects, %v", i, n, err)
		}
		have, err := d.Read(t.Context(), ns)
		want, _ := desired.Normalize()
		if ops := lb.Plan(want, have); err != nil || len(ops) > 0 {
			t.Fatalf("change %d leaves %v, %v", i, ops, err)
		}
		requireNFTElements(t, desired)
	}
	desired.Services = all[:8]
	if _, err := d.Apply(t.Context(), desired, lb.Incremental); err != nil {
		t.Fatal(err)
	}
	ctx := lb.WithDriftReport(t.Context(), func(text string) { t.Errorf("a change of ours is reported: %s", text) })
	if n, err := d.Apply(ctx, desired); err != nil || n > 0 {
		t.Errorf("read again: %d objects, %v", n, err)
	}
	if bpf, nft := asApplied(d, desired); !bpf || !nft {
		t.Errorf("after a change the hooks' table is right: %t, and what does not pass them: %t", bpf, nft)
	}
}

// requireOthers fails the test unless the nftables table has the set elements of the desired state.
func requireNFTElements(t *testing.T, desired lb.Desired) {
	t.Helper()
	want := netfilter.Table{Layout: netfilter.Layout{Table: Table}}
	if len(desired.Services) > 0 {
		want.Layout, want.Elements = nftLayout(conntrackNeedsOf(desired), false), nftElements(desired, hasSCTP())
	}
	c, err := netfilter.Open(desired.Namespace)
	if err != nil {
		t.Fatal(err)
	}
	differs, err := c.Compare(t.Context(), want)
	if err = errors.Join(err, c.Close()); err != nil || differs.Len() > 0 {
		t.Fatalf("table %s differs in %d objects: %v", Table, differs.Len(), err)
	}
}

// TestLabPingAndSCTPFollowBackends checks that an incremental change of backends applies to pings and SCTP
// immediately. The node confirms the change when Apply returns, and the task is then reported as running or stopped.
func TestLabPingAndSCTPFollowBackends(t *testing.T) {
	first, d := newNamespace(t)
	second, _ := newNamespace(t)
	before := hasSCTP
	hasSCTP = func() bool { return true }
	t.Cleanup(func() { hasSCTP = before })
	services := many("", 2).Services
	all := services[0].Backends
	apply := func(backends []lb.Backend) {
		t.Helper()
		list := []*lb.Service{{Frontend: services[0].Frontend, Backends: backends}, services[1]}
		for _, ns := range []string{first, second} {
			desired := lb.Desired{Namespace: ns, FromSockets: true, Services: list}
			if _, err := d.Apply(t.Context(), desired, lb.Incremental); err != nil {
				t.Fatal(err)
			}
			requireNFTElements(t, desired)
		}
	}
	apply(nil)
	apply(all[:1])
	apply(all)
	for i := range all {
		apply(append([]lb.Backend{{Addr: all[i].Addr, Draining: true}}, all[i+1:]...))
		apply(all[i+1:])
	}
	if err := netns.Do(first, deleteTable); err != nil {
		t.Fatal(err)
	}
	apply(all) // repairs the deleted table
}

// BenchmarkOneBackend drains one backend of one service among many, as the syncer does between two looks at the kernel,
// for one client task and for ten on the same network. It measures until the last of them has the change.
func BenchmarkOneBackend(b *testing.B) {
	need.Feature(b, "socket-hooks", Probe(b.Context()))
	for _, tasks := range []int{1, 10} {
		for _, services := range []int{10, 1000, 10000} {
			b.Run(fmt.Sprintf("services=%d/tasks=%d", services, tasks), func(b *testing.B) {
				drainOne(b, newDriver(b), services, tasks)
			})
		}
	}
}

func drainOne(b *testing.B, d *Driver, services, tasks int) {
	desired := make([]lb.Desired, tasks)
	list := many("", services).Services
	for i := range desired {
		ns := filepath.Join(b.TempDir(), "ns")
		if err := netns.Create(ns); err != nil {
			b.Fatal(err)
		}
		defer netns.Delete(ns)
		desired[i] = lb.Desired{Namespace: ns, FromSockets: true, Services: list}
		if _, err := d.Apply(b.Context(), desired[i]); err != nil {
			b.Fatal(err)
		}
	}
	var took []time.Duration
	for i := 0; b.Loop(); i++ {
		list = slices.Clone(list)
		changed := *list[services/2]
		changed.Backends = slices.Clone(changed.Backends)
		changed.Backends[0].Draining = i%2 == 0
		list[services/2] = &changed
		began := time.Now()
		for _, one := range desired {
			one.Services = list
			if n, err := d.Apply(b.Context(), one, lb.Incremental); n != 1 || err != nil {
				b.Fatal(n, err)
			}
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds()), "p50-µs")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "p99-µs")
}

// BenchmarkNothingChanged applies the same state again, as the syncer does every two seconds.
func BenchmarkNothingChanged(b *testing.B) {
	need.Feature(b, "socket-hooks", Probe(b.Context()))
	for _, services := range []int{10, 1000, 10000} {
		b.Run(fmt.Sprintf("services=%d", services), func(b *testing.B) {
			ns := filepath.Join(b.TempDir(), "ns")
			if err := netns.Create(ns); err != nil {
				b.Fatal(err)
			}
			defer netns.Delete(ns)
			d := newDriver(b)
			for i := 0; i < 2 || b.Loop(); i++ {
				if n, err := d.Apply(b.Context(), many(ns, services)); i > 0 && n != 0 || err != nil {
					b.Fatal(n, err)
				}
			}
		})
	}
}
