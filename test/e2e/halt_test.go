//go:build lab

package e2e

import (
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
)

// halt: shoald halt leaves nothing of a node's tasks and network on the machine, and the node takes part again when its
// daemon runs again.
func halt(w *world) {
	victim := w.host(3)
	w.start("halt-web", 6, published(8241, network.TCP), attached(w.network("halt-net")))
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
}
