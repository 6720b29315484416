package autoscale

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/docker/go-units"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// The rules of Kubernetes' horizontal pod autoscaler.
const (
	// tolerance is how far the load may be from its target before the number of tasks changes.
	tolerance = 0.1
	// upPause is the least time between two steps up, in which the new tasks take their part of the load.
	upPause = 15 * time.Second
)

// reading is what is known of the load of one service.
type reading struct {
	api.Usage
	// query is the result of the service's query; NaN if that has failed.
	query float64
}

// demand is the load of one kind, in tasks.
type demand struct {
	// known is how many tasks the measured load needs. unknown is how many tasks were not measured.
	known, unknown float64
	// idles is set if the load is low enough for the last task to go.
	idles bool
	// words tell users of the load and its target.
	words string
}

// demands returns the load of each kind for which the service has a target.
func demands(s *api.Service, p labels.ScalePolicy, r reading) (all []demand) {
	tasks, unknown := float64(max(r.Tasks, 1)), max(float64(s.Replicas())-float64(r.Tasks), 0)
	add := func(what string, sum, target float64, show func(float64) string) *demand {
		all = append(all, demand{sum / target, unknown, sum/target < tolerance,
			fmt.Sprintf("%s %s per task, target %s", what, show(sum/tasks), show(target))})
		return &all[len(all)-1]
	}
	cpus, bytes := p.Targets(&s.Spec.TaskTemplate)
	if cpus > 0 {
		add("CPU", float64(r.NanoCPUs)/1e9, cpus, number)
	}
	if bytes > 0 {
		add("memory", float64(r.MemoryBytes), bytes, units.BytesSize).idles = true // idle programs keep their memory
	}
	if p.Connections > 0 {
		add("connections", float64(r.Connections), p.Connections, number)
	}
	if p.Requests > 0 {
		add("requests per second", r.Requests, p.Requests, number)
	}
	switch {
	case p.Query == "":
	case math.IsNaN(r.query):
		all = append(all, demand{unknown: float64(s.Replicas())})
	default:
		all = append(all, demand{r.query / p.QueryTarget, 0, r.query == 0,
			fmt.Sprintf("query %s, target %s per task", number(r.query), number(p.QueryTarget))})
	}
	return all
}

// number returns n with two decimal places at most, or three below 0.1.
func number(n float64) string {
	unit := 100.0
	if n < 0.1 {
		unit = 1000
	}
	return strconv.FormatFloat(math.Round(n*unit)/unit, 'f', -1, 64)
}

// replicas returns how many tasks the load needs if there are some now. A task that was not measured is taken to be
// idle before the service grows, and at its target before it shrinks: ignorance changes nothing.
func (d demand) replicas(now float64) float64 {
	switch {
	case d.known > now*(1+tolerance):
		return math.Ceil(d.known)
	case d.known+d.unknown < now*(1-tolerance):
		return math.Ceil(d.known + d.unknown)
	}
	return now
}

// need is how many tasks the load of a service needed at one time, and why.
type need struct {
	at       time.Time
	replicas uint64
	why      string
}

// needOf returns the highest need of all kinds of load, within the range of the service.
func needOf(now time.Time, s *api.Service, p labels.ScalePolicy, r reading) need {
	most, why, idle := -1.0, "", r.Idle >= p.Cooldown
	for _, d := range demands(s, p, r) {
		if n := d.replicas(float64(s.Replicas())); n > most {
			most, why = n, d.words
		}
		idle = idle && d.idles && d.unknown == 0
	}
	switch {
	case p.Min == 0 && idle && most <= 1 && uint64(r.Tasks) >= s.Replicas():
		return need{now, 0, "no clients for " + p.Cooldown.String()}
	case s.Replicas() > 0:
		most = max(most, 1)
	}
	return need{now, p.Clamp(uint64(min(most, float64(p.Max)))), why}
}

// history remembers the needs of one service within its cooldown.
type history struct {
	// peaks holds each need that no later one has reached, so the first is the highest, and there are no more than the
	// service can have replicas.
	peaks []need
	// replicas is what the service had after the last decision.
	replicas uint64
}

func (h *history) add(n need, cooldown time.Duration) {
	h.peaks = append(slices.DeleteFunc(h.peaks, func(p need) bool {
		return p.replicas <= n.replicas || n.at.Sub(p.at) >= cooldown
	}), n)
}

// decide returns the next state of a service that scales. It grows at once, to twice its size at most, and shrinks to
// the most that it has needed within its cooldown.
func (h *history) decide(now time.Time, s *api.Service, r reading) api.Scaled {
	p, next := labels.ScaleOf(s.Spec.Labels), *s.Scaled
	has := next.Replicas
	if h.peaks == nil || h.replicas != has { // a new leader, a user or a client: their number holds for a cooldown
		h.peaks = []need{{at: now, replicas: has}}
	}
	n := needOf(now, s, p, r)
	if n.replicas == 0 && has > 0 { // Idle has covered the cooldown for the last task already
		h.peaks = slices.DeleteFunc(h.peaks, func(p need) bool { return p.replicas == 1 && p.why != "" })
	}
	h.add(n, p.Cooldown)
	switch peak := h.peaks[0]; {
	case n.replicas > has && (has == 0 || !now.Before(api.Deadline(now, next.At, upPause))):
		next.Replicas = min(n.replicas, max(2*has, 1))
	case peak.replicas < has:
		next.Replicas, n = p.Clamp(peak.replicas), peak
	}
	if next.Replicas != has {
		next.At, next.Reason = now, fmt.Sprintf("scaled from %d to %d: %s", has, next.Replicas, n.why)
	}
	h.replicas = next.Replicas
	return next
}
