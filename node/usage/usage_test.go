package usage

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
)

// machine is a node whose tasks each use half a processor and 1,000 bytes, 300 of them for files that nobody uses.
type machine struct {
	now      time.Time
	totals   Totals
	tasks    []Task
	clients  int
	rang     bool
	bells    int
	messages [][]string
}

func (m *machine) Totals() (Totals, error)     { return m.totals, nil }
func (m *machine) Clients(string) (int, error) { return m.clients, nil }
func (m *machine) Listen(string) (Bell, error) { m.bells++; return m, nil }
func (m *machine) Close() error                { m.bells--; return nil }

func (m *machine) Rang() (rang bool, _ error) {
	rang, m.rang = m.rang, false
	return rang, nil
}

func (m *machine) stats(_ context.Context, id string) (s container.StatsResponse, err error) {
	if id == "ended" {
		return s, errors.New("not running")
	}
	s.Read, s.CPUStats.CPUUsage.TotalUsage = m.now, uint64(m.now.UnixNano()/2)
	s.MemoryStats = container.MemoryStats{Usage: 1000, Stats: map[string]uint64{"inactive_file": 300}}
	return s, nil
}

func newSampler(t *testing.T, tasks ...Task) (*machine, func() []api.Usage, *Sampler) {
	m := &machine{now: time.Unix(1000, 0), tasks: tasks}
	s := New(Config{
		Machine: m, Tasks: func() []Task { return m.tasks }, Stats: m.stats, Limits: DefaultLimits,
		Changed: func(messages []string) { m.messages = append(m.messages, messages) },
		Logger:  slog.New(slog.DiscardHandler),
	})
	return m, func() []api.Usage {
		m.now = m.now.Add(Period)
		s.sampleNode()
		s.sampleTasks(t.Context(), m.now)
		return s.Usage()
	}, s
}

func TestTasksAddUpFromTheirSecondSample(t *testing.T) {
	p := api.ScalePolicy{Min: 1, Max: 5, Connections: 1}
	m, sample, _ := newSampler(t, Task{"a", "web", "a", p}, Task{"b", "web", "b", p}, Task{"c", "web", "ended", p})
	m.clients = 7
	if got := sample(); got != nil {
		t.Errorf("the first sample is %+v", got)
	}
	want := []api.Usage{{ServiceID: "web", Tasks: 2, NanoCPUs: 1e9, MemoryBytes: 1400, Connections: 14}}
	if got := sample(); !slices.Equal(got, want) || m.bells != 0 {
		t.Errorf("%+v with %d bells, want %+v", got, m.bells, want)
	}
}

func TestIdleEndsWithEveryClient(t *testing.T) {
	m, sample, _ := newSampler(t, Task{"a", "web", "a", api.ScalePolicy{Max: 5}})
	sample()
	for i, step := range []struct {
		rang    bool
		clients int
		want    time.Duration
	}{{false, 0, Period}, {false, 0, 2 * Period}, {true, 0, 0}, {false, 0, Period}, {false, 1, 0}} {
		m.rang, m.clients = step.rang, step.clients
		if got := sample()[0].Idle; got != step.want {
			t.Errorf("step %d: idle for %s, want %s", i, got, step.want)
		}
	}
	if m.tasks = nil; sample() != nil || m.bells != 0 {
		t.Errorf("%d bells keep the namespaces of ended tasks", m.bells)
	}
}

func TestANodeIsBusyForLongOrNotAtAll(t *testing.T) {
	m, sample, s := newSampler(t)
	for i, step := range []struct {
		cpu, memory float64
		samples     int
		want        bool
	}{
		{0, 0.5, 20, false}, {1, 0.5, 10, false}, {1, 0.5, 2, true}, {0.85, 0.5, 20, true}, {0.5, 0.5, 12, false},
		{0, 0.91, 1, true}, {0, 0.85, 5, true}, {0, 0.8, 1, false},
	} {
		for range step.samples {
			m.totals = Totals{m.totals.BusySeconds + step.cpu, m.totals.AllSeconds + 1, step.memory}
			sample()
		}
		if s.Busy() != step.want {
			t.Errorf("step %d: busy is %t", i, s.Busy())
		}
	}
	if len(m.messages) != 4 {
		t.Errorf("the managers were told %q", m.messages)
	}
}

func TestLimitsAsTyped(t *testing.T) {
	for text, want := range map[string]string{
		"cpu=80%,memory=95%": "cpu=80%,memory=95%", " Memory = 5 % \r": "memory=5%", "cpu=1": "cpu=1%", "OFF": "off",
		"": "", "cpu=0%": "", "cpu=101%": "", "disk=9%": "", "cpu=5%,cpu=6%": "", "cpu=0.9": "",
	} {
		var l Limits
		if err := l.Set(text); (err != nil) != (want == "") || err == nil && l.String() != want {
			t.Errorf("%q is %s: %v", text, l.String(), err)
		}
	}
}

func TestTheKernelHasTotals(t *testing.T) {
	got, err := Kernel{}.Totals()
	if err != nil || got.BusySeconds <= 0 || got.BusySeconds >= got.AllSeconds || got.MemoryUsed <= 0 ||
		got.MemoryUsed >= 1 {
		t.Errorf("%+v, %v", got, err)
	}
}
