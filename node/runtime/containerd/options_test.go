package containerd

import (
	"testing"

	"shoal/node/runtime"
	"shoal/node/runtime/cgroup"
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
	r := updatedResources(runtime.Limits{CPUShares: 512, DiskWeight: 300, ReservedBytes: 1 << 25},
		cgroup.Support{CPU: true, Memory: true, Pids: true})
	if *r.CPU.Quota != -1 || *r.CPU.Shares != 512 || *r.BlockIO.Weight != 300 || *r.Memory.Reservation != 1<<25 ||
		*r.Memory.Limit != -1 {
		t.Errorf("%+v %+v %+v", r.CPU, r.BlockIO, r.Memory)
	}
}

// TestUpdateWithoutController checks that an update touches only the cgroup controllers that the node has.
func TestUpdateWithoutController(t *testing.T) {
	for _, has := range []cgroup.Support{
		{CPU: true, Pids: true}, {CPU: true, Memory: true}, {Memory: true, Pids: true},
	} {
		r := updatedResources(runtime.Limits{}, has)
		if (r.Memory != nil) != has.Memory || (r.Pids != nil) != has.Pids || (r.CPU.Quota != nil) != has.CPU {
			t.Errorf("%+v: CPU %+v, memory %+v, pids %+v", has, r.CPU, r.Memory, r.Pids)
		}
	}
}
