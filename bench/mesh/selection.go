package main

import (
	"slices"
	"strings"
)

// focuses lists, for each value of the flag -focus, the results that one table of the report requires.
var focuses = map[string][]key{
	"targets":        targetKeys(),
	focusCost:        costKeys(),
	"swarm":          swarmKeys(nameSwarm, nameShoal),
	"reconstruction": swarmKeys(nameSwarm),
}

// needs reports whether the focus requires a result that matches. Without a focus, every result is required.
func (o options) needs(matches func(key) bool) bool {
	return o.focus == "" || slices.ContainsFunc(focuses[o.focus], matches)
}

// wants reports whether a scenario is to be measured.
func (o options) wants(scenario string) bool {
	return (o.only == "" || slices.Contains(strings.Split(o.only, ","), scenario)) &&
		o.needs(func(k key) bool { return k.scenario == scenario })
}

// wantsContainers reports whether a scenario with docker run -p is to be measured.
func (o options) wantsContainers() bool { return o.wants(runOutside) || o.wants(runLoopback) }

// wantsContender reports whether the focus requires a contender in any scenario.
func (o options) wantsContender(name string) bool {
	return o.needs(func(k key) bool { return k.contender == name })
}

// measures reports whether a value, such as valueRequests, is measured. One job yields several values.
func (o options) measures(value string) bool {
	job := measures[slices.IndexFunc(measures, func(m measure) bool { return slices.Contains(m.names, value) })]
	return o.needs(func(k key) bool { return slices.Contains(job.names, k.value) })
}

// selected removes the scenarios and contenders that are not to be measured. A scenario keeps its first contender,
// which is the baseline of its table.
func (o options) selected(all []scenario) (out []scenario) {
	for _, s := range all {
		if !o.wants(s.Name) {
			continue
		}
		first := s.contenders[0].Name
		s.contenders = slices.DeleteFunc(slices.Clone(s.contenders), func(c contender) bool {
			return c.Name != first &&
				!o.needs(func(k key) bool { return k.scenario == s.Name && k.contender == c.Name })
		})
		out = append(out, s)
	}
	return out
}
