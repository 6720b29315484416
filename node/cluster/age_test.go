package cluster

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"shoal/control/api"
)

func TestCounterIsReportedOnlyWhenDurable(t *testing.T) {
	n := &Node{cfg: Config{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}}
	a := n.loadAge("n1")
	a.follow(api.Assignment{Disk: &api.DiskOrder{Above: 4}})
	if got, other := n.loadAge("n1").Disk().Counter, n.loadAge("n2").Disk().Counter; got != 5 || other != 0 {
		t.Fatalf("the stored counter is %d, and %d for another node", got, other)
	}
	a.file = os.DevNull + "/" + ageFile
	a.follow(api.Assignment{Disk: &api.DiskOrder{Above: 8}})
	if got := a.Disk().Counter; got != 5 {
		t.Errorf("the counter is %d after a failed write", got)
	}
}

func TestOnlyTheOriginalIsReportedAsDisplaced(t *testing.T) {
	now := time.Now()
	start := api.DiskOrder{Above: 50, Leader: api.Leader{NodeID: "m"}, Replaces: "original"}
	admitted := ageRecord{Disk: api.Disk{Counter: 10}}.follow(start, now)
	for rival, displaced := range map[api.Rival]bool{
		{Host: "original", Counter: 50}:                 true,
		{Host: "original", Counter: 60}:                 true,
		{Host: "elsewhere", Counter: 51}:                true,
		{Host: "earlier", Counter: 9}:                   false,
		{Host: "later", Counter: admitted.Disk.Counter}: false,
	} {
		if got := admitted.follow(api.DiskOrder{Rival: &rival}, now).Displaced != ""; got != displaced {
			t.Errorf("%+v is reported: %t", rival, got)
		}
	}
	a := &age{record: admitted}
	if len(a.conditions(now)) != 1 || len(a.conditions(now.Add(olderDiskShownFor))) != 0 {
		t.Errorf("the notice about the older disk is missing or does not expire: %v", a.conditions(now))
	}
}
