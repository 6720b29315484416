package dispatch

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/fsm"
)

// encoding makes the fixture encode proposals as Raft does, so that it refuses what a log entry cannot hold.
func encoding(f *fixture) *fixture {
	propose := f.Dispatcher.cfg.Propose
	f.Dispatcher.cfg.Propose = func(ctx context.Context, ops []api.Op) error {
		entry, err := fsm.Encode(fsm.Command{Now: time.Now(), Ops: ops})
		if err != nil {
			return err
		}
		command, err := fsm.Decode(entry)
		if err != nil {
			return fmt.Errorf("managers cannot read what was encoded: %w", err)
		}
		return propose(ctx, command.Ops)
	}
	return f
}

// unencodable returns a time that can be decoded from JSON but not encoded.
func unencodable(t testing.TB) time.Time {
	t.Helper()
	var at time.Time
	if err := json.Unmarshal([]byte(`"2026-01-02T03:04:05+24:00"`), &at); err != nil {
		t.Fatal(err)
	}
	if _, err := json.Marshal(at); err == nil {
		t.Fatal("this time can be encoded by now: find another one")
	}
	return at
}

// TestARefusalStandsAlone sends a batch of a hundred reports, three of which cannot be stored. The others must be
// stored, and the log must name the nodes of the three.
func TestARefusalStandsAlone(t *testing.T) {
	f := encoding(newFixture())
	var log bytes.Buffer
	f.Dispatcher.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	found(f)
	f.must(api.Create(aService("s", 0)))
	term := f.begin(t.Context())
	const nodes = 100
	bad := map[int]bool{0: true, 41: true, 99: true}
	reports := make([]*pendingReport, nodes)
	for i := range reports {
		id := fmt.Sprint("t", i)
		f.must(api.Create(aTask(id, "s", "n1")))
		said := &api.Task{}
		said.ID, said.Status = id, swarm.TaskStatus{State: swarm.TaskStateRunning, Timestamp: time.Now()}
		if bad[i] {
			said.Status.Timestamp = unencodable(t)
		}
		reports[i] = &pendingReport{
			nodeID: fmt.Sprint("node", i), ops: []api.Op{api.Status(said)}, done: make(chan error, 1)}
		if i > 0 {
			term.reports <- reports[i]
		}
	}
	_, changes := term.collectBatch(t.Context(), reports[0])
	for len(term.reports) > 0 { // on a busy machine, the batch window can end early
		_, more := term.collectBatch(t.Context(), <-term.reports)
		changes = append(changes, more...)
	}
	if len(changes) != nodes {
		t.Fatalf("a batch of %d", len(changes))
	}
	term.propose(t.Context(), changes)
	for i, p := range reports {
		task := f.store.View().Task(fmt.Sprint("t", i))
		if stored := task.Status.State == swarm.TaskStateRunning; stored == bad[i] || (p.err != nil) != bad[i] {
			t.Errorf("report %d: stored %v, error %v", i, stored, p.err)
		}
		if named := strings.Contains(log.String(), fmt.Sprintf("node=node%d ", i)); named != bad[i] {
			t.Errorf("report %d: named in the log: %v", i, named)
		}
	}
}

// TestAnInvalidStatusStopsNoOther sends an invalid status together with a valid one of the same node, while another
// node reports too. Both valid ones must be stored.
func TestAnInvalidStatusStopsNoOther(t *testing.T) {
	invalid := map[string]swarm.TaskStatus{
		"an unknown state":        {State: "levitating"},
		"a state of the managers": {State: swarm.TaskStateOrphaned},
		"a container without end": {
			State:           swarm.TaskStateRunning,
			ContainerStatus: &swarm.ContainerStatus{ContainerID: strings.Repeat("c", 1<<20)},
		},
		"an id that breaks a line": {
			State:           swarm.TaskStateRunning,
			ContainerStatus: &swarm.ContainerStatus{ContainerID: "\x1b[2J\x00"},
		},
		"too many ports": {
			State:      swarm.TaskStateRunning,
			PortStatus: swarm.PortStatus{Ports: make([]swarm.PortConfig, 1<<16)},
		},
	}
	for name, status := range invalid {
		t.Run(name, func(t *testing.T) {
			f := encoding(newFixture())
			found(f)
			f.must(api.Create(aService("s", 0)))
			for id, node := range map[string]string{"invalid": "n1", "good": "n1", "other": "n2"} {
				f.must(api.Create(aTask(id, "s", node)))
			}
			f.lead(t)
			began := time.Now()
			good := swarm.TaskStatus{
				State: swarm.TaskStateRunning, Timestamp: unencodable(t), Err: strings.Repeat("é", 1<<20)}
			var wg sync.WaitGroup
			wg.Go(func() {
				if err := f.Report(t.Context(), "n1",
					api.Report{Tasks: []api.TaskReport{
						{TaskID: "invalid", Status: status}, {TaskID: "good", Status: good}}}); err != nil {
					t.Error(err)
				}
			})
			wg.Go(func() {
				if err := f.Report(t.Context(), "n2",
					api.Report{Tasks: []api.TaskReport{{TaskID: "other", Status: good}}}); err != nil {
					t.Error(err)
				}
			})
			wg.Wait()
			v := f.store.View()
			if got := v.Task("invalid").Status.State; got != swarm.TaskStateAssigned {
				t.Errorf("the invalid status is stored: %s", got)
			}
			for _, id := range []string{"good", "other"} {
				if got := v.Task(id).Status; got.State != swarm.TaskStateRunning ||
					len(got.Err) > validate.ReportedMessageMax ||
					got.Timestamp.Before(began) || got.Timestamp.After(time.Now()) {
					t.Errorf("task %s: %s at %s, an error of %d bytes", id, got.State, got.Timestamp, len(got.Err))
				}
			}
		})
	}
}

// FuzzReport checks that every decodable report is either refused, or can be written to the log, read back and
// committed.
func FuzzReport(f *testing.F) {
	for _, seed := range []string{
		`{}`,
		`{"Sent":"2026-01-02T03:04:05+24:00"}`,
		`{"Sent":"0001-01-01T00:00:01Z","Tasks":[{"TaskID":"t1","Status":{"State":"running",` +
			`"Timestamp":"9999-12-31T23:59:59.9-23:59"}}]}`,
		`{"Tasks":[{"TaskID":"t1","Status":{"State":"running","Timestamp":"2026-01-02T03:04:05+24:00"}}]}`,
		`{"Tasks":[{"TaskID":"t1","Status":{"State":"failed","Err":"\u0000\ud800","PortStatus":{"Ports":[{}]},` +
			`"ContainerStatus":{"PID":-1}}}]}`,
		`{"Node":{"DataPathAddr":"fe80::1%eth0"}}`,
		`{"Node":{"DataPathAddr":"224.0.0.1"}}`,
		`{"Node":{"Description":{"Hostname":"\u001b[2J","Resources":{"NanoCPUs":-1,` +
			`"MemoryBytes":9223372036854775807}}}}`,
		`{"Node":{"Tunnel":{"Keys":[{"Epoch":18446744073709551615,"Public":"AA=="}]},` +
			`"Capabilities":{"Missing":{"":""}}}}`,
		`{"Level":18446744073709551615,"Beyond":{"Level":1,"But":[""]}}`,
	} {
		f.Add([]byte(seed))
	}
	quiet := slog.New(slog.DiscardHandler)
	f.Fuzz(func(t *testing.T, raw []byte) {
		var report api.Report
		if json.Unmarshal(raw, &report) != nil {
			return
		}
		x := encoding(newFixture())
		x.Dispatcher.cfg.Logger = quiet
		found(x)
		x.must(api.Create(aService("s", 0)), api.Create(aTask("t1", "s", "n1")))
		term, view := x.begin(t.Context()), x.store.View()
		ops, self, err := term.readReport(view, view.Node("n1"), report)
		if err != nil {
			return
		}
		if self != nil {
			ops = append(ops, *self)
		}
		if err := x.Dispatcher.cfg.Propose(t.Context(), ops); err != nil {
			t.Fatalf("%s\nis taken, and then refused: %v", raw, err)
		}
	})
}
