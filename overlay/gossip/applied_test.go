package gossip

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"shoal/overlay/endpoint"
)

func at(seq uint64) endpoint.Position { return endpoint.Position{Epoch: 1, Seq: seq} }

func TestAppliedPositionCovers(t *testing.T) {
	behind := appliedPosition{at: at(5), laggingNetworks: map[string]endpoint.Position{"x": at(3)}}
	own := appliedPosition{at: at(5), laggingNetworks: map[string]endpoint.Position{OwnNamespace: at(3)}}
	for _, tt := range []struct {
		name     string
		of       appliedPosition
		at       uint64
		networks []string
		want     bool
	}{
		{"another network", behind, 5, []string{"y"}, true},
		{"no network", behind, 5, []string{}, true},
		{"the network that is behind", behind, 4, []string{"y", "x"}, false},
		{"what it has", behind, 3, []string{"x"}, true},
		{"all networks", behind, 4, nil, false},
		{"not there at all", behind, 6, []string{"y"}, false},
		{"the node's own namespace", own, 4, []string{"y"}, false},
		{"nothing is behind", appliedPosition{at: at(5)}, 5, nil, true},
	} {
		if got := tt.of.covers(at(tt.at), tt.networks); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}

// TestWaitForWhatIsHeldBack checks that one request is enough to learn that a network lags on a node, and that this
// does not delay a wait for another network.
func TestWaitForWhatIsHeldBack(t *testing.T) {
	var w remoteApplied
	asked := 0
	ask := func(context.Context, endpoint.Position) (appliedPosition, error) {
		asked++
		return appliedPosition{at: at(5), laggingNetworks: map[string]endpoint.Position{"x": at(3)}}, nil
	}
	if err := w.wait(t.Context(), at(4), []string{"x"}, ask); !errors.Is(err, errNotApplied) || asked != 1 {
		t.Errorf("%v after %d requests", err, asked)
	}
	if err := w.wait(t.Context(), at(5), []string{"y"}, ask); err != nil || asked != 1 {
		t.Errorf("another network: %v after %d requests", err, asked)
	}
}

// TestConfirmDespiteAPlaceInTrouble checks that a node with one lagging network confirms records of other networks at
// once, and the rest when the network has caught up.
func TestConfirmDespiteAPlaceInTrouble(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	c.formed()
	one, two := c.nodes[0], c.nodes[1]
	first := one.write("t", "web")
	for _, n := range c.nodes {
		n.apply(t, first)
	}
	second := one.write("t", "db") // on net1
	one.apply(t, second)
	two.applyBut(t, second, "net1", "net9")
	confirm := func(r endpoint.Record, timeout time.Duration) []string {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		missing, _ := one.Confirm(ctx, r)
		return missing
	}
	elsewhere := second
	elsewhere.Value.Attachments = []endpoint.Attachment{{NetworkID: "net2"}}
	if missing := confirm(elsewhere, 5*time.Second); len(missing) > 0 {
		t.Errorf("a network that is in order is not confirmed by %q", missing)
	}
	if missing := confirm(first, 5*time.Second); len(missing) > 0 {
		t.Errorf("what was applied before the trouble is not confirmed by %q", missing)
	}
	whole := endpoint.Record{Owner: second.Owner, Epoch: second.Epoch, Seq: second.Seq, Deleted: true}
	for _, r := range []endpoint.Record{second, whole} {
		if missing := confirm(r, 600*time.Millisecond); !slices.Equal(missing, []string{"node1"}) {
			t.Errorf("%v is confirmed by all but %q", r, missing)
		}
	}
	two.applyBut(t, second, "net1") // a further update with the same lagging network does not advance it
	if missing := confirm(second, 600*time.Millisecond); !slices.Equal(missing, []string{"node1"}) {
		t.Errorf("a second step in trouble: confirmed by all but %q", missing)
	}
	two.apply(t, second)
	if missing := confirm(second, 5*time.Second); len(missing) > 0 {
		t.Errorf("after the trouble %q do not confirm", missing)
	}
}

func (n *node) applyBut(t *testing.T, r endpoint.Record, held ...string) {
	eventually(t, 5*time.Second, "record arrives", func() bool { return !n.table.View().At(r.Owner).Before(r.At()) })
	n.SetApplied(n.table.View(), held...)
}

// TestAppliedPositionWithoutLagIsAPosition checks that an answer without lagging networks keeps the format that older
// nodes can read.
func TestAppliedPositionWithoutLagIsAPosition(t *testing.T) {
	if got := (appliedPosition{at: at(7)}).encode(); !bytes.Equal(got, appendPosition(nil, at(7))) {
		t.Errorf("%x", got)
	}
}
