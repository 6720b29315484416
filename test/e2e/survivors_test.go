//go:build lab

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

// unreplacedTaskStaysReachable stops the daemon of a task that cannot run elsewhere until its node is down. All other
// daemons then restart, so neither the leader nor gossip has ever seen that node. Finally, the node reboots, and its
// daemon does not start.
func unreplacedTaskStaysReachable(w *world) {
	back := w.network("pinned-net")
	tasks := w.start("pinned", 1, published(8268, network.TCP), on("h3"), attached(back))
	clients := w.start("pinned-client", 3, attached(back))
	others := w.lab.Hosts()[:2]
	w.must(w.lab.StopDaemon(w.Context(), w.host(3)))
	w.eventually(40*time.Second, "h3 is down", func() error {
		var nodes []swarm.Node
		err := w.call(http.MethodGet, "/nodes", nil, &nodes)
		if err == nil && !slices.ContainsFunc(nodes, func(n swarm.Node) bool {
			return n.ID == tasks[0].NodeID && n.Status.State == swarm.NodeStateDown
		}) {
			err = fmt.Errorf("nodes %+v", nodes)
		}
		return err
	})
	for _, h := range others {
		w.must(w.lab.KillDaemon(w.Context(), h))
	}
	for _, h := range others {
		w.must(w.lab.StartDaemon(w.Context(), h))
	}
	// A node that serves the new port has applied a plan in which h3 is down.
	w.eventually(30*time.Second, "the managers have a leader", func() error { return w.scale("pinned", 1) })
	marker := w.start("marker", 1, published(8269, network.TCP), on("h1"))
	w.answered(ask, others, 8269, 1, "task", slots("marker", marker))
	w.answered(ask, others, 8268, 3, "task", slots("pinned", tasks))
	w.undisturbed(clients, w.wanted("pinned-client"), w.host(3))

	w.must(w.scale("pinned-client", 4))
	w.awaitProblem("peer-unreachable")
	w.must(w.lab.PowerCut(w.Context(), w.host(3)))
	w.must(w.lab.ClearKernel(w.Context(), w.host(3)))
	w.must(w.lab.Plug(w.Context(), w.host(3)))
	isStranded := func(t swarm.Task) bool { return t.NodeID == tasks[0].NodeID }
	client := slices.DeleteFunc(clients, isStranded)[0]
	w.eventually(30*time.Second, "the DNS server and the leader give up the tasks of h3", func() error {
		if addrs, err := load.Lookup("tasks.pinned", fromTask(client))(w.Context()); err == nil {
			return fmt.Errorf("the name resolves to %s", addrs)
		}
		if slices.ContainsFunc(w.wanted("pinned-client"), isStranded) {
			return errors.New("a client is kept")
		}
		return nil
	})
	w.must(w.lab.Heal(w.Context()))
}

// wanted returns the tasks of a service that should run.
func (w *world) wanted(service string) []swarm.Task {
	tasks, err := lab.List[swarm.Task](w.Context(), w.api, "/tasks",
		map[string][]string{"service": {service}, "desired-state": {"running"}})
	w.must(err)
	return tasks
}

func (w *world) awaitProblem(code string) {
	w.eventually(30*time.Second, "the problem "+code, func() error {
		var overview struct{ Problems []struct{ Code string } }
		err := w.call(http.MethodGet, "/shoal/overview", nil, &overview)
		if err == nil && !slices.Contains(overview.Problems, struct{ Code string }{code}) {
			err = fmt.Errorf("the problems are %v", overview.Problems)
		}
		return err
	})
}
