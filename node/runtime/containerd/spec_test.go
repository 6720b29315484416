package containerd

import (
	"math"
	"slices"
	"testing"

	dockercontainer "github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/node/runtime"
	"shoal/node/runtime/cgroup"
)

// TestCgroupNamespace: a container has the cgroup namespace that its user chose, or else Docker's default, whatever
// containerd's is.
func TestCgroupNamespace(t *testing.T) {
	own, others := specs.LinuxNamespace{Type: specs.CgroupNamespace}, specs.LinuxNamespace{Type: specs.PIDNamespace}
	docker := map[string][]specs.LinuxNamespace{"1": {others}, "2": {others, own}}[cgroup.Supported().Version]
	for _, byDefault := range [][]specs.LinuxNamespace{{others}, {others, own}} {
		for mode, want := range map[dockercontainer.CgroupnsMode][]specs.LinuxNamespace{
			"": docker, "host": {others}, "private": {others, own},
		} {
			s := &specs.Spec{Linux: &specs.Linux{Namespaces: slices.Clone(byDefault)}}
			if setCgroupNamespace(s, mode); !slices.Equal(s.Linux.Namespaces, want) {
				t.Errorf("%q with %v: %v", mode, byDefault, s.Linux.Namespaces)
			}
		}
	}
}

// TestConfinement: system calls are filtered unless the service has the seccomp Mode unconfined. The container has no
// label of SELinux (its Disable) and no AppArmor profile (its Mode disabled).
func TestConfinement(t *testing.T) {
	for _, unconfined := range []bool{false, true} {
		s := &specs.Spec{
			Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: []string{"CAP_CHOWN"}}},
			Linux:   &specs.Linux{},
		}
		r := &Runtime{seccomp: true}
		if err := r.confine(s, &runtime.Container{SeccompUnconfined: unconfined, NoNewPrivileges: true}); err != nil {
			t.Fatal(err)
		}
		if (s.Linux.Seccomp == nil) != unconfined || !s.Process.NoNewPrivileges ||
			s.Process.SelinuxLabel+s.Process.ApparmorProfile+s.Linux.MountLabel != "" {
			t.Errorf("unconfined %v: %+v %+v", unconfined, s.Process, s.Linux.Seccomp)
		}
	}
}

func TestSwap(t *testing.T) {
	number := func(n int64) *int64 { return &n }
	for _, tt := range []struct {
		swap *int64
		want int64
	}{{nil, 200}, {number(-1), -1}, {number(0), 100}, {number(50), 150}, {number(math.MaxInt64), -1}} {
		var resources specs.LinuxResources
		setLimits(&resources, runtime.Limits{MemoryBytes: 100, SwapBytes: tt.swap}, true)
		if got := *resources.Memory.Swap; got != tt.want {
			t.Errorf("swap %v gives %v, want %v", tt.swap, got, tt.want)
		}
		setLimits(&resources, runtime.Limits{MemoryBytes: 100, SwapBytes: tt.swap}, false)
		if resources.Memory.Swap != nil {
			t.Errorf("swap %v is limited where the kernel cannot", tt.swap)
		}
	}
}

func TestExtremeLimits(t *testing.T) {
	var resources specs.LinuxResources
	setLimits(&resources, runtime.Limits{NanoCPUs: 1e6, Pids: math.MaxInt64}, true)
	if *resources.CPU.Quota < 1000 || float64(*resources.CPU.Quota)/float64(*resources.CPU.Period) != 0.001 ||
		*resources.Pids.Limit != maxPids {
		t.Errorf("quota %d of %d µs, %d processes", *resources.CPU.Quota, *resources.CPU.Period, *resources.Pids.Limit)
	}
}
