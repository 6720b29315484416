//go:build lab

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/test/framework/lab"
	"shoal/test/framework/testbed"
)

// oneShots returns services whose tasks run once, and the number of those tasks on that many hosts.
func oneShots(hosts int, jobs bool) (specs []swarm.ServiceSpec, tasks int) {
	one, three := uint64(1), uint64(3)
	add := func(name string, n int, mode swarm.ServiceMode, args ...string) {
		specs = append(specs, swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: name}, Mode: mode,
			TaskTemplate: swarm.TaskSpec{
				ContainerSpec: &swarm.ContainerSpec{Image: "shoal/whoami:latest", Args: args},
				RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone},
			},
		})
		tasks += n
	}
	replicated := swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &one}}
	add("figures-migrate", 1, replicated, "exit", "0")
	add("figures-failed", 1, replicated, "exit", "3")
	if !jobs {
		return specs, tasks
	}
	add("figures-job", 3, swarm.ServiceMode{
		ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &three, TotalCompletions: &three}}, "exit", "0")
	add("figures-everywhere", hosts, swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}, "exit", "0")
	return specs, tasks
}

// runOneShots creates the services of oneShots and returns their tasks, by id, when all have ended.
func runOneShots(ctx context.Context, s *testbed.Testbed, jobs bool) (ended map[string]swarm.Task, err error) {
	specs, n := oneShots(len(s.Lab.Hosts()), jobs)
	var services []string
	for _, spec := range specs {
		var created swarm.ServiceCreateResponse
		if err := s.Lab.Call(ctx, http.MethodPost, "/services/create", spec, &created); err != nil {
			return nil, err
		}
		services = append(services, created.ID)
	}
	err = testbed.Await(ctx, "the end of tasks that run once", func(ctx context.Context) error {
		if ended, err = allTasks(ctx, s, services); err != nil {
			return err
		}
		for _, task := range ended {
			if !api.Terminal(task.Status.State) {
				return fmt.Errorf("task %s is %s", task.ID, task.Status.State)
			}
		}
		if len(ended) != n {
			return fmt.Errorf("%d tasks, want %d", len(ended), n)
		}
		return nil
	})
	return ended, err
}

// allTasks returns all tasks of the services, past ones included, by id.
func allTasks(ctx context.Context, s *testbed.Testbed, services []string) (map[string]swarm.Task, error) {
	list, err := lab.List[swarm.Task](ctx, s.Lab, "/tasks", map[string][]string{"service": services})
	tasks := map[string]swarm.Task{}
	for _, task := range list {
		tasks[task.ID] = task
	}
	return tasks, err
}

// ranAgain returns how many of the tasks that had ended have run a second time, as the same task or as a new one. The
// error names them, and those whose end is told otherwise than before.
func ranAgain(ctx context.Context, s *testbed.Testbed, ended map[string]swarm.Task) (twice int, err error) {
	var services []string
	for _, task := range ended {
		services = append(services, task.ServiceID)
	}
	now, err := allTasks(ctx, s, services)
	if err != nil {
		return 0, err
	}
	var errs []error
	for id, task := range now {
		before, known := ended[id]
		switch {
		case !known, !api.Terminal(task.Status.State):
			twice++
			errs = append(errs, fmt.Errorf("task %s of service %s is %s: it runs a second time", id, task.ServiceID,
				task.Status.State))
		case !reflect.DeepEqual(task.Status, before.Status):
			errs = append(errs, fmt.Errorf("the end of task %s was %s, and is now %s", id, end(before), end(task)))
		}
	}
	for id := range ended {
		if _, known := now[id]; !known {
			errs = append(errs, fmt.Errorf("task %s is forgotten", id))
		}
	}
	return twice, errors.Join(errs...)
}

// end describes how a task has ended.
func end(t swarm.Task) string {
	return fmt.Sprintf("%s %q %q at %s in container %+v", t.Status.State, t.Status.Message, t.Status.Err,
		t.Status.Timestamp, t.Status.ContainerStatus)
}
