//go:build lab

package policy

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/policy"
)

type cluster struct {
	*testing.T
	lab       *lab.Lab
	networkID string
}

func newCluster(t *testing.T, flags ...string) *cluster {
	cfg := lab.Config{Dir: "/run/shoal-policy", Prefix: "policy", Subnet: "10.97.6.0/24", DaemonFlags: flags}
	c := &cluster{T: t, lab: labtest.Up(t, cfg, "whoami.tar")}
	var shared network.Inspect
	c.must(policy.Prepare(t.Context(), c.lab),
		c.lab.Call(t.Context(), http.MethodGet, "/networks/"+policy.Network, nil, &shared))
	c.networkID = shared.ID
	return c
}

// step runs a subtest, and ends the test if it fails, because the subtests share the cluster.
func (c *cluster) step(name string, test func(*cluster)) {
	if !c.Run(name, func(t *testing.T) { test(&cluster{t, c.lab, c.networkID}) }) {
		c.FailNow()
	}
}

func (c *cluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

// task returns the only task of a service.
func (c *cluster) task(service string) swarm.Task {
	c.Helper()
	tasks, err := lab.Running(c.Context(), c.lab, service, 1)
	c.must(err)
	return tasks[0]
}

func (c *cluster) hostNamespace(h lab.Host) string { return filepath.Join("/run/netns", h.Namespace) }

func (c *cluster) netctl(args ...string) string {
	c.Helper()
	cmd := exec.CommandContext(c.Context(), labtest.Program(c, "netctl"), args...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+c.lab.Hosts()[0].Socket)
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.Fatalf("netctl %v: %v: %s", args, err, out)
	}
	return string(out)
}

// setNetworkLabels replaces the default of the shared network.
func (c *cluster) setNetworkLabels(set map[string]string) {
	c.Helper()
	if value, has := set[labels.AllowFrom]; has {
		c.netctl("network", "update", "--label-add", labels.AllowFrom+"="+value, policy.Network)
	} else {
		c.netctl("network", "update", "--label-add", labels.AllowFrom+"=any", policy.Network)
		c.netctl("network", "update", "--label-rm", labels.AllowFrom, policy.Network)
	}
}

func (c *cluster) setLabel(service, label, value string) {
	c.Helper()
	c.must(policy.SetLabels(c.Context(), c.lab, service, map[string]string{label: value}))
}
