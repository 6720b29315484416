package manager

import (
	"fmt"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/rpc"
)

func TestOnlyARecordedRemovalIsFinal(t *testing.T) {
	for _, version := range []int{api.RemovalVersion - 1, api.RemovalVersion} {
		g := newGroup(t, "m1")
		m := g.all["m1"]
		g.until("it leads", m.current)
		id := fmt.Sprint("w", version)
		client := g.worker(id, "m1")
		g.until("the removal is committed", func() bool {
			c, upgraded := m.View().Cluster().Copy(), *m.View().Node("m1")
			c.ClusterVersion.Managers, upgraded.Description = version, api.WithVersion(upgraded.Description, version)
			ops := []api.Op{api.Update(&upgraded), api.Update(c), api.Delete(m.View().Node(id))}
			err := m.proposeHere(t.Context(), ops)
			if err != nil && api.KindOf(err) != api.OutOfSequence {
				t.Fatal(err)
			}
			return err == nil
		})
		var rejection *rpc.RejectedError
		g.until("the manager responds", func() (current bool) {
			rejection, current = CheckMembership(t.Context(), client, []string{m.addr}, api.Machine{})
			return current
		})
		if final := version >= api.RemovalVersion; (rejection != nil) != final {
			t.Errorf("%s: got %v, want a final rejection: %t", id, rejection, final)
		}
	}
}

func TestRemovedMachineIsReportedWhileItCalls(t *testing.T) {
	var r rejectedMachines
	start := time.Unix(1_800_000_000, 0)
	call := func(at time.Duration, code api.ProblemCode, id string) {
		r.note(start.Add(at), api.Condition{Code: code, Object: id, Message: id})
	}
	expect := func(at time.Duration, want string) {
		t.Helper()
		got := ""
		for _, c := range r.conditions(start.Add(at)) {
			got += c.Message
		}
		if got != want {
			t.Errorf("after %s: reported %q, want %q", at, got, want)
		}
	}
	call(0, problem.RemovedNodeActive, "stops")
	call(0, problem.RemovedNodeActive, "stays")
	call(0, problem.NodeCloned, "clone ")
	expect(activeAfter, "clone ")
	call(activeAfter, problem.RemovedNodeActive, "stays")
	expect(activeAfter+activeFor, "clone stays")
	expect(activeAfter+activeFor+time.Second, "clone ")
	expect(cloneShownFor+time.Second, "")
	for i := range 10 * maxRejected {
		call(2*cloneShownFor, problem.NodeCloned, fmt.Sprint(i))
	}
	if len(r.calls) != maxRejected {
		t.Errorf("%d machines are remembered", len(r.calls))
	}
}
