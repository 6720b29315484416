package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// A restored backup creates many objects at once: together they must stay within the limits too.
func TestLimitsCountAllOperationsTogether(t *testing.T) {
	ops := make([]api.Op, api.KindNetwork.Info().Limit.Most+1)
	for i := range ops {
		n := &api.Network{}
		n.ID, n.Spec.Name = fmt.Sprint("n", i), fmt.Sprint("net", i)
		ops[i] = api.Create(n)
	}
	v := New().View()
	if err := CheckLimits(v, ops[1:]); err != nil {
		t.Errorf("as many networks as there may be: %v", err)
	}
	if err := CheckLimits(v, ops); api.KindOf(err) != api.Invalid {
		t.Errorf("one network too many: %v", err)
	}
}

// TestLimitsOfStoredObjects: what an object has beyond the limits since an earlier version may stay while something
// else changes, but it may not grow.
func TestLimitsOfStoredObjects(t *testing.T) {
	attempts, replicas := uint64(100), uint64(5000)
	stored := &api.Service{}
	stored.ID, stored.Spec.Name = "s", "web"
	stored.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	stored.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{MaxAttempts: &attempts}
	stored.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "a"}
	for i := range api.LimitList.Most + 1 {
		env := fmt.Sprint("A", i, "=", strings.Repeat("x", 1000))
		stored.Spec.TaskTemplate.ContainerSpec.Env = append(stored.Spec.TaskTemplate.ContainerSpec.Env, env)
	}
	state := New()
	if err := state.Commit(1, time.Unix(1, 0), []api.Op{api.Create(stored)}); err != nil {
		t.Fatal(err)
	}
	for name, row := range map[string]struct {
		change func(*swarm.ServiceSpec)
		want   string
	}{
		"image":          {func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "another" }, ""},
		"fewer replicas": {func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 4000 }, ""},
		"more replicas": {func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 6000 },
			"the size of 6000 copies of the task template is"},
		"a variable less": {func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Env = s.TaskTemplate.ContainerSpec.Env[1:]
		}, ""},
		"a variable more": {func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Env = append(s.TaskTemplate.ContainerSpec.Env, "B=1")
		}, "the number of TaskTemplate.ContainerSpec.Env is 2002"},
		"much more text": {func(s *swarm.ServiceSpec) {
			s.Labels = map[string]string{"a": strings.Repeat("x", 50_000)}
		}, "the spec size of service web is"},
	} {
		next := stored.Copy()
		row.change(&next.Spec)
		err := CheckLimits(state.View(), []api.Op{api.Update(next)})
		if (err == nil) != (row.want == "") || err != nil && !strings.HasPrefix(err.Error(), row.want) {
			t.Errorf("%s: %v, want %q", name, err, row.want)
		}
	}
}

// TestLimitsOfARestore: what a swarm had accepted comes back whole, into another one too, whatever the limits are
// today. The sum of both swarms was never accepted.
func TestLimitsOfARestore(t *testing.T) {
	networks := func(prefix string, n int64) (ops []api.Op) {
		for i := range n {
			o := &api.Network{}
			o.ID, o.Spec.Name = fmt.Sprint(prefix, i), fmt.Sprint(prefix, i)
			ops = append(ops, api.Create(o))
		}
		return ops
	}
	services := func(n int, replicas uint64) (ops []api.Op) {
		for i := range n {
			o := &api.Service{}
			o.ID, o.Spec.Name = fmt.Sprint("s", i), fmt.Sprint("s", i)
			o.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
			o.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "a"}
			ops = append(ops, api.Create(o))
		}
		return ops
	}
	long := services(1, 1)
	long[0].Object.(*api.Service).Spec.Labels = map[string]string{"a": strings.Repeat("x", int(api.LimitObject.Most))}
	var files []api.Op
	for i := range api.LimitFileBytes.Most>>20 + 1 {
		o := &api.Config{}
		o.ID, o.Spec.Name, o.Spec.Data = fmt.Sprint("f", i), fmt.Sprint("f", i), make([]byte, 1<<20)
		files = append(files, api.Create(o))
	}
	for name, c := range map[string]struct {
		now, saved []api.Op
		want       string
	}{
		"a long text":       {nil, long, ""},
		"too many replicas": {nil, services(1, uint64(api.LimitReplicas.Most)+1), ""},
		"too many tasks":    {nil, services(3, uint64(api.LimitReplicas.Most)), ""},
		"too large files":   {nil, files, ""},
		"too many networks": {networks("a", 3), networks("b", api.KindNetwork.Info().Limit.Most+1), ""},
		"too many together": {networks("a", 3), networks("b", api.KindNetwork.Info().Limit.Most-1),
			"the number of networks is 4002"},
	} {
		now, saved := New(), New()
		err := errors.Join(now.Commit(1, time.Unix(1, 0), c.now), saved.Commit(1, time.Unix(1, 0), c.saved))
		if err != nil {
			t.Fatal(err)
		}
		if c.want == "" && CheckLimits(now.View(), c.saved) == nil {
			t.Errorf("%s: it is within the limits", name)
		}
		err = CheckRestore(now.View(), saved.View(), c.saved)
		if (err == nil) != (c.want == "") || err != nil && !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}
