package dispatch

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/control/store"
)

// recorder takes the deadlines that a stream sets.
type recorder struct{ *httptest.ResponseRecorder }

func (recorder) SetWriteDeadline(time.Time) error { return nil }

// resume lets a node begin a session with a new leader. It returns what the node has then, and how many operations
// were sent for it.
func resume(t rapid.TB, f *fixture, node *received) (has map[api.Key]api.Object, sent int) {
	wire := recorder{httptest.NewRecorder()}
	lines, err := rpc.NewLineWriter(wire)
	if err == nil {
		err = firstMessage(context.Background(), f, "n1").write(lines, api.SessionRequest{Has: node.totals[:]})
	}
	var a api.Assignment
	if err == nil {
		err = json.Unmarshal(wire.Body.Bytes(), &a)
	}
	if err != nil {
		t.Fatal(err)
	}
	r := &replica{}
	r.apply(node.complete(a))
	return essences(r), len(a.Ops)
}

// TestReturnGetsTheDifference: whatever has changed while a node was away, it ends with what a new node gets. If
// nothing has, it is sent nothing.
func TestReturnGetsTheDifference(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		f, node := newFixture(), &received{}
		found(f)
		for range 3 {
			for range rapid.IntRange(0, 20).Draw(rt, "steps") {
				step(rt, f)
			}
			got, _ := resume(rt, f, node)
			if want, _ := resume(rt, f, &received{}); !reflect.DeepEqual(got, want) {
				rt.Fatalf("the node has\n%v\nand a new one\n%v", got, want)
			}
			if _, sent := resume(rt, f, node); sent > 0 {
				rt.Fatalf("%d operations were sent again", sent)
			}
		}
	})
}

func withNodes(n int) *fixture {
	f := newFixture()
	found(f)
	for i := range n {
		f.must(api.Create(aNode(fmt.Sprint("w", i), uint32(10+i))))
	}
	return f
}

func TestReturnToALargeCluster(t *testing.T) {
	f, node := withNodes(1000), &received{}
	resume(t, f, node)
	f.must(api.Delete(f.store.View().Node("w7")), api.Create(aNode("new", 5)))
	if has, sent := resume(t, f, node); sent > 20 || len(has) < 1000 || node.nodes != 1002 {
		t.Errorf("two nodes changed: %d operations were sent, and the node has %d objects", sent, len(has))
	}
}

// TestOnlyNewsOfOthersWaits: with many nodes, a worker's change wakes only its own stream. It goes with the next
// message, for which a task, a removal and the cluster do not wait.
func TestOnlyNewsOfOthersWaits(t *testing.T) {
	const many = 20_000 // so that news would wait longer than the test takes
	f := withNodes(2)
	f.must(api.Create(aService("s", 0)))
	f.must(api.Create(aTask("first", "s", "n1"))) // so that the node already has the service
	h := newHub(t.Context(), f.store)
	for i := range many {
		h.open(fmt.Sprint("w", i), nil)
	}
	s, other := h.open("n1", nil), h.streams["w0"]
	h.flush(s)
	rekeyed := aCluster()
	rekeyed.GossipKeys = nil
	for _, urgent := range []api.Op{
		api.Create(aTask("t", "s", "n1")), api.Delete(f.store.View().Node("w1")),
		api.ForceUpdate(rekeyed),
	} {
		h.flush(other)
		changed := f.store.View().Node("w0").Copy()
		changed.Description.Hostname += "x"
		f.must(api.Status(changed))
		if h.catchUp(); len(s.wake) > 0 || len(other.wake) == 0 {
			t.Fatalf("news of w0 woke n1: %t, itself: %t", len(s.wake) > 0, len(other.wake) > 0)
		}
		f.must(urgent)
		if h.catchUp(); len(s.wake) == 0 {
			t.Fatalf("%s of a %s waits", urgent.Action, urgent.Object.ObjectKind())
		}
		if m, _ := h.flush(s); len(m.changes) != 2 || m.changes[0].Object.ObjectID() != "w0" {
			t.Fatalf("the message has %+v", m.changes)
		}
	}
	h.news.Stop()
}

// TestCommonKindsAreOld: streams share the objects for all nodes, so the store must reject those of a newer kind while
// the cluster can have an older node.
func TestCommonKindsAreOld(t *testing.T) {
	for _, kind := range api.Kinds {
		if kind.SentTo != api.AllNodes || kind.Since <= 1 {
			continue
		}
		for _, nodes := range []int{kind.Since - 1, kind.Since} {
			cluster, o := &api.Cluster{}, kind.New()
			cluster.ID, cluster.ClusterVersion = "c", api.ClusterVersion{Managers: kind.Since, Nodes: nodes}
			reflect.ValueOf(o).Elem().FieldByName("ID").SetString("o")
			err := store.New().Commit(1, time.Unix(1, 0), []api.Op{api.Create(cluster), api.Create(o)})
			if (err == nil) != (nodes == kind.Since) {
				t.Errorf("storing the kind %s with nodes of version %d returned %v", kind.Kind, nodes, err)
			}
		}
	}
}
