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
	g := newGroup(t, "m1")
	m := g.all["m1"]
	g.until("it leads", m.current)
	for _, version := range []int{api.RemovalVersion - 1, api.RemovalVersion} {
		id := fmt.Sprint("w", version)
		client := g.worker(id, "m1")
		g.until("the removal is committed", func() bool {
			c := m.View().Cluster().Copy()
			c.ClusterVersion.Managers = version
			return m.proposeHere(t.Context(), []api.Op{api.Update(c), api.Delete(m.View().Node(id))}) == nil
		})
		var rejection *rpc.RejectedError
		g.until("the manager responds", func() (current bool) {
			rejection, current = CheckMembership(t.Context(), client, []string{m.addr}, "")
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
