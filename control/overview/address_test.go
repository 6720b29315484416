package overview

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

var addressCreated = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func floatingWeb() *api.Address {
	a := &api.Address{ID: "a", Spec: api.AddressSpec{Name: "web"}}
	a.CreatedAt = addressCreated
	return a
}

// role is the stored report of a node. Node hN advertises from 10.0.0.N.
type role struct {
	state            api.AddressState
	since            time.Duration
	reason, degraded string
	follows          byte
	down             bool
}

func nodesWith(roles []role) (nodes []*api.Node) {
	for i, r := range roles {
		n := &api.Node{}
		n.ID, n.Description.Hostname = fmt.Sprint("n", i+1), fmt.Sprint("h", i+1)
		status := api.AddressStatus{ID: "a", State: r.state, Since: addressCreated.Add(r.since), Reason: r.reason,
			Degraded: r.degraded, Source: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})}
		if r.follows != 0 {
			status.Holder = netip.AddrFrom4([4]byte{10, 0, 0, r.follows})
		}
		if r.down {
			n.Status.State = swarm.NodeStateDown
		}
		n.Addresses = []api.AddressStatus{status}
		nodes = append(nodes, n)
	}
	return nodes
}

func summaryOf(a *api.Address, roles []role) Address {
	var reports []AddressReport
	for i, n := range slices.Backward(nodesWith(roles)) {
		reports = append(reports, AddressReport{n, n.Addresses[0], roles[i].down})
	}
	return SummarizeAddress(a, reports)
}

var (
	holding    = role{state: api.AddressHolder}
	heldBefore = role{state: api.AddressHolder, down: true}
	tookOver   = role{state: api.AddressHolder, since: time.Hour}
	following  = role{state: api.AddressBackup, follows: 1}
	offLink    = role{state: api.AddressIneligible, reason: "no link"}
	inUse      = role{state: api.AddressConflict, reason: "in use"}
)

func TestSummarizeAddress(t *testing.T) {
	for name, c := range map[string]struct {
		roles []role
		// want contains the holder, the other holders, the candidates, the conflict and the ineligible nodes.
		want      string
		undecided bool
	}{
		"healthy":         {[]role{holding, following, offLink, offLink}, "h1|[]|h1, h2||h3, h4: no link", false},
		"newest takeover": {[]role{holding, tookOver, holding}, "h2|[h1 h3]|h1, h2, h3||", true},
		"holder is down": {[]role{{state: api.AddressHolder, since: 1, down: true}, holding},
			"h2|[]|h2||h1: the node is unreachable", false},
		"daemon is down":  {[]role{heldBefore, following}, "h1|[]|h1 (degraded), h2||", false},
		"daemon restarts": {[]role{{}, following}, "h1|[]|h1 (degraded), h2||", false},
		"unknown holder":  {[]role{{state: api.AddressBackup, follows: 9}}, "10.0.0.9|[]|h1||", false},
		"holder has left": {[]role{offLink, following}, "|[]|h2||h1: no link", true},
		"backup is down": {[]role{heldBefore, {state: api.AddressBackup, follows: 1, down: true}},
			"|[]|||h1, h2: the node is unreachable", false},
		"new": {[]role{{}, {state: api.AddressProbing}},
			"|[]|||h1, h2: the node has not joined the election yet", true},
		"conflict":         {[]role{offLink, inUse}, "|[]||in use|h1: no link; h2: in use", false},
		"holder, conflict": {[]role{{state: api.AddressHolder, reason: "in use"}}, "h1|[]|h1|in use|", false},
	} {
		a := summaryOf(floatingWeb(), c.roles)
		got := fmt.Sprintf("%s|%v|%s|%s|%s", a.Holder, a.OtherHolders, a.CandidateNames(), a.Conflict,
			a.WhyIneligible())
		if got != c.want || a.Undecided() != c.undecided {
			t.Errorf("%s: got %s and undecided=%t, want %s and %t", name, got, a.Undecided(), c.want, c.undecided)
		}
	}
}

func TestMoveEndsWhenTheTargetHoldsTheAddress(t *testing.T) {
	a := floatingWeb()
	for target, want := range map[string]string{"n1": "", "n2": "h2"} {
		a.Move.NodeID = target
		if got := summaryOf(a, []role{holding, following}).MovingTo; got != want {
			t.Errorf("a move to %s is shown as %q, want %q", target, got, want)
		}
	}
}

func TestIneligibleNodesAreBounded(t *testing.T) {
	roles := make([]role, 1000)
	for i := range roles {
		roles[i] = role{state: api.AddressIneligible, reason: fmt.Sprint("reason ", i%50)}
	}
	groups, count := summaryOf(floatingWeb(), roles).Ineligible, 0
	for _, g := range groups {
		count += g.Count
		if len(g.Nodes) != namesShown {
			t.Errorf("a group names %d nodes", len(g.Nodes))
		}
	}
	last := groups[len(groups)-1].String()
	if len(groups) != groupsShown+1 || count != 1000 || !strings.HasSuffix(last, " and 832 more: other reasons") {
		t.Errorf("%d groups count %d nodes, and end with %q", len(groups), count, last)
	}
}

func TestAddressProblems(t *testing.T) {
	const late = 2 * time.Hour
	drained := role{state: api.AddressHolder, degraded: "drained"}
	for name, c := range map[string]struct {
		roles     []role
		now, wake time.Duration
		want      string
	}{
		"healthy":            {[]role{holding, following}, late, 0, ""},
		"single node":        {[]role{holding}, late, 0, ""},
		"just created":       {[]role{{}, offLink}, time.Second, joinTimeout, ""},
		"backup is probing":  {[]role{holding, {}}, time.Second, joinTimeout, ""},
		"never joins":        {[]role{{}, offLink}, joinTimeout, 0, "error holder"},
		"no eligible node":   {[]role{offLink, offLink}, time.Second, 0, "error holder"},
		"conflict":           {[]role{inUse, {}}, late, 0, "error conflict"},
		"foreign holder":     {[]role{{state: api.AddressBackup, follows: 9}}, late, 0, "error conflict"},
		"during a move":      {[]role{offLink, following}, late, 0, ""},
		"after a power cut":  {[]role{holding, tookOver}, time.Hour + 40*time.Second, time.Hour + splitTimeout, ""},
		"holders conflict":   {[]role{{state: api.AddressHolder, reason: "in use"}, tookOver}, late, 0, "error split"},
		"split":              {[]role{holding, tookOver}, late, 0, "error split"},
		"daemon is down":     {[]role{heldBefore, following}, late, 0, ""},
		"during a drain":     {[]role{drained, following}, late, 0, ""},
		"degraded holder":    {[]role{offLink, drained}, late, 0, "notice degraded"},
		"only one candidate": {[]role{holding, offLink}, late, 0, "notice backup"},
	} {
		found := OfAddress(addressCreated.Add(c.now), floatingWeb(), nodesWith(c.roles))
		got, wake := "", time.Duration(0)
		for _, p := range found.Problems {
			got += string(p.Severity) + " " + strings.TrimPrefix(p.ID, "floating-address/a/")
			if p.Reason == "" {
				t.Errorf("%s: the problem has no reason", name)
			}
		}
		if !found.Wake.IsZero() {
			wake = found.Wake.Sub(addressCreated)
		}
		if got != c.want || wake != c.wake {
			t.Errorf("%s: got %q until %s, want %q until %s", name, got, wake, c.want, c.wake)
		}
	}
}
