package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/fsm"
	"shoal/control/store"
)

func TestRestoreIsAudited(t *testing.T) {
	m := newOutdatedManager(t)
	m.start()
	secret := &api.Secret{}
	secret.ID, secret.Spec.Name, secret.Spec.Data = api.NewID(), "key", []byte("text")
	if err := m.node.Propose(t.Context(), []api.Op{api.Create(secret)}); err != nil {
		t.Fatal(err)
	}
	saved := m.manager().View()
	if err := m.node.Propose(t.Context(), []api.Op{api.Delete(store.Get[*api.Secret](saved, secret.ID))}); err != nil {
		t.Fatal(err)
	}
	var audited []string
	caller := access.Admin("ada")
	caller.Record = func(ops []api.Op, _ error) {
		for _, op := range ops {
			audited = append(audited, op.Object.ObjectName())
		}
	}
	_, err := m.node.Restore(access.WithCaller(t.Context(), caller), saved, RestoreOptions{})
	if err != nil || !slices.Equal(audited, []string{"key"}) {
		t.Errorf("the audit log has the objects %v: %v", audited, err)
	}
}

func TestRestoreRejectsLabelsOfANewerVersion(t *testing.T) {
	cluster := &api.Cluster{ClusterVersion: api.ClusterVersion{Managers: 4, Nodes: 4}}
	cluster.ID, cluster.Spec.Labels = "c", map[string]string{api.LabelUpgrade: "pending"}
	state := store.New()
	if err := state.Commit(1, time.Now(), []api.Op{api.Create(cluster)}); err != nil {
		t.Fatal(err)
	}
	for text, accepted := range map[string]bool{"http.host=example.com": true, "http.auth=basic:users": false,
		"http.protocol=https": false, "http.rate=1/s": false, "devices=/dev/dri": false} {
		label, value, _ := strings.Cut("shoal."+text, "=")
		s := &api.Service{}
		s.Spec.Labels = map[string]string{label: value}
		if err := checkLabelVersions(state.View(), []api.Op{api.Create(s)}); (err == nil) != accepted {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// TestRestoreInBatches: a service comes in one transaction with its tasks, and no transaction is too large.
func TestRestoreInBatches(t *testing.T) {
	service := func(image int) api.Op {
		s := &api.Service{}
		s.ID = "s"
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: strings.Repeat("x", image)}
		return api.Create(s)
	}
	task := func(image int) api.Op {
		o := &api.Task{}
		o.ID = "t"
		o.Spec.ContainerSpec = &swarm.ContainerSpec{Image: strings.Repeat("x", image)}
		return api.Create(o)
	}
	repeat := func(op api.Op, times int) (ops []api.Op) {
		for range times {
			ops = append(ops, op)
		}
		return ops
	}
	for name, c := range map[string]struct {
		ops  []api.Op
		want int
	}{
		"few":               {repeat(service(1), 3), 3},
		"many":              {repeat(service(1), 2*restoreBatch), restoreBatch},
		"large":             {repeat(service(1<<20), 9), 3},
		"one is too large":  {repeat(service(restoreBytes), 2), 1},
		"tasks stay":        {append(repeat(service(1), restoreBatch), repeat(task(1), 1000)...), restoreBatch + 1000},
		"tasks are bounded": {append(repeat(service(1), 1), repeat(task(1<<20), 20)...), 12},
	} {
		got, err := batches(c.ops)
		if err != nil || len(got[0]) != c.want {
			t.Errorf("%s: %d operations in the first transaction, want %d: %v", name, len(got[0]), c.want, err)
		}
		if whole := slices.Concat(got...); len(whole) != len(c.ops) {
			t.Errorf("%s: %d operations of %d", name, len(whole), len(c.ops))
		}
		for _, ops := range got {
			if _, err := fsm.Encode(fsm.Command{Now: time.Now(), Ops: ops}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	whole := service(restoreMost - 1000)
	if got, err := batches([]api.Op{whole}); err != nil {
		t.Error(err)
	} else if _, err := fsm.Encode(fsm.Command{Now: time.Now(), Ops: got[0]}); err != nil {
		t.Errorf("the largest operation that is let through: %v", err)
	}
	large := service(restoreMost)
	large.Object.(*api.Service).Spec.Name = "web"
	if _, err := batches([]api.Op{service(1), large}); api.KindOf(err) != api.Invalid ||
		!strings.HasPrefix(err.Error(), "service web of the snapshot is") {
		t.Errorf("an operation that no log takes: %v", err)
	}
}
