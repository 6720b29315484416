package manager

import (
	"testing"

	"shoal/control/api"
)

func TestHistoryRecognizesACopy(t *testing.T) {
	original := History{}.started("a", 0, true)
	moved := original.started("b", 100, true)
	seen := func(host string, revision, recovery uint64) *api.Disk {
		return &api.Disk{Leader: api.Leader{NodeID: "m", Host: host, Recovery: recovery}, Revision: revision}
	}
	for name, c := range map[string]struct {
		history  History
		node     *api.Disk
		outdated bool
	}{
		"moved":                        {moved, seen("a", 100, 0), false},
		"moved twice":                  {moved.started("c", 900, true), seen("a", 100, 0), false},
		"moved beside other managers":  {original.started("b", 100, false), seen("a", 101, 0), false},
		"restored at its own address":  {original.started("a", 5, true), seen("a", 101, 0), false},
		"node of an earlier release":   {moved, nil, false},
		"another leader":               {moved, &api.Disk{Leader: api.Leader{NodeID: "x"}, Revision: 101}, false},
		"recovered":                    {History{Host: "b", Recovery: 9}, seen("a", 101, 8), false},
		"copy":                         {moved, seen("a", 101, 0), true},
		"copy with a longer log":       {moved.started("c", 950, true), seen("a", 101, 0), true},
		"copy of a manager that moved": {moved, seen("z", 101, 0), true},
		"original after a recovery":    {original, seen("b", 1, 9), true},
	} {
		if got := c.history.outdatedFor("m", c.node); got != c.outdated {
			t.Errorf("%s: outdated is %t", name, got)
		}
	}
}
