//go:build lab

package e2e

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"shoal/test/framework/lab"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// Short names: the tests are full of them.
type option = lab.Option

var (
	published, on, attached, global = lab.Published, lab.On, lab.Attached, lab.Global
	define, roundRobin, pid         = lab.Service, lab.RoundRobin, lab.Pid
)

// create creates a service of the sample image, to be removed after the test.
func (w *world) create(name string, replicas uint64, options ...option) string {
	w.Helper()
	var made struct{ ID string }
	w.must(w.call(http.MethodPost, "/services/create", define(name, replicas, options...), &made))
	return made.ID
}

// start creates a service and waits until its tasks run.
func (w *world) start(name string, replicas uint64, options ...option) []swarm.Task {
	w.Helper()
	w.create(name, replicas, options...)
	return w.running(name, int(replicas), 30*time.Second)
}

// network creates an overlay network, to be removed after the test.
func (w *world) network(name string) string {
	w.Helper()
	var made struct{ ID string }
	w.must(w.call(http.MethodPost, "/networks/create", network.CreateRequest{Name: name, Driver: "overlay"}, &made))
	w.networks = append(w.networks, made.ID)
	return made.ID
}

// service reads a service.
func (w *world) service(name string) (swarm.Service, error) {
	var s swarm.Service
	err := w.call(http.MethodGet, "/services/"+name, nil, &s)
	return s, err
}

// scale asks for another number of tasks.
func (w *world) scale(name string, replicas uint64) error {
	s, err := w.service(name)
	if err != nil {
		return err
	}
	s.Spec.Mode.Replicated.Replicas = &replicas
	return w.call(http.MethodPost, "/services/"+s.ID+"/update?version="+strconv.FormatUint(s.Version.Index, 10), s.Spec,
		nil)
}

// tasks lists tasks.
func (w *world) tasks(filters map[string][]string) ([]swarm.Task, error) {
	return get[[]swarm.Task](w, "/tasks", filters)
}

// running waits until a service has exactly n tasks that run and shall.
func (w *world) running(name string, n int, within time.Duration) (running []swarm.Task) {
	w.Helper()
	w.eventually(within, fmt.Sprintf("%d tasks of %s run", n, name), func() (err error) {
		ctx, cancel := w.request()
		defer cancel()
		running, err = lab.Running(ctx, w.api, name, n)
		return err
	})
	return running
}

// hostname is the name of the node with an id.
func (w *world) hostname(nodeID string) string {
	w.Helper()
	var node swarm.Node
	w.must(w.call(http.MethodGet, "/nodes/"+nodeID, nil, &node))
	return node.Description.Hostname
}

// ids are the ids of tasks with the processes of their containers.
func ids(tasks []swarm.Task) map[string]int {
	out := map[string]int{}
	for _, task := range tasks {
		out[task.ID] = pid(task)
	}
	return out
}

// addresses are a task's addresses in a network.
func addresses(task swarm.Task, networkID string) (out []string) {
	for _, a := range task.NetworksAttachments {
		if a.Network.ID == networkID {
			for _, p := range a.Addresses {
				out = append(out, p.Addr().String())
			}
		}
	}
	return out
}
