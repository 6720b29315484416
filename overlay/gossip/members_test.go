package gossip

import (
	"testing"
	"time"
)

func TestSeenSinceFollowsRestarts(t *testing.T) {
	long := time.Unix(1, 0)
	g := &Gossip{
		cfg: Config{NodeID: "self"}, epochs: map[string]uint64{"stays": 1, "restarts": 1, "fails": 1},
		seenSince: map[string]time.Time{"self": long, "stays": long, "restarts": long, "fails": long},
	}
	g.noteStarts(map[string]uint64{"stays": 1, "restarts": 2, "joins": 1})
	for id, want := range map[string]int{"self": 0, "stays": 0, "restarts": 1, "joins": 1, "fails": -1} {
		if got := g.SeenSince(id); got.Compare(long) != want {
			t.Errorf("%s is seen since %s", id, got)
		}
	}
}
