package leader

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

var bigSubnet = swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.8.0.0/16")}

// grown returns a cluster of 100 nodes with services of 5 running tasks.
func grown(b *testing.B, services int) *model {
	m := newModel(b, 100)
	m.network("app")
	for i := range services {
		spec := replicatedSpec(fmt.Sprint("s", i), 5)
		if i%20 == 0 {
			spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "app-id"}}
		}
		m.create(spec)
	}
	m.settle(time.Minute)
	return m
}

// BenchmarkOneStatusChange measures what one failed task costs the planners. That must not depend on the size of the
// rest of the state.
func BenchmarkOneStatusChange(b *testing.B) {
	for _, services := range []int{50, 500} {
		b.Run(fmt.Sprint(services*5, " tasks"), func(b *testing.B) {
			m := grown(b, services)
			tasks := m.view().TasksByService("s1-id")
			b.ResetTimer()
			for i := range b.N {
				b.StopTimer()
				m.now = m.now.Add(time.Millisecond)
				m.report(tasks[i%5], swarm.TaskStateRunning)
				b.StartTimer()
				if err := m.s.advance(context.Background()); err != nil {
					b.Fatal(err)
				}
				if ops := m.s.round(m.now); len(ops) != 0 {
					b.Fatal(describe(ops))
				}
			}
		})
	}
}

// fill gives the network running tasks of a service, which have all of its addresses but so many, here and there.
func (m *model) fill(id string, free int) {
	tasks := 1<<16 - 3 - free
	old := m.create(replicatedSpec("old", uint64(tasks)))
	n := m.view().Network(id)
	var ops []api.Op
	for i := range tasks {
		at := 2 + i*(1<<16-3)/tasks
		t := orchestrate.NewTask(m.now, fmt.Sprintf("old%05d", i), m.view().Service(old), i+1, fmt.Sprint("n", i%100+1))
		t.Status.State = swarm.TaskStateRunning
		addr := netip.AddrFrom4([4]byte{10, 8, byte(at >> 8), byte(at)})
		t.NetworksAttachments = []swarm.NetworkAttachment{
			{Network: n.Network, Addresses: []netip.Prefix{netip.PrefixFrom(addr, 16)}}}
		ops = append(ops, api.Create(t))
	}
	m.index++
	if err := m.store.Commit(m.index, m.now, ops); err != nil {
		m.t.Fatalf("fill the network: %v", err)
	}
}

// BenchmarkRoundOf1000Tasks measures one round that creates a thousand tasks, gives them addresses and places them on
// a hundred nodes.
func BenchmarkRoundOf1000Tasks(b *testing.B) {
	for name, free := range map[string]int{"empty subnet": 0, "nearly full subnet": 1500} {
		b.Run(name, func(b *testing.B) {
			b.StopTimer()
			m := newModel(b, 100)
			m.network("big", bigSubnet)
			m.plan()
			if free > 0 {
				m.fill("big-id", free)
			}
			for range b.N {
				m.elect()
				m.plan()
				var ids []string
				for _, name := range []string{"a", "b"} { // a service gets at most 500 tasks in a round
					spec := replicatedSpec(name, 500)
					spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "big-id"}}
					ids = append(ids, m.create(spec))
				}
				if err := m.s.advance(context.Background()); err != nil {
					b.Fatal(err)
				}
				b.StartTimer()
				if got := len(m.s.round(m.now)); got != 1002 {
					b.Fatal(got)
				}
				b.StopTimer()
				for _, id := range ids {
					m.commit(api.Delete(m.view().Service(id)))
				}
			}
		})
	}
}

// BenchmarkLargeService measures all rounds that create and place 20,000 tasks of one service, without the commits.
func BenchmarkLargeService(b *testing.B) {
	b.StopTimer()
	for range b.N {
		m := newModel(b, 1000)
		m.plan()
		m.create(replicatedSpec("many", 20_000))
		for {
			if err := m.s.advance(b.Context()); err != nil {
				b.Fatal(err)
			}
			b.StartTimer()
			ops := m.s.round(m.now)
			b.StopTimer()
			if len(ops) == 0 {
				break
			}
			m.index++
			if err := m.store.Commit(m.index, m.now, ops); err != nil {
				b.Fatal(err)
			}
		}
	}
}
