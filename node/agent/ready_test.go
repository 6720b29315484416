package agent_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/overlay/endpoint"
)

// checked returns a task whose health check runs every few milliseconds.
func checked(id string) *api.Task {
	t := task(id, "checked", running)
	t.Spec.ContainerSpec.Healthcheck = &container.HealthConfig{
		Test: []string{"CMD", "/check"}, Interval: 5 * time.Millisecond, Timeout: 20 * time.Millisecond, Retries: 2,
	}
	return t
}

func (n *node) healthOf(id string) container.HealthStatus {
	if h := n.agent.Health(id); h != nil {
		return h.Status
	}
	return container.NoHealthcheck
}

// TestHealth: a task is ready only once it is healthy, and is stopped when it becomes unhealthy.
func TestHealth(t *testing.T) {
	n := newNode(t)
	n.ill.Store(true)
	web := checked("t1")
	web.Spec.ContainerSpec.Healthcheck.StartPeriod = time.Hour
	web.Spec.ContainerSpec.Healthcheck.StartInterval = 5 * time.Millisecond
	n.assign(true, web)
	n.until("it is asked", func() bool { h := n.agent.Health("t1"); return h != nil && len(h.Log) > 2 })
	if st, _ := n.agent.Status("t1"); st.State != "starting" || n.healthOf("t1") != container.Starting ||
		n.count("publish t1 ready") > 0 {
		t.Errorf("before it is healthy: %s, %s\n%v", st.State, n.healthOf("t1"), n.all())
	}
	n.ill.Store(false)
	n.untilState("t1", running)
	if _, published := n.table.record("t1"); !published || n.healthOf("t1") != container.Healthy {
		t.Errorf("healthy: published %t, %s", published, n.healthOf("t1"))
	}
	n.ill.Store(true)
	st := n.untilState("t1", "failed")
	n.expectCause(problem.CauseUnhealthy)
	if st.Err != "task: non-zero exit (143): unhealthy container: no database" || st.ContainerStatus.ExitCode != 143 ||
		st.ContainerStatus.PID != 0 {
		t.Errorf("unhealthy: %+v", st)
	}
	n.until("it is detached", func() bool { return n.count("detach t1") == 1 })
	n.inOrder("start t1", "publish t1 ready", "publish t1 draining", "settle t1", "stop t1", "withdraw t1", "detach t1")
}

func TestNeverHealthy(t *testing.T) {
	for name, hang := range map[string]bool{"no database": false, "Health check exceeded timeout (20ms)": true} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.ill.Store(true)
			n.hang.Store(hang)
			n.assign(true, checked("t1"))
			st := n.untilState("t1", "failed")
			if !strings.HasSuffix(st.Err, "unhealthy container: "+name) || n.count("publish t1 ready") > 0 {
				t.Errorf("%q\n%v", st.Err, n.all())
			}
			log := n.agent.Health("t1").Log
			if last := log[len(log)-1].Output; hang != strings.HasPrefix(last, "Health check exceeded timeout (20ms)") {
				t.Errorf("the last answer: %q", last)
			}
		})
	}
}

// TestSlowStartOfCheck: a check whose program takes longer to start than it may run counts as Docker counts it, by how
// long it runs.
func TestSlowStartOfCheck(t *testing.T) {
	n := newNode(t)
	n.runtime.starting = 100 * time.Millisecond
	n.assign(true, checked("t1"))
	n.untilState("t1", running)
	if h := n.agent.Health("t1"); h.Status != container.Healthy || len(h.Log) != 1 {
		t.Errorf("health: %+v", h)
	}
}

// TestUnwantedBeforeHealthy: the agent does not wait for the health of a task that is to stop.
func TestUnwantedBeforeHealthy(t *testing.T) {
	n := newNode(t)
	n.ill.Store(true)
	web := checked("t1")
	web.Spec.ContainerSpec.Healthcheck.Retries = 1 << 20
	n.assign(true, web)
	n.until("it is asked", func() bool { h := n.agent.Health("t1"); return h != nil && len(h.Log) > 0 })
	n.assign(false, withDesired(web, shutdown))
	n.untilState("t1", shutdown)
}

// TestRestartOfTheHealthy: after a restart a task that was running is ready at once, and its checks continue. A task
// that was being stopped is never published as ready again.
func TestRestartOfTheHealthy(t *testing.T) {
	n := newNode(t)
	n.assign(true, checked("t1"), checked("t2"))
	n.untilState("t1", running)
	n.untilState("t2", running)
	n.halt()
	path := filepath.Join(n.dir, "tasks", "t2", "state.json")
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(raw), "{", `{"Unhealthy":true,`, 1)),
		0o600); err != nil {
		t.Fatal(err)
	}
	n.boot()
	n.until("the healthy one is published again", func() bool { _, there := n.table.record("t1"); return there })
	n.untilState("t2", "failed")
	if n.count("publish t2 ready") != 1 {
		t.Errorf("the unhealthy one is published again:\n%v", n.all())
	}
	n.ill.Store(true)
	n.untilState("t1", "failed")
}

func TestReadyLabels(t *testing.T) {
	for name, set := range map[string]map[string]string{
		"when it is started": {labels.Ready: "started", labels.ReadyTimeout: "1h"},
		"after a short wait": {labels.ReadyTimeout: "20ms"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.network.set(func(w *network) { w.deaf["t1"] = true })
			web := task("t1", "web", running)
			web.ServiceLabels = set
			n.assign(true, web)
			n.untilState("t1", running)
		})
	}
}

func TestRunningTaskNamesItsClosedPort(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.deaf["t1"] = true })
	web := task("t1", "web", running)
	web.ServiceLabels = map[string]string{labels.ReadyTimeout: "20ms"}
	n.assign(true, web)
	says := func(message string) func() bool {
		return func() bool { s, _ := n.agent.Status("t1"); return s.State == running && s.Message == message }
	}
	n.until("the port is named", says(problem.NotListeningText+"80/tcp"))
	n.expectCause(problem.CauseNotListening)
	n.network.set(func(w *network) { w.deaf["t1"] = false })
	n.until("the message is withdrawn", says("started"))
}

// TestExposedPort: if a task publishes no port, the agent waits for one that its image exposes.
func TestExposedPort(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.deaf["t1"] = true })
	web := task("t1", "exposed", running)
	web.Ports = nil
	n.assign(true, web)
	n.until("the process started", func() bool { s, _ := n.agent.Status("t1"); return s.ContainerStatus != nil })
	n.until("it is asked", func() bool {
		n.network.mu.Lock()
		defer n.network.mu.Unlock()
		return len(n.network.asked) > 0
	})
	if v, _ := n.table.record("t1"); v.State != endpoint.Starting || n.network.asked[0] != 80 {
		t.Errorf("published as %s before port %v accepts", v.State, n.network.asked)
	}
	n.network.set(func(w *network) { w.deaf["t1"] = false })
	n.untilState("t1", running)
}

// TestOneOfTheExposedPorts: one of the exposed ports is enough, because a program may open some of them only if
// configured to. Of the published ports all must accept connections.
func TestOneOfTheExposedPorts(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.closed = []uint16{443} })
	web := task("t1", "exposes-two", running)
	web.Ports = nil
	n.assign(true, web)
	n.untilState("t1", running)
	both := task("t2", "exposes-two", running)
	both.Ports = append(both.Ports, swarm.PortConfig{Protocol: "tcp", TargetPort: 443, PublishedPort: 8443})
	n.assign(false, both)
	n.until("the reason is told", func() bool {
		s, _ := n.agent.Status("t2")
		return s.State == "starting" &&
			s.Err == "takes no requests yet: waiting until 80/tcp and 443/tcp accept connections"
	})
	many := task("t3", "exposes-two", running) // a range that the program opens port by port
	for port := range uint32(100) {
		many.Ports = append(many.Ports, swarm.PortConfig{Protocol: "tcp", TargetPort: 443, PublishedPort: 9000 + port})
	}
	n.assign(false, many)
	n.untilState("t3", running)
}

// TestRestartWithATaskThatIsNotHealthyYet: AwaitRestored must not wait for a task that is not ready yet, because the
// node announces nothing before AwaitRestored returns.
func TestRestartWithATaskThatIsNotHealthyYet(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.deaf["t1"] = true })
	n.assign(true, task("t1", "web", running))
	n.until("the process started", func() bool { s, _ := n.agent.Status("t1"); return s.ContainerStatus != nil })
	n.restart()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	n.agent.AwaitRestored(ctx)
	if ctx.Err() != nil {
		t.Error("a task that does not listen yet keeps the node from being restored")
	}
}

// The state file of a task that is not ready yet has no PID, so the agent must read the PID from the runtime.
func TestRestartReportsThePIDOfAStartingTask(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.deaf["t1"] = true })
	n.assign(true, task("t1", "web", running))
	hasPID := func() bool {
		s, _ := n.agent.Status("t1")
		return s.ContainerStatus != nil && s.ContainerStatus.PID != 0
	}
	n.until("the process started", hasPID)
	n.restart()
	n.until("the PID is reported again", hasPID)
}

// TestWaitingIsTold: while a task does not accept connections, its status says so.
func TestWaitingIsTold(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.deaf["t1"] = true })
	n.assign(true, task("t1", "web", running))
	n.until("the reason is told", func() bool {
		s, _ := n.agent.Status("t1")
		return s.State == "starting" && s.Err == "takes no requests yet: waiting until 80/tcp accepts connections"
	})
	n.network.set(func(w *network) { w.deaf["t1"] = false })
	n.untilState("t1", running)
	if s, _ := n.agent.Status("t1"); s.Err != "" {
		t.Errorf("it runs, yet %q", s.Err)
	}
}

// TestSlowNodesGetTime: if the gossip is slowed down, other nodes have more time to confirm, by the same factor.
func TestSlowNodesGetTime(t *testing.T) {
	given := map[float64]time.Duration{}
	for _, scale := range []float64{0, 1, 5} {
		n := newNode(t)
		n.halt()
		n.scale = scale
		n.boot()
		web := task("t1", "web", running)
		n.assign(true, web)
		n.untilState("t1", running)
		n.assign(false, withDesired(web, shutdown))
		n.untilState("t1", shutdown)
		n.table.mu.Lock()
		given[scale] = n.table.maxWait.Round(time.Second)
		n.table.mu.Unlock()
	}
	if given[0] == 0 || given[1] != given[0] || given[5] != 5*given[0] {
		t.Errorf("nodes get %v", given)
	}
}

// TestHostPortInUse: a task whose host-mode port another program has is rejected with the reason, and never starts.
func TestHostPortInUse(t *testing.T) {
	n := newNode(t)
	n.network.mu.Lock()
	n.network.taken = errors.New("host-mode port 80/tcp: address already in use by nginx (process 12)")
	n.network.mu.Unlock()
	n.assign(true, task("t1", "web", running))
	if st := n.untilState("t1", "rejected"); st.Err != n.network.taken.Error() || n.count("start t1") > 0 {
		t.Errorf("%+v\n%v", st, n.all())
	}
	n.until("it is detached", func() bool { return n.count("detach t1") == 1 })
}
