package dockerapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
)

var oneCrashLoop = api.ContainerFailures{List: []api.ContainerFailure{{ID: "c1", State: api.FailureCrashLoop}}}

func TestOverviewHidesContainersFromDeployers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManager(t)
		c.upgrade()
		self := c.self().Copy()
		self.ContainerFailures = oneCrashLoop
		c.commit(api.Update(self))
		c.open(root).want("full=true nodes=1 services=0 tasks=0 problems=1 removed=0")
		c.open(deployer("shop")).want("full=true nodes=1 services=0 tasks=0 problems=0 removed=0")
	})
}

func TestLocalOverviewFollowsTheMembership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.api.cfg.Self = func() *api.Node {
			n := &api.Node{}
			n.ContainerFailures, n.Capabilities.Messages = oneCrashLoop, []string{"data path to h2 is broken"}
			return n
		}
		p := c.openWith(root, "follow=1&local=1")
		if o := p.next(); o.Host == nil || o.Host.Worker || len(o.Problems) != 1 {
			t.Errorf("without a swarm: %+v", o)
		}
		c.become(swarm.LocalNodeStatePending, false)
		time.Sleep(2 * localCheck)
		c.become(swarm.LocalNodeStateActive, false)
		if o := p.within(2 * localCheck); o.Host == nil || !o.Host.Worker || len(o.Problems) != 2 {
			t.Errorf("on a worker: %+v", o)
		}
		c.become(swarm.LocalNodeStateActive, true)
		<-p.ended
	})
}

func TestLocalOverviewIsRejected(t *testing.T) {
	for name, row := range map[string]struct {
		state  swarm.LocalNodeState
		caller access.Caller
		query  string
	}{
		"not requested":  {swarm.LocalNodeStateInactive, root, ""},
		"locked manager": {swarm.LocalNodeStateLocked, root, "local=1"},
		"deployer":       {swarm.LocalNodeStateActive, deployer("shop"), "local=1"},
	} {
		c, w := newCluster(t), httptest.NewRecorder()
		c.api.cfg.Self = func() *api.Node { return &api.Node{} }
		c.become(row.state, false)
		ctx := access.WithCaller(t.Context(), row.caller)
		c.router.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/shoal/overview?"+row.query, nil))
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("%s: got %d %s", name, w.Code, w.Body)
		}
	}
}

func TestWorkerExplainsWhyItCannotTakePart(t *testing.T) {
	const cause = "this node's certificate expired"
	c := newCluster(t)
	c.api.cfg.Self = func() *api.Node { return &api.Node{} }
	info := swarm.Info{LocalNodeState: swarm.LocalNodeStateActive}
	if err := notManager(info); err.Error() != textWorker || len(c.api.localOverview(info).Problems) > 0 {
		t.Errorf("a healthy worker reports %v", err)
	}
	info.Error = cause
	if text := notManager(info).Error(); !strings.HasPrefix(text, textWorker) || !strings.Contains(text, cause) {
		t.Errorf("netctl status prints: %s", text)
	}
	if problems := c.api.localOverview(info).Problems; len(problems) != 1 || problems[0].Reason != cause {
		t.Errorf("the web UI shows %+v", problems)
	}
}
