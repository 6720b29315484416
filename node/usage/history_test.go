package usage

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestOtherTasksAreReadOnceInAStep(t *testing.T) {
	m, sample, s := newSampler(t, Task{"a", "db", "a", 1, nil}, Task{"b", "db", "b", 2, nil})
	m.now = time.Unix(1502, 0)
	for range 9 { // from 1507 to 1547
		sample()
	}
	points := s.History("db")
	want := Point{
		At: time.Unix(1545, 0), Tasks: 2, NanoCPUs: 1e9, MemoryBytes: 1400, Connections: 6,
		AcceptedPerSecond: 4, BytesInPerSecond: 20, BytesOutPerSecond: 40,
	}
	if len(points) != 4 || points[0] != (Point{At: time.Unix(1500, 0), Tasks: 2, MemoryBytes: 1400, Connections: 6}) ||
		points[3] != want || m.readings != 2*4 {
		t.Errorf("%d readings gave %+v", m.readings, points)
	}
	if _, tasks := s.Last(); !slices.Equal(tasks, []TaskSample{{"a", "db", 5e8, 700}, {"b", "db", 5e8, 700}}) {
		t.Errorf("the last samples are %+v", tasks)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	h, at := history{}, time.Unix(0, 0)
	add := func(services ...string) {
		points := map[string]Point{}
		for _, id := range services {
			points[id] = Point{Tasks: 1}
		}
		at = at.Add(Step)
		h.add(at, points)
	}
	add("gone")
	for range pointsMax + 5 {
		add("web")
	}
	if len(h) != 1 || len(h["web"]) != pointsMax || cap(h["web"]) != pointsMax {
		t.Fatalf("%d services, web has %d points and room for %d", len(h), len(h["web"]), cap(h["web"]))
	}
	at = at.Add(-10 * Step)
	if add("web"); len(h["web"]) != pointsMax-9 {
		t.Errorf("%d points after the clock was set back", len(h["web"]))
	}
	var many []string
	for i := range servicesMax + 1 {
		many = append(many, strconv.Itoa(i))
	}
	if add(many...); len(h) != servicesMax || h["web"] != nil {
		t.Errorf("%d services, of which one without tasks has %d points", len(h), len(h["web"]))
	}
}

func TestSumOfNodes(t *testing.T) {
	at := func(step int64) time.Time { return time.Unix(36000+15*step, 0) }
	one := []Point{{At: at(-300), Tasks: 9}, {At: at(0), Tasks: 1}, {At: at(2), Tasks: 1}, {At: at(3), Tasks: 1}}
	two := []Point{{At: at(0), Tasks: 2}, {At: at(999), Tasks: 9}}
	for after, want := range map[time.Duration][]int{Period: {3, 0, 1}, settled: {3, 0, 1, 1}} {
		var got []int
		for i, p := range Sum(at(3).Add(after), one, two) {
			if got = append(got, p.Tasks); !p.At.Equal(at(int64(i))) {
				t.Errorf("point %d is at %s", i, p.At)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s after the last point: %v tasks, want %v", after, got, want)
		}
	}
	if got := Sum(at(0)); len(got) != 0 {
		t.Errorf("no node has %+v", got)
	}
}
