package agent

import (
	"os"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
)

// TestPrivileges: rights, swap space and log limits of the service reach the runtime.
func TestPrivileges(t *testing.T) {
	swap := int64(5 << 20)
	c, err := made(t, func(task *api.Task) {
		task.Spec.ContainerSpec.Privileges = &swarm.Privileges{
			NoNewPrivileges: true, Seccomp: &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined},
		}
		task.Spec.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 9 << 20}, SwapBytes: &swap}
		task.Spec.LogDriver = &swarm.Driver{Options: map[string]string{"max-size": "1m", "max-file": "2"}}
	})
	if err != nil || !c.NoNewPrivileges || !c.SeccompUnconfined || c.Limits.SwapBytes != &swap ||
		c.LogLimits != (logopts.Limits{MaxSize: 1e6, MaxFiles: 2}) {
		t.Errorf("%+v %v", c, err)
	}
	c, err = made(t, func(task *api.Task) {
		task.Spec.ContainerSpec.Privileges = &swarm.Privileges{Seccomp: &swarm.SeccompOpts{}}
	})
	if err != nil || c.NoNewPrivileges || c.SeccompUnconfined || c.LogLimits != (logopts.Limits{}) {
		t.Errorf("by default %+v %v", c, err)
	}
}

// TestHostGateway: the word stands for an address at which the task reaches its node.
func TestHostGateway(t *testing.T) {
	for want, networks := range map[string][]swarm.NetworkAttachment{
		"172.18.0.1 host.docker.internal box\n": nil,
		"127.0.0.1 host.docker.internal box\n":  {{Network: api.PredefinedNetwork(api.NetworkHost).Network}},
	} {
		c, err := made(t, func(task *api.Task) {
			task.NetworksAttachments = networks
			task.Spec.ContainerSpec.Hosts = []string{"host-gateway host.docker.internal box"}
		})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(c.Hosts); err != nil || !strings.HasSuffix(string(got), want) {
			t.Errorf("hosts %q (%v), want %q", got, err, want)
		}
	}
}
