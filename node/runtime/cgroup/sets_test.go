package cgroup

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestSetsAndDisks(t *testing.T) {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text + "\n")} }
	for name, row := range map[string]struct {
		files fstest.MapFS
		sets  Sets
		disks DiskSupport
	}{
		"version 1": {fstest.MapFS{"cpuset/cpuset.cpus": file("0-1"), "cpuset/cpuset.mems": file("0"),
			"blkio/blkio.throttle.read_bps_device": file("")}, Sets{"0-1", "0"}, DiskSupport{Rate: true}},
		"version 1 with BFQ": {fstest.MapFS{"blkio/blkio.bfq.io_serviced": file("")}, Sets{},
			DiskSupport{Weight: true}},
		"version 2": {fstest.MapFS{"cgroup.controllers": file("cpuset io"), "cpuset.cpus.effective": file("0-3"),
			"cpuset.mems.effective": file("0")}, Sets{"0-3", "0"}, DiskSupport{Weight: true, Rate: true}},
		"version 2 without them": {fstest.MapFS{"cgroup.controllers": file("memory")}, Sets{}, DiskSupport{}},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, row.files); err != nil {
			t.Fatal(err)
		}
		if sets, disks := availableSets(dir), supportedForDisks(dir); sets != row.sets || disks != row.disks {
			t.Errorf("%s: %+v %+v", name, sets, disks)
		}
	}
}
