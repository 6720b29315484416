package autoscale

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
)

// run is a service whose decisions are carried out at once.
type run struct {
	history
	now     time.Time
	service *api.Service
}

func newRun(replicas uint64, labels ...string) *run {
	s := &api.Service{Scaled: &api.Scaled{Replicas: replicas}}
	s.Spec.Labels, s.Spec.Mode.Replicated = map[string]string{}, &swarm.ReplicatedService{}
	for _, label := range labels {
		name, value, _ := strings.Cut(label, "=")
		s.Spec.Labels[name] = value
	}
	return &run{now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), service: s}
}

// under decides for a while under a load, and returns each new number of replicas. All tasks are measured unless the
// load says how many are.
func (r *run) under(load reading, d time.Duration) (sizes []uint64) {
	for end := r.now.Add(d); r.now.Before(end); {
		r.now = r.now.Add(period)
		measured := load
		if load.Tasks == 0 {
			measured.Tasks = int(r.service.Replicas())
		}
		next := r.decide(r.now, r.service, measured)
		if next.Replicas != r.service.Replicas() {
			sizes = append(sizes, next.Replicas)
		}
		r.service.Scaled = &next
	}
	return sizes
}

func connections(n int64) reading { return reading{Usage: api.Usage{Connections: n}} }

func TestRules(t *testing.T) {
	const byConnections = "shoal.scale.connections=100"
	query := []string{"shoal.scale=0..10", "shoal.scale.query=q", "shoal.scale.query.url=http://p",
		"shoal.scale.query.target=10"}
	idle := api.Usage{Idle: time.Hour, MemoryBytes: 50 << 20}
	for name, row := range map[string]struct {
		run  *run
		load reading
		time time.Duration
		want []uint64
	}{
		"within the tolerance above": {newRun(4, "shoal.scale=2..10", byConnections), connections(440), time.Hour, nil},
		"within the tolerance below": {
			newRun(20, "shoal.scale=2..30", byConnections), connections(1800), time.Hour, nil},
		"above": {
			newRun(4, "shoal.scale=2..10", byConnections), connections(441), period, []uint64{5}},
		"doubles, up to the most": {
			newRun(2, "shoal.scale=2..10", byConnections), connections(1e9), 35 * time.Second, []uint64{4, 8, 10}},
		"not down within five minutes": {
			newRun(8, "shoal.scale=2..10", byConnections), connections(0), 5 * time.Minute, nil},
		"down to the least": {
			newRun(8, "shoal.scale=2..10", byConnections), connections(0), 5*time.Minute + period, []uint64{2}},
		"70% of a processor by default": {
			newRun(2, "shoal.scale=2..10"), reading{Usage: api.Usage{NanoCPUs: 2e9}}, time.Hour, []uint64{3}},
		"the highest need counts": {newRun(2, "shoal.scale=2..10", byConnections, "shoal.scale.memory=100M"),
			reading{Usage: api.Usage{MemoryBytes: 350 << 20}}, time.Hour, []uint64{4}},
		"tasks that are not measured stay": {newRun(8, "shoal.scale=1..10", byConnections),
			reading{Usage: api.Usage{Tasks: 1, Connections: 50}}, time.Hour, nil},
		"requests replace the default CPU target": {newRun(2, "shoal.scale=1..10", "shoal.scale.requests=50"),
			reading{Usage: api.Usage{Requests: 175, NanoCPUs: 9e9}}, time.Hour, []uint64{4}},
		"to zero": {
			newRun(3, "shoal.scale=0..10", "shoal.scale.memory=100M"), reading{Usage: idle}, time.Hour, []uint64{0}},
		"a client keeps the last task": {
			newRun(3, "shoal.scale=0..10"), reading{Usage: api.Usage{Idle: time.Minute}}, time.Hour, []uint64{1}},
		"work keeps the last task": {
			newRun(1, "shoal.scale=0..10"), reading{Usage: api.Usage{Idle: time.Hour, NanoCPUs: 2e8}}, time.Hour, nil},
		"stays at zero":          {newRun(0, "shoal.scale=0..10"), reading{}, time.Hour, nil},
		"a query wakes":          {newRun(0, query...), reading{query: 35}, time.Minute, []uint64{1, 2, 4}},
		"a query lets sleep":     {newRun(4, query...), reading{Usage: idle}, time.Hour, []uint64{0}},
		"a failed query, awake":  {newRun(4, query...), reading{idle, math.NaN()}, time.Hour, nil},
		"a failed query, asleep": {newRun(0, query...), reading{query: math.NaN()}, time.Hour, nil},
	} {
		if got := row.run.under(row.load, row.time); !slices.Equal(got, row.want) {
			t.Errorf("%s: replicas %v, want %v", name, got, row.want)
		}
	}
}

// A node reports the requests that its proxy received even if it runs no task of the service.
func TestRequestsOfAllNodesAddUp(t *testing.T) {
	proxy, worker := api.Usage{Requests: 30}, api.Usage{Tasks: 2, Requests: 12, Idle: time.Minute}
	want := api.Usage{Tasks: 2, Requests: 42, Idle: time.Minute}
	for _, got := range []api.Usage{api.Usage{}.Plus(proxy).Plus(worker), api.Usage{}.Plus(worker).Plus(proxy)} {
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestTheReasonNamesLoadAndTarget(t *testing.T) {
	r := newRun(2, "shoal.scale=2..10", "shoal.scale.connections=100")
	r.under(connections(300), period)
	const want = "scaled from 2 to 3: connections 150 per task, target 100"
	if got := r.service.Scaled.Reason; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestOneCooldownAfterTheLastClient: the time without clients and the time of low load run side by side.
func TestOneCooldownAfterTheLastClient(t *testing.T) {
	r := newRun(1, "shoal.scale=0..3")
	r.under(connections(1), time.Hour)
	for idle := period; idle <= 5*time.Minute; idle += period {
		r.under(reading{Usage: api.Usage{Idle: idle}}, period)
		if asleep := r.service.Asleep(); asleep != (idle == 5*time.Minute) {
			t.Fatalf("after %s without a client: asleep %t", idle, asleep)
		}
	}
}

// TestAnyLoad: a service stays in its range, doubles at most, and keeps what it has needed within its cooldown.
func TestAnyLoad(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := newRun(2, "shoal.scale=2..40", "shoal.scale.connections=10", "shoal.scale.cooldown=30s")
		loads := rapid.SliceOfN(rapid.Int64Range(0, 600), 1, 100).Draw(t, "loads")
		for i, load := range loads {
			had := r.service.Replicas()
			r.under(connections(load), period)
			has, peak := r.service.Replicas(), slices.Max(loads[max(i-5, 0):i+1])
			if has < 2 || has > 40 || has > 2*had || has < had && float64(peak) > float64(has)*10*(1+tolerance) ||
				len(r.peaks) > 7 {
				t.Fatalf("step %d: from %d to %d replicas, %d needs kept", i, had, has, len(r.peaks))
			}
		}
	})
}
