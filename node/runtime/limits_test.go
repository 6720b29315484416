package runtime

import (
	"strings"
	"testing"

	"shoal/node/runtime/cgroup"
)

// TestMissingController checks that a limit is rejected, with its flag, exactly if its cgroup controller is missing.
func TestMissingController(t *testing.T) {
	for _, c := range []struct {
		limits           Limits
		controller, flag string
	}{
		{Limits{MemoryBytes: 1 << 26}, "memory", "--memory "},
		{Limits{NanoCPUs: 1e9}, "cpu", "--cpus"},
		{Limits{CPUShares: 512}, "cpu", "--cpu-shares"},
		{Limits{CPUPeriod: 1e5}, "cpu", "--cpu-period"},
		{Limits{CPUQuota: 1e5}, "cpu", "--cpu-quota"},
		{Limits{Pids: 10}, "pids", "--pids-limit"},
	} {
		for _, missing := range []string{"memory", "cpu", "pids"} {
			err := c.limits.checkControllers(
				cgroup.Support{Memory: missing != "memory", CPU: missing != "cpu", Pids: missing != "pids"})
			if (err != nil) != (missing == c.controller) || err != nil && !strings.Contains(err.Error(), c.flag) {
				t.Errorf("%+v without the %s controller: %v", c.limits, missing, err)
			}
		}
	}
}
