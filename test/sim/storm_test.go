package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// counter counts messages of the daemons' logs.
type counter struct {
	slog.Handler
	mu   *sync.Mutex
	seen map[string]int
}

func (c counter) Enabled(context.Context, slog.Level) bool { return true }

func (c counter) Handle(_ context.Context, r slog.Record) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen[r.Message]++
	return nil
}

func (c counter) WithAttrs([]slog.Attr) slog.Handler { return c }

func (c counter) count(message string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen[message]
}

// TestStorm starts many tasks at once, at the pace of real machines: nobody dies of the work, and no task is made
// twice. SHOAL_SIM_STORM=N starts N tasks.
func TestStorm(t *testing.T) {
	tasks := uint64(200)
	if text := os.Getenv("SHOAL_SIM_STORM"); text != "" {
		n, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			t.Fatalf("SHOAL_SIM_STORM=%s: %v", text, err)
		}
		tasks = n
	}
	log := counter{slog.DiscardHandler, &sync.Mutex{}, map[string]int{}}
	c := newCluster(t, Config{Managers: 3, Workers: 2, Seed: 1, Logger: slog.New(log)})
	elections := log.count("raft: entering leader state")
	made := map[string]bool{}
	ctx, stop := context.WithCancel(t.Context())
	followed := make(chan struct{})
	batches := managerOf(c.hosts[0]).Store().Subscribe(ctx, 1<<16) // before the first task can be created
	go func() {
		defer close(followed)
		for b := range batches {
			for _, change := range b.Changes {
				if change.Kind() == api.KindTask && change.Old == nil {
					made[change.New.ObjectID()] = true
				}
			}
		}
	}()
	began := time.Now()
	o := NewOperator(c, rand.New(rand.NewPCG(1, 1)))
	if err := o.CreateService(t.Context(), lab.Service("storm", tasks)); err != nil {
		t.Fatal(err)
	}
	running := 0
	why := map[string]int{}
	for end := labtest.End(t, 8*time.Minute); running != int(tasks) &&
		time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		running = 0
		for _, task := range managerView(c.hosts[0]).Tasks() {
			if task.ShouldRun() && task.Status.State == swarm.TaskStateRunning {
				running++
			}
		}
	}
	took := time.Since(began)
	for _, task := range managerView(c.hosts[0]).Tasks() {
		if !task.ShouldRun() {
			why[fmt.Sprintf("%s: %.60s", task.Status.State, task.Status.Err)]++
		}
	}
	stop()
	<-followed
	down := log.count("node is down")
	elections = log.count("raft: entering leader state") - elections
	result := fmt.Sprintf("%d tasks, %d run after %s: false alarms %d, elections %d, tasks made %d %v",
		tasks, running, took.Round(time.Second/10), down, elections, len(made), why)
	t.Log(result)
	if down > 0 || len(made) != int(tasks) || running != int(tasks) {
		t.Error(result)
	}
}
