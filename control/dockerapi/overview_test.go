package dockerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/overview"
)

// page follows the overview. It must be used in a bubble of synctest, whose clock it moves.
type page struct {
	*httptest.ResponseRecorder
	c *cluster
	// lines has no buffer: a page that is not read blocks its stream.
	lines chan []byte
	ctx   context.Context
	close func()
	ended chan struct{}
}

func (p *page) Write(line []byte) (int, error) {
	select {
	case p.lines <- bytes.Clone(line):
		return len(line), nil
	case <-p.ctx.Done():
		return 0, p.ctx.Err()
	}
}

func (c *cluster) open(caller access.Caller) *page { return c.openWith(caller, "follow=1") }

func (c *cluster) openWith(caller access.Caller, query string) *page {
	p := &page{ResponseRecorder: httptest.NewRecorder(), c: c, lines: make(chan []byte), ended: make(chan struct{})}
	p.ctx, p.close = context.WithCancel(access.WithCaller(c.Context(), caller))
	go func() {
		defer close(p.ended)
		c.router.ServeHTTP(p, httptest.NewRequestWithContext(p.ctx, "GET", "/shoal/overview?"+query, nil))
	}()
	synctest.Wait()
	return p
}

// within returns the next line, which must come within d.
func (p *page) within(d time.Duration) (o overview.Overview) {
	p.c.Helper()
	select {
	case line := <-p.lines:
		if err := json.Unmarshal(line, &o); err != nil {
			p.c.Fatal(err)
		}
	case <-time.After(d):
		p.c.Fatalf("no line within %s", d)
	}
	return o
}

func (p *page) next() overview.Overview {
	p.c.Helper()
	return p.within(100 * time.Millisecond)
}

func counts(o overview.Overview) string {
	return fmt.Sprintf("full=%t nodes=%d services=%d tasks=%d problems=%d removed=%d", o.Full, len(o.Nodes),
		len(o.Services), len(o.Tasks), len(o.Problems), len(o.Removed))
}

func (p *page) want(want string) overview.Overview {
	p.c.Helper()
	o := p.next()
	if counts(o) != want {
		p.c.Fatalf("got %s, want %s: %+v", counts(o), want, o)
	}
	return o
}

var root = access.Admin(access.Root)

func deployer(stack string) access.Caller {
	return access.Caller{UserSpec: api.UserSpec{Name: "anna", Role: api.RoleDeployer, Stacks: []string{stack}}}
}

func withLabel(key, value string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.Labels = map[string]string{key: value} }
}

// addTasks gives a service count running tasks on the node, and returns them.
func (c *cluster) addTasks(serviceID, nodeID string, count int) (tasks []*api.Task) {
	first := c.addTask(serviceID, nodeID, 1)
	tasks = append(tasks, first)
	var ops []api.Op
	for slot := 2; slot <= count; slot++ {
		t := *first
		t.ID, t.Slot = api.NewID(), slot
		tasks, ops = append(tasks, &t), append(ops, api.Create(&t))
	}
	if err := c.append(ops); err != nil {
		c.Fatal(err)
	}
	return tasks
}

func (c *cluster) setTask(t *api.Task, state swarm.TaskState, why string) {
	c.Helper()
	next := *t
	next.Status.State, next.Status.Err, next.Status.Timestamp = state, why, time.Now()
	c.commit(api.Status(&next))
}

func TestOverviewSendsOnlyChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManager(t)
		web := c.create(spec("web"))
		c.create(spec("other"))
		tasks := c.addTasks(web, c.self().ID, 1000)
		p := c.open(root)
		p.want("full=true nodes=1 services=2 tasks=1000 problems=0 removed=0")

		c.setTask(tasks[2], swarm.TaskStateShutdown, "why")
		o := p.want("full=false nodes=0 services=1 tasks=1 problems=0 removed=0")
		if row := o.Tasks[0]; row.Name != "web.3" || row.Err != "why" || o.Services[0].Running != 999 {
			t.Errorf("got %+v", o)
		}
		c.commit(api.Delete(c.store.View().Task(tasks[2].ID)))
		p.want("full=false nodes=0 services=0 tasks=0 problems=0 removed=1")

		began := time.Now()
		o = p.within(time.Minute)
		if !reflect.DeepEqual(o, overview.Overview{}) || time.Since(began) != 15*time.Second {
			t.Errorf("the sign of life is %+v after %s", o, time.Since(began))
		}
		p.close()
		synctest.Wait()
		asked := c.asked
		if time.Sleep(time.Minute); c.api.hub.board != nil || c.asked != asked {
			t.Error("the hub works without a follower")
		}
	})
}

func TestOverviewOfDeployer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManager(t)
		own := c.create(spec("shop_web", withLabel(api.LabelStack, "shop")))
		foreign := c.create(spec("bank_web", withLabel(api.LabelStack, "bank")))
		c.addTask(own, c.self().ID, 1)
		task := c.addTask(foreign, c.self().ID, 1)
		p := c.open(deployer("shop"))
		p.want("full=true nodes=1 services=1 tasks=1 problems=0 removed=0")

		c.setTask(task, swarm.TaskStateFailed, "secret")
		time.Sleep(time.Second)
		c.commit(api.Delete(c.store.View().Service(foreign)))
		time.Sleep(time.Second)
		move := func(stack string) {
			s := c.store.View().Service(own).Copy()
			s.Spec.Labels[api.LabelStack] = stack
			c.commit(api.Update(s))
		}
		move("bank")
		p.want("full=false nodes=0 services=0 tasks=0 problems=0 removed=2")
		move("shop")
		p.want("full=false nodes=0 services=1 tasks=1 problems=0 removed=0")
	})
}

func TestOverviewProblemsFollowTimeAndOtherObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(epoch))
		c := newManager(t)
		web := c.create(spec("web"))
		s := c.store.View().Service(web).Copy()
		s.Spec.Labels = map[string]string{labels.DependsOn: "db"}
		c.commit(api.Update(s))
		task := c.addTask(web, c.self().ID, 1, func(t *api.Task) {
			t.DesiredState, t.Status.State = swarm.TaskStateReady, swarm.TaskStateReady
		})
		p := c.open(root)
		p.want("full=true nodes=1 services=1 tasks=1 problems=0 removed=0")
		time.Sleep(time.Until(task.CreatedAt))
		if o := p.within(12 * time.Second); len(o.Problems) != 1 || o.Problems[0].Severity != problem.Error {
			t.Fatalf("without a commit: %+v", o)
		}
		db := c.create(spec("db"))
		o := p.want("full=false nodes=0 services=1 tasks=1 problems=1 removed=0")
		if o.Problems[0].Severity != problem.Notice || o.Tasks[0].Err != "waiting for db (no running task yet)" {
			t.Errorf("got %+v", o)
		}
		h2 := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
		p.want("full=false nodes=1 services=0 tasks=0 problems=0 removed=0")
		c.addTask(db, h2.ID, 1)
		p.want("full=false nodes=0 services=1 tasks=2 problems=0 removed=1")

		down := *h2
		down.Status.State, down.DownSince = swarm.NodeStateDown, time.Now()
		c.commit(api.NodeStatus(api.PartState, &down))
		o = p.want("full=false nodes=1 services=1 tasks=2 problems=2 removed=0")
		waits := func(t overview.TaskRow) bool { return strings.HasPrefix(t.Err, "waiting for node h2") }
		if o.Services[0].Running != 0 || !slices.ContainsFunc(o.Tasks, waits) {
			t.Errorf("the task on the node that is down: %+v, %+v", o.Services, o.Tasks)
		}
		if o.Problems[0].Kind != problem.KindNodeDown {
			t.Errorf("the cause is not first: %+v", o.Problems)
		}
	})
}

func TestOverviewWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManager(t)
		p := c.open(deployer("shop"))
		p.next()
		c.mu.Lock()
		c.info.Error = api.TextNoLeader
		c.mu.Unlock()
		o := p.within(2 * time.Second)
		if len(o.Problems) != 1 || o.Problems[0].Kind != problem.KindManagers {
			t.Fatalf("got %+v", o)
		}
		time.Sleep(5 * time.Second)
		var once overview.Overview
		if c.get("/shoal/overview", &once); !slices.Equal(once.Problems, o.Problems) {
			t.Errorf("one answer has %+v, the stream %+v", once.Problems, o.Problems)
		}
		c.become(swarm.LocalNodeStateActive, false)
		time.Sleep(2 * time.Second)
		select {
		case <-p.ended:
		default:
			t.Error("the stream of a worker goes on")
		}
	})
}

func TestOverviewStartsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManager(t)
		tasks := c.addTasks(c.create(spec("web")), c.self().ID, followerLag+1)
		p := c.open(root)
		for _, task := range tasks {
			c.setTask(task, swarm.TaskStateShutdown, "")
			time.Sleep(time.Second)
		}
		p.next()
		if o := p.want("full=true nodes=1 services=1 tasks=33 problems=0 removed=0"); o.Services[0].Running != 0 {
			t.Errorf("after lagging: %+v", o.Services)
		}
		var saved bytes.Buffer
		if err := c.store.View().Save(&saved); err != nil {
			t.Fatal(err)
		}
		if err := c.store.Restore(&saved); err != nil {
			t.Fatal(err)
		}
		p.want("full=true nodes=1 services=1 tasks=33 problems=0 removed=0")
		c.create(spec("db"))
		p.want("full=false nodes=0 services=1 tasks=0 problems=0 removed=0")
	})
}

func TestOverviewLimitsFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newManager(t)
		refused := func(caller access.Caller) bool {
			p := c.open(caller)
			return p.Code == http.StatusServiceUnavailable && strings.Contains(string(<-p.lines), "too many")
		}
		first := c.open(deployer("shop"))
		for i := 1; i < followersMax; i++ {
			if got := refused(deployer("shop")); got != (i >= followersOfUserMax) || got && refused(root) {
				t.Fatalf("follower %d: the user is refused: %t", i, got)
			}
		}
		if !refused(root) {
			t.Error("there is no limit")
		}
		first.close()
		if synctest.Wait(); refused(root) {
			t.Error("the place of a follower who has left is not free")
		}
	})
}

func TestEventsNameTheirStack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, seen := newManager(t), make(chan string, 10)
		go c.api.Events(t.Context(), func(m events.Message) {
			if deployer("shop").SeesEvent(m) {
				seen <- fmt.Sprint(m.Action, " ", m.Actor.Attributes["name"])
			}
		})
		synctest.Wait()
		own := c.create(spec("shop_web", withLabel(api.LabelStack, "shop")))
		c.create(spec("shop_db_main", withLabel(api.LabelStack, "shop_db")))
		c.create(spec("shop_plain"))
		c.commit(api.Delete(c.store.View().Service(own)))
		synctest.Wait()
		if len(seen) != 2 || <-seen != "create shop_web" || <-seen != "remove shop_web" {
			t.Error("a deployer does not get exactly the events of its own service")
		}
	})
}

// BenchmarkOverviewChange measures the way from one task's commit to the JSON of its line.
func BenchmarkOverviewChange(b *testing.B) {
	for _, size := range [][2]int{{1000, 10}, {10_000, 10}, {1000, 1000}, {10_000, 10_000}} {
		b.Run(fmt.Sprintf("tasks=%d/of-its-service=%d", size[0], size[1]), func(b *testing.B) {
			c := newManager(b)
			var task api.Task
			for i := range size[0] / size[1] {
				task = *c.addTasks(c.create(spec(fmt.Sprint("web", i))), c.self().ID, size[1])[0]
			}
			commits, board := c.store.Subscribe(b.Context(), 1), newBoard(c.store.View())
			board.refresh(epoch)
			to := overviewReader{caller: root}
			to.line(board.all())
			for b.Loop() {
				next := task
				next.Status.Err = fmt.Sprint(c.store.View().Index())
				if err := c.append([]api.Op{api.Status(&next)}); err != nil {
					b.Fatal(err)
				}
				board.note(<-commits)
				line, _ := to.line(board.refresh(epoch))
				if _, err := json.Marshal(line); err != nil || len(line.Tasks) != 1 {
					b.Fatal(err, counts(line))
				}
			}
		})
	}
}
