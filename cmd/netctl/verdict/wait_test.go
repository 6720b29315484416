package verdict

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	docker "github.com/moby/moby/client"

	"shoal/control/api"
)

// fakeCluster has one service. Until it recovers, it returns err or has no leader.
type fakeCluster struct {
	docker.APIClient
	scene
	recovers time.Time
	err      error
}

func (*fakeCluster) Info(context.Context, docker.InfoOptions) (docker.SystemInfoResult, error) {
	return docker.SystemInfoResult{}, nil
}

func (c *fakeCluster) ServiceList(context.Context, docker.ServiceListOptions) (docker.ServiceListResult, error) {
	return docker.ServiceListResult{Items: []swarm.Service{c.Service}}, nil
}

func (c *fakeCluster) TaskList(context.Context, docker.TaskListOptions) (docker.TaskListResult, error) {
	return docker.TaskListResult{Items: c.tasks}, nil
}

func (c *fakeCluster) NodeList(context.Context, docker.NodeListOptions) (docker.NodeListResult, error) {
	if time.Now().Before(c.recovers) {
		return docker.NodeListResult{}, c.err
	}
	return docker.NodeListResult{Items: []swarm.Node{{ManagerStatus: &swarm.ManagerStatus{Leader: true}}}}, nil
}

func (*fakeCluster) TaskLogs(context.Context, string, docker.TaskLogsOptions) (docker.TaskLogsResult, error) {
	return io.NopCloser(strings.NewReader("\x1b[31mred\x1b[0m\x1b[2J\u009b\rend\r\n")), nil
}

func TestWaitReportsResult(t *testing.T) {
	for name, c := range map[string]struct {
		state           swarm.TaskState
		outage, timeout time.Duration
		err             error
		want            string
	}{
		"dropped connection": {"running", time.Minute, 0, io.EOF, "web: http://[2001:db8::1]:81\n<nil>"},
		"leader change":      {"running", time.Minute, 0, nil, "is deployed"},
		"no quorum":          {"running", time.Hour, 0, nil, "unknown state: the cluster has no leader"},
		"removed user":       {"running", time.Second, 0, errdefs.ErrPermissionDenied, "unknown state"},
		"timeout":            {"starting", 0, time.Minute, nil, "not ready after 1m0s\nweb: starting\n  Last log"},
		"unlimited outage":   {"running", 3 * time.Minute, 0, nil, "is deployed"},
		"unlimited pending":  {"pending", 0, time.Minute, nil, "warning: still waiting for web"},
		"interrupt":          {"starting", 0, 0, nil, "interrupted"},
		"control characters": {"failed", 0, 0, nil, "  | red [2J  end\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			cluster := &fakeCluster{recovers: time.Now().Add(c.outage), err: c.err}
			cluster.ID = "web"
			cluster.Endpoint.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 81}}
			cause := map[swarm.TaskState]string{"pending": "no suitable node"}[c.state]
			cluster.task(0, c.state, cause).Spec.ContainerSpec = &swarm.ContainerSpec{TTY: true}
			var out strings.Builder
			w := Waiter{Cluster: cluster, Host: "2001:db8::1", Timeout: c.timeout, Progress: &out, Warnings: &out,
				Unlimited: strings.HasPrefix(name, "unlimited")}
			fmt.Fprint(&out, w.Wait(ctx, []string{"web"}))
			if !strings.Contains(out.String(), c.want) {
				t.Errorf("%s: got %q, want %q", name, out.String(), c.want)
			}
		})
	}
}

func TestRouteURLs(t *testing.T) {
	got := fmt.Sprint(routeURLs("web", []api.HTTPRoute{{Service: "other", Host: "x"},
		{Service: "web", Host: "a", Path: "/api", NotAfter: at(0)}, {Service: "web", Host: "b", TLS: "off"},
		{Service: "web", Host: "c", Error: "no DNS record"}}, api.HTTPSettings{HTTPPort: 8080}))
	if want := "[https://a/api http://b:8080 https://c (no certificate yet: no DNS record)]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
