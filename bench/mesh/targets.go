package main

import (
	"fmt"
	"strings"
)

// targets are the request rates that Shoal must reach, as ratios to a baseline in the same scenario and round. peer is
// the fastest comparable setup.
var targets = []struct {
	what, scenario, shoal, peer, baseline string
	least                                 float64
}{
	{"Published port, same node", "port-local", withEBPF(nameShoal), nameRaw, nameDirect, 0.85},
	{"Published port, other node", "port-remote", withEBPF(nameShoal), nameRaw, nameDirect, 0.75},
	{"Published port, other node, UDP", "port-udp", withEBPF(nameShoal), nameRaw, nameDirect, 0.75},
	{"Published port, other node, without eBPF", "port-remote", nameShoal, nameProxy, nameDirect, 0.50},
	{"docker run -p without eBPF", runOutside, nameShoal, nameDockerd, nameDirect, 0.75},
	{"Overlay against underlay", "vip-remote", withEBPF(nameOverlay), nameDirect, nameHosts, 0.87},
}

// targetReport is the result for one of the targets.
type targetReport struct {
	What, PeerName string
	Shoal, Peer    figure
	Target         float64
}

// targetKeys returns the results that the targets compare.
func targetKeys() (out []key) {
	for _, t := range targets {
		for _, contender := range []string{t.shoal, t.peer, t.baseline} {
			out = append(out, key{t.scenario, contender, valueRequests})
		}
	}
	return out
}

// compareTargets returns the results for the targets that were measured.
func compareTargets(rounds []round) (out []targetReport) {
	for _, t := range targets {
		ratio := func(contender string) figure {
			return compare(rounds,
				key{t.scenario, contender, valueRequests}, key{t.scenario, t.baseline, valueRequests})
		}
		r := targetReport{What: t.what, PeerName: t.peer, Shoal: ratio(t.shoal), Peer: ratio(t.peer), Target: t.least}
		if t.peer == nameDirect {
			r.PeerName = "plain VXLAN"
		}
		if r.Shoal.Rounds > 0 {
			out = append(out, r)
		}
	}
	return out
}

// verdict says whether the median meets the target, and whether the interval leaves that open.
func (t targetReport) verdict() string {
	text := "missed"
	if t.Shoal.Ratio >= t.Target {
		text = "met"
	}
	if t.Shoal.Low < t.Target && t.Target <= t.Shoal.High {
		text += ", but the interval contains the target"
	}
	return text
}

// writeTargets writes the table of the targets in Markdown.
func writeTargets(b *strings.Builder, results []targetReport) {
	if len(results) == 0 {
		return
	}
	b.WriteString("\n### Targets: requests per second as a ratio to a direct connection\n\n" +
		"| | Shoal | Fastest peer | Target | Result |\n|---|---|---|---|---|\n")
	for _, t := range results {
		fmt.Fprintf(b, "| %s | %s | %s %s | ≥ %.2f | %s |\n", t.What, ratioCell(t.Shoal), t.PeerName,
			ratioCell(t.Peer), t.Target, t.verdict())
	}
}
