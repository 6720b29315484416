//go:build lab

package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"

	"shoal/overlay/gossip"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/need"
)

// silentNode drops VXLAN and TCP gossip from h1 to h3. Gossip over UDP and the heartbeats still work, so only the
// unanswered SYNs can reveal the failure. No connection to a published port may be lost.
func silentNode(w *world) {
	const port = 8311
	entry, victim := w.host(1), w.host(3)
	if path := w.dataPathOf(entry); path.Driver != "ebpf" {
		need.Feature(w, "silent-nodes", errors.New(path.Why))
	}
	w.startGlobal("silent", published(port, network.TCP))
	w.answered(ask, w.lab.Hosts()[:1], port, 9, "node", []string{"h1", "h2", "h3"})
	reports := func() int {
		log, err := os.ReadFile(entry.LogFile())
		w.must(err)
		return strings.Count(string(log), gossip.SilentMessage)
	}
	before := reports()
	w.succeeds(w.lab.LANCommand(w.Context(), "nft", fmt.Sprintf(`table bridge silent { chain drops {
		type filter hook forward priority 0
		ip saddr %[1]s ip daddr %[2]s udp dport 4789 drop
		ip saddr %[1]s ip daddr %[2]s tcp dport 7946 drop; }; }`, entry.Address, victim.Address)))
	// The timeout allows for several retransmissions of a SYN.
	request := load.AskerWithin(labtest.Within(10*time.Second), target(entry, port), nil)
	prober := load.Start(w.Context(), 20*time.Millisecond, &load.Route{Name: entry.Name, Ask: request})
	w.eventually(20*time.Second, "h1 notices the silence", func() error {
		if reports() == before {
			return errors.New("not yet")
		}
		return nil
	})
	noticed := time.Now()
	err := prober.WaitEnded(w.Context(), noticed)
	prober.Stop()
	w.succeeds(w.lab.LANCommand(w.Context(), "nft", "delete table bridge silent"))
	got := load.Measure(prober.Samples(), time.Time{}, noticed, noticed).During
	if err != nil || len(got.Failures) > 0 {
		w.Errorf("%d of %d requests failed: %v\n%s", len(got.Failures), got.Requests, err,
			load.Details(got.Failures, noticed))
	}
	w.answered(ask, w.lab.Hosts()[:1], port, 9, "node", []string{"h1", "h2", "h3"})
}
