package containerd

import (
	"testing"

	"shoal/node/runtime"
)

func TestCgroupOf(t *testing.T) {
	cfg := Config{CgroupParent: "/shoal", Namespace: "h1"}
	for parent, want := range map[string]string{
		"": "/shoal/h1/id", "/mine": "/mine/id", "mine/own": "/mine/own/id", "-.slice/x": "/-.slice/x/id",
		"a-b-c.slice": "/a.slice/a-b.slice/a-b-c.slice/id", "/a-b.slice": "/a-b.slice/id",
	} {
		if got := cfg.cgroupOf(&runtime.Container{ID: "id", CgroupParent: parent}); got != want {
			t.Errorf("%q: %s, not %s", parent, got, want)
		}
	}
}

// TestUpdatedResources: a change of other limits on processors lifts a quota that the container no longer has.
func TestUpdatedResources(t *testing.T) {
	r := updatedResources(runtime.Limits{CPUShares: 512, DiskWeight: 300, ReservedBytes: 1 << 25})
	if *r.CPU.Quota != -1 || *r.CPU.Shares != 512 || *r.BlockIO.Weight != 300 || *r.Memory.Reservation != 1<<25 ||
		*r.Memory.Limit != -1 {
		t.Errorf("%+v %+v %+v", r.CPU, r.BlockIO, r.Memory)
	}
}
