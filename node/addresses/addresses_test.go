package addresses

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/overlay/floating"
)

type fakeNode struct {
	node      Node
	elections []floating.Config
	state     floating.State
	reports   int
}

func newFakeNode() *fakeNode {
	self := &api.Node{}
	self.ID, self.Spec.Labels = "n1", map[string]string{"edge": "1"}
	return &fakeNode{node: Node{Self: self, HasAssignment: true}, state: floating.Backup}
}

func (*fakeNode) Addresses() []*api.Address { return nil }
func (f *fakeNode) Node() Node              { return f.node }
func (f *fakeNode) RequestReport()          { f.reports++ }

func (f *fakeNode) Apply(elections []floating.Config) error {
	f.elections = elections
	return nil
}

func (f *fakeNode) Status() (out []floating.Status, _ error) {
	for _, e := range f.elections {
		out = append(out, floating.Status{ID: e.ID, State: f.state})
	}
	return out, nil
}

func TestPlan(t *testing.T) {
	moving := []*api.Address{{ID: "a", Move: api.AddressMove{NodeID: "n1"}}}
	for name, tc := range map[string]struct {
		change    func(*Node)
		meshErr   error
		degraded  string
		preferred bool
	}{
		"target of a move": {change: func(*Node) {}, preferred: true},
		"other node":       {change: func(n *Node) { n.Self.ID = "n2" }},
		"saved move":       {change: func(n *Node) { n.HasAssignment = false }},
		"paused": {
			change: func(n *Node) { n.Self.Spec.Availability = swarm.NodeAvailabilityPause }, preferred: true,
		},
		"drained": {
			change: func(n *Node) { n.Self.Spec.Availability = swarm.NodeAvailabilityDrain }, degraded: "drained",
		},
		"isolated":     {change: func(n *Node) { n.Isolated = true }, degraded: "no other node"},
		"failing mesh": {change: func(*Node) {}, meshErr: errors.New("no mesh"), degraded: "no mesh"},
	} {
		node := newFakeNode().node
		tc.change(&node)
		elections, report := Plan(moving, node, tc.meshErr)
		if e := elections[0]; e.Preferred != tc.preferred || e.Degraded != (tc.degraded != "") ||
			!strings.Contains(report[0].Degraded, tc.degraded) {
			t.Errorf("%s: got %+v and %+v", name, e, report[0])
		}
	}
}

func TestOnlyLastingIsolationDegrades(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeNode()
		c := New(f, f)
		for i, step := range []struct{ isolated, degraded bool }{
			{true, false}, {true, false}, {false, false}, {true, false}, {true, false}, {true, true}, {false, false},
		} {
			f.node.Isolated = step.isolated
			if err := c.Apply([]*api.Address{{ID: "a"}}, nil); err != nil || f.elections[0].Degraded != step.degraded {
				t.Fatalf("step %d: got %+v, %v", i, f.elections, err)
			}
			time.Sleep(isolationDelay / 2)
		}
	})
}

func TestCandidateReportsChangedRoles(t *testing.T) {
	f := newFakeNode()
	c := New(f, f)
	addresses := []*api.Address{
		{ID: "a", Spec: api.AddressSpec{Constraints: []string{"node.labels.edge==1"}}},
		{ID: "b", Spec: api.AddressSpec{Constraints: []string{"node.labels.edge==1", "node.id!=n1"}}},
	}
	for _, step := range []struct {
		state   floating.State
		reports int
	}{{floating.Backup, 1}, {floating.Backup, 1}, {floating.Holder, 2}} {
		f.state = step.state
		if err := c.Apply(addresses, nil); err != nil {
			t.Fatal(err)
		}
		r := c.Report()
		if len(f.elections) != 1 || f.reports != step.reports || r[0].State != api.AddressState(step.state) ||
			r[1].State != api.AddressIneligible || !strings.HasSuffix(r[1].Reason, "node.id!=n1") {
			t.Fatalf("%+v: got %d reports of %+v, and the elections %+v", step, f.reports, r, f.elections)
		}
	}
	f.node = Node{}
	if err := c.Apply(addresses, nil); err != nil || len(f.elections)+len(c.Report()) > 0 {
		t.Errorf("a removed node has the elections %+v: %v", f.elections, err)
	}
}

func TestOwnerDefendsItsAddressDespiteConstraints(t *testing.T) {
	node, own := newFakeNode().node, []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	addresses := []*api.Address{{Spec: api.AddressSpec{Addrs: own, Constraints: []string{"node.labels.edge==2"}}}}
	node.Addrs = own
	if elections, _ := Plan(addresses, node, nil); len(elections) != 1 || !elections[0].Owned {
		t.Errorf("the elections are %+v", elections)
	}
}

func TestTagIdentifiesTheCluster(t *testing.T) {
	for _, c := range []struct {
		id       string
		version  int
		tag      uint16
		untagged bool
	}{{"a", 4, 0xca97, true}, {"b", 5, 0x3e23, false}} {
		node := newFakeNode().node
		node.Cluster = &api.Cluster{}
		node.Cluster.ID, node.Cluster.ClusterVersion.Nodes = c.id, c.version
		if e, _ := Plan([]*api.Address{{}}, node, nil); e[0].Tag != c.tag || e[0].AcceptUntagged != c.untagged {
			t.Errorf("%+v: got %+v", c, e[0])
		}
	}
}
