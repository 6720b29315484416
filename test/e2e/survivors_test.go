//go:build lab

package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// unreplacedTaskStaysReachable stops the daemon of a task that cannot run elsewhere until its node is down. All other
// daemons then restart, so neither the leader nor gossip has ever seen that node.
func unreplacedTaskStaysReachable(w *world) {
	tasks := w.start("pinned", 1, published(8268, network.TCP), on("h3"))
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
	w.must(w.lab.Heal(w.Context()))
}
