package leader

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// obeyAll moves every task one step towards its desired state, with at most a thousand reports per log entry.
func (m *model) obeyAll() bool {
	var ops []api.Op
	for _, t := range m.view().Tasks() {
		next := step(t)
		if t.NodeID == "" || next == "" {
			continue
		}
		c := *t
		c.Status.State, c.Status.Timestamp = next, m.now
		ops = append(ops, api.Status(&c))
	}
	for at := 0; at < len(ops); at += 1000 {
		m.commit(ops[at:min(at+1000, len(ops))]...)
	}
	return len(ops) > 0
}

// TestLargestService creates, updates, scales and removes a service with the largest allowed number of replicas. Its
// rounds are bounded, and another service that is created meanwhile gets all it needs in a single one.
func TestLargestService(t *testing.T) {
	m := newModel(t, 20)
	small := 0
	rest := func(what string) {
		t.Helper()
		began, rounds := time.Now(), 0
		for busy := true; busy; {
			if err := m.s.advance(context.Background()); err != nil {
				t.Fatalf("%s: %v", what, err)
			}
			id := ""
			if rounds == 3 { // while the large service is still being planned
				small++
				id = m.create(replicatedSpec(fmt.Sprint("small", small), 3))
				if err := m.s.advance(context.Background()); err != nil {
					t.Fatalf("%s: %v", what, err)
				}
			}
			ops := m.s.round(m.now)
			if len(ops) > 5*maxBatchOps {
				t.Fatalf("%s: a round wants %d operations", what, len(ops))
			}
			for _, batch := range split(ops) {
				m.commit(batch...)
			}
			for _, task := range m.view().TasksByService(id) {
				if id != "" && task.Status.State != swarm.TaskStateAssigned {
					t.Errorf("%s: a small service has to wait: %s", what, m.dump(id))
				}
			}
			rounds++
			busy = m.obeyAll() || len(ops) > 0
		}
		t.Logf("%s: %d rounds, %s", what, rounds, time.Since(began).Round(time.Millisecond))
	}
	most := uint64(3000)
	if os.Getenv("SHOAL_LARGEST") != "" {
		most = uint64(api.LimitReplicas.Most)
	}
	spec := replicatedSpec("web", most)
	spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 0}
	id := m.create(spec)
	rest("create")
	m.mustRun(id, int(most))
	m.update(id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
	rest("update")
	m.mustRun(id, int(most))
	m.scale(id, 100)
	rest("scale down")
	m.mustRun(id, 100)
	m.scale(id, most)
	rest("scale up")
	m.commit(api.Delete(m.view().Service(id)))
	rest("remove")
	if left := len(m.view().TasksByService(id)); left > 0 {
		t.Errorf("%d tasks are left", left)
	}
}

// Every round reads all tasks of a service, so the number of rounds must not grow as fast as the service.
func TestLargeServiceGrowsInFewRounds(t *testing.T) {
	const replicas = 8000
	m := newModel(t, 20)
	m.plan()
	id, read := m.create(replicatedSpec("large", replicas)), 0
	for round, have := 0, 0; have < replicas; round++ {
		if err := m.s.advance(t.Context()); err != nil {
			t.Fatal(err)
		}
		small := m.create(replicatedSpec(fmt.Sprint("small", round), 1))
		if err := m.s.advance(t.Context()); err != nil {
			t.Fatal(err)
		}
		read += have
		for _, batch := range split(m.s.round(m.now)) {
			m.commit(batch...)
		}
		large, others := m.view().TasksByService(id), m.view().TasksByService(small)
		if len(large) == have || len(others) != 1 {
			t.Fatalf("round %d created %d tasks of the large service and %d of the small service",
				round, len(large)-have, len(others))
		}
		for _, task := range append(others, large...) {
			if task.Status.State != swarm.TaskStateAssigned {
				t.Fatalf("round %d left task %s in the state %s", round, task.ID, task.Status.State)
			}
		}
		have = len(large)
	}
	if read > 3*replicas {
		t.Errorf("the rounds read %d tasks to create %d", read, replicas)
	}
}

// TestATermBeginsWithOneLook: the work of a new leader before its first plan grows with the number of objects, not with
// the nodes times the volumes or the secrets times the volumes.
func TestATermBeginsWithOneLook(t *testing.T) {
	const each = 200
	m := newModel(t, each)
	var ops []api.Op
	for i := range each {
		v := &api.ClusterVolume{}
		v.ID, v.Spec.Name = fmt.Sprint("v", i), fmt.Sprint("v", i)
		secret := swarm.SecretSpec{Annotations: swarm.Annotations{Name: fmt.Sprint("s", i)}}
		ops = append(ops, api.Create(v), api.Create(api.NewFileObject(api.KindSecret, v.ID, secret, api.FileVersion{})))
	}
	m.commit(ops...)
	if allocations := testing.AllocsPerRun(1, m.elect); allocations > 5*3*each {
		t.Errorf("%v allocations for %d objects", allocations, 3*each)
	}
}
