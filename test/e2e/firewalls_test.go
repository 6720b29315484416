//go:build lab

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/dataplane/ruleset"
	"shoal/dataplane/trace"
	"shoal/node/diag"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/need"
)

// dropsByDefault: a host whose iptables drop forwarded packets by default answers at its published ports, and its tasks
// reach the outside. What its user denies stays denied, and trace and drift name the rule. Ports between nodes that the
// host closes are named in its message.
func dropsByDefault(w *world) {
	h := w.host(1)
	iptables := func(words string) string {
		w.Helper()
		out, err := h.Command(context.Background(),
			append([]string{"iptables-nft"}, strings.Fields(words)...)...).CombinedOutput()
		if err != nil {
			w.Fatalf("iptables %s: %v: %s", words, err, out)
		}
		return string(out)
	}
	_, err := exec.LookPath("iptables-nft")
	need.Feature(w, "iptables-nft", err)
	w.start("behind", 1, published(8224, network.TCP), on("h2"))
	w.answered(ask, []lab.Host{h}, 8224, 3, "node", []string{"h2"})

	w.must(w.lab.KillDaemon(w.Context(), h))
	iptables("-P FORWARD DROP")
	defer iptables("-F")
	defer iptables("-P FORWARD ACCEPT")
	w.closes(h, 8224, 8*time.Second) // the programs' lease runs out
	before := w.requests(h, 8224, 5)
	w.must(w.lab.Heal(w.Context()))
	w.eventually(20*time.Second, "the port is open", func() error {
		if w.requests(h, 8224, 1) != 1 {
			return errors.New("no answer")
		}
		return nil
	})
	after := w.requests(h, 8224, 5)
	w.Logf("policy DROP on h1: %d of 5 requests answered without the daemon, %d of 5 with it", before, after)
	if before != 0 || after != 5 {
		w.Errorf("%d and %d of 5 requests were answered, want 0 and 5", before, after)
	}
	w.reachesOutside(w.start("outward", 1, on("h1"))[0])

	iptables("-I FORWARD -p tcp --dport 8224 -j DROP")
	w.closes(h, 8224, time.Second)
	if n := w.requests(h, 8224, 2); n != 0 {
		w.Errorf("%d requests pass a rule that denies them", n)
	}
	w.namesRule(h, "8224 drop")
	w.awaitProblem("firewall-denies")
	iptables("-D FORWARD 1")
	iptables("-F FORWARD") // as a reload does
	w.answered(ask, []lab.Host{h}, 8224, 3, "node", []string{"h2"})

	iptables("-A INPUT -p tcp --dport 7946 -m conntrack --ctstate NEW -j DROP")
	w.eventually(20*time.Second, "the node names its closed port", func() error {
		nodes, err := get[[]swarm.Node](w, "/nodes", nil)
		for _, n := range nodes {
			name, message := n.Description.Hostname, n.Status.Message
			if strings.Contains(message, "port 7946/tcp") != (name == "h1") {
				err = errors.Join(err, fmt.Errorf("%s says %q", name, message))
			}
		}
		return err
	})
	iptables("-F INPUT")
	iptables("-P FORWARD ACCEPT")
	w.eventually(20*time.Second, "our rules are taken away", func() error {
		if rules := iptables("-S"); strings.Contains(rules, ruleset.OwnChain) {
			return errors.New(rules)
		}
		return nil
	})
	w.undrifted()
}

// closes waits until a new rule holds. Programs that open connections past the packet filter must hear of it first.
func (w *world) closes(h lab.Host, port int, within time.Duration) {
	w.Helper()
	w.eventually(within, "the rule holds", func() error {
		if w.requests(h, port, 1) > 0 {
			return errors.New("the port answers")
		}
		return nil
	})
}

// requests asks a published port and returns how many times it was answered.
func (w *world) requests(h lab.Host, port, times int) (answered int) {
	for range times {
		c, err := net.DialTimeout("tcp", target(h, port), 500*time.Millisecond)
		if err != nil {
			continue
		}
		c.Close()
		answered++
	}
	return answered
}

// reachesOutside connects from a task to the machine that the lab runs on.
func (w *world) reachesOutside(task swarm.Task) {
	w.Helper()
	l, err := net.Listen("tcp", net.JoinHostPort(w.lab.Outside().String(), "0"))
	w.must(err)
	defer l.Close()
	w.eventually(15*time.Second, "a task reaches the outside", func() error {
		ctx, cancel := context.WithTimeout(w.Context(), time.Second)
		defer cancel()
		c, err := netns.Dial(ctx, taskOrigin("a task", task).namespace, "tcp", l.Addr().String())
		if err == nil {
			c.Close()
		}
		return err
	})
}

// namesRule wants trace and drift to name the rule that drops packets for port 8224.
func (w *world) namesRule(h lab.Host, rule string) {
	w.Helper()
	r := w.trace(h, "outside", target(h, 8224), "tcp", false)
	if len(r.Paths) != 1 || r.Paths[0].Verdict != trace.Dropped || !strings.Contains(r.Paths[0].Reason, rule) {
		w.Errorf("trace says %+v", r.Paths)
	} else {
		w.Logf("trace: %s: %s", r.Paths[0].Verdict, r.Paths[0].Reason)
	}
	w.eventually(20*time.Second, "drift names the rule", func() error {
		var drift diag.Drift
		err := h.Call(w.Context(), http.MethodGet, "/shoal/drift", nil, &drift)
		if err == nil && (len(drift.Denied) != 1 || !strings.Contains(drift.Denied[0], rule)) {
			err = fmt.Errorf("denied: %q", drift.Denied)
		}
		return err
	})
}
