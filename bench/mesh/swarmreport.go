package main

import (
	"fmt"
	"strings"
)

// The scenarios, contenders and values that are compared with the real swarm.
var (
	swarmScenarios  = []string{"vip-local", "vip-remote", "port-local", "port-remote", "port-udp"}
	swarmContenders = []string{nameSwarm, nameShoal, withEBPF(nameShoal)}
	swarmValues     = []string{valueRequests, valueConnects, valueCPU}
)

// swarmReport is a contender's results divided by those of the real swarm. The CPU time of both excludes the CPU time
// of a direct request.
type swarmReport struct {
	Scenario, Contender string
	Values              map[string]figure
}

// swarmKeys returns the results that a comparison of the contenders with the real swarm requires.
func swarmKeys(contenders ...string) (out []key) {
	for _, scenario := range swarmScenarios {
		for _, contender := range append([]string{nameDirect, nameDockerSwarm}, contenders...) {
			for _, value := range swarmValues {
				out = append(out, key{scenario, contender, value})
			}
		}
	}
	return out
}

// compareWithSwarm returns nothing if the real swarm was not measured.
func compareWithSwarm(rounds []round) (out []swarmReport) {
	for _, contender := range swarmContenders {
		for _, scenario := range swarmScenarios {
			r := swarmReport{Scenario: scenario, Contender: contender, Values: map[string]figure{}}
			overhead := overDirect(rounds, scenario)
			for _, value := range swarmValues {
				r.Values[value] = compare(overhead,
					key{scenario, contender, value}, key{scenario, nameDockerSwarm, value})
			}
			if r.Values[valueRequests].Rounds > 0 {
				out = append(out, r)
			}
		}
	}
	return out
}

// writeSwarm writes the comparison with the real swarm in Markdown.
func writeSwarm(b *strings.Builder, results []swarmReport) {
	if len(results) == 0 {
		return
	}
	b.WriteString("\n### Ratios to a real Docker swarm\n\n" +
		"| setup | scenario | requests/s | new connections/s | CPU overhead of a request |\n|---|---|---|---|---|\n")
	for _, r := range results {
		fmt.Fprintf(b, "| %s | %s |", r.Contender, r.Scenario)
		for _, value := range swarmValues {
			b.WriteString(" " + ratioCell(r.Values[value]) + " |")
		}
		b.WriteString("\n")
	}
}
