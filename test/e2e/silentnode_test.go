//go:build lab

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"

	"shoal/overlay/gossip"
	"shoal/overlay/netns"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/need"
)

// silentNode checks the early failover of a published port. eBPF sets up the connections of an external client, and the
// kernel sets up the connections of the host itself.
func silentNode(w *world) {
	const port = 8311
	entry := w.host(1)
	if path := w.dataPathOf(entry); path.Driver != "ebpf" {
		need.Feature(w, "silent-nodes", errors.New(path.Why))
	}
	w.startGlobal("silent", published(port, network.TCP))
	w.answered(ask, w.lab.Hosts()[:1], port, 9, "node", []string{"h1", "h2", "h3"})
	w.Log("an external client")
	w.silenceNode(port, nil)
	w.Log("a client on the host")
	w.silenceNode(port, func(ctx context.Context, kind, address string) (net.Conn, error) {
		return netns.Dial(ctx, hostSpace(entry), kind, address)
	})
}

// silenceNode drops VXLAN and TCP gossip from h1 to h3. Gossip over UDP and the heartbeats still work, so only the
// unanswered SYNs can reveal the failure. No connection to the port may be lost.
func (w *world) silenceNode(port int, dial load.Dialer) {
	entry, victim := w.host(1), w.host(3)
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
	request := load.AskerWithin(labtest.Within(10*time.Second), target(entry, port), dial)
	prober := load.Start(w.Context(), 20*time.Millisecond, &load.Route{Name: entry.Name, Ask: request})
	w.eventually(20*time.Second, "h1 notices the silence", func() error {
		if reports() == before {
			return errors.New("not yet")
		}
		return nil
	})
	noticed := time.Now()
	restore := sync.OnceFunc(func() { w.succeeds(w.lab.LANCommand(w.Context(), "nft", "delete table bridge silent")) })
	if os.Getenv("SHOAL_LAB_BALANCER") == "ipvs" {
		restore() // IPVS keeps a pending connection at its task
	}
	err := prober.WaitEnded(w.Context(), noticed)
	prober.Stop()
	restore()
	got := load.Measure(prober.Samples(), time.Time{}, noticed, noticed).During
	if err != nil || len(got.Failures) > 0 {
		w.Errorf("%d of %d requests failed: %v\n%s", len(got.Failures), got.Requests, err,
			load.Details(got.Failures, noticed))
	}
	w.answered(ask, w.lab.Hosts()[:1], port, 9, "node", []string{"h1", "h2", "h3"})
}
