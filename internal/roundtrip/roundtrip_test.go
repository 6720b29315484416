package roundtrip

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTableKeepsOnlyRecentMeasurements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := Table{MaxAge: time.Minute}
		check := func(addr string, shortest, longest time.Duration) {
			t.Helper()
			if s, l := table.Shortest(addr), table.Longest(addr); s != shortest || l != longest {
				t.Errorf("got %s to %s, want %s to %s", s, l, shortest, longest)
			}
		}
		for _, took := range []time.Duration{9, 2, 4, 3, Max} {
			table.Add("a", took)
		}
		check("a", 2, 4)
		check("b", 0, 0)
		time.Sleep(table.MaxAge)
		check("a", 0, 0)
		table.Add("a", 1)
		check("a", 1, 1)
	})
}
