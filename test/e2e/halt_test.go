//go:build lab

package e2e

import (
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
)

// halt: shoald halt stops a node's tasks and removes its network, and the node takes part again when its daemon runs
// again.
func halt(w *world) {
	victim := w.host(3)
	w.start("halt-web", 6, published(8241, network.TCP), attached(w.network("halt-net")))
	var before []container.Summary
	w.must(victim.Call(w.Context(), http.MethodGet, "/containers/json?filters="+
		url.QueryEscape(`{"name":["halt-web"]}`), nil, &before))
	if len(before) == 0 {
		w.Fatal("no task runs on the host")
	}
	w.must(w.lab.Halt(w.Context(), victim))
	out, err := victim.Command(w.Context(), "sh", "-c", "ip -br link; nft list tables; ip rule").CombinedOutput()
	w.must(err)
	for _, line := range strings.Split(strings.TrimSpace(string(out)), "\n") {
		own := strings.HasPrefix(line, "lo ") || strings.HasPrefix(line, "eth0")
		if !own && !strings.Contains(line, "lookup ") {
			w.Errorf("left on the halted host: %s", line)
		}
	}
	w.must(w.lab.StartDaemon(w.Context(), victim))
	w.running("halt-web", 6, time.Minute)
	w.must(w.lab.Ready(w.Context()))
	w.noneLost(8241, victim)
	for _, c := range before { // as in Docker, the containers keep their files while their tasks are in the history
		w.must(victim.Call(w.Context(), http.MethodGet, "/containers/"+c.ID+"/changes", nil, nil))
	}
}
