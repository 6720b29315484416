package usage

import (
	"slices"
	"time"
)

const (
	// Step is the time between two points. Points are at its multiples, so that those of all nodes add up.
	Step = 15 * time.Second
	// Span is for how long points are kept.
	Span = time.Hour
	// pointsMax bounds the points of a service, 112 bytes each.
	pointsMax = int(Span / Step)
	// servicesMax bounds the services of which a node keeps points.
	servicesMax = 1000
	// settled is the age at which every node has a point: each takes it within a Period, by a clock of its own.
	settled = Period + 2*time.Second
)

// Point is the sum over a service's tasks. Rates are averages over the Step before At.
type Point struct {
	At time.Time
	// Tasks is how many tasks were measured.
	Tasks int
	// NanoCPUs is 1e9 for one processor.
	NanoCPUs, MemoryBytes int64
	// Connections is the number of open TCP connections, from the tasks and to them.
	Connections                         int64
	AcceptedPerSecond                   float64
	BytesInPerSecond, BytesOutPerSecond float64
	// These rates are of the requests that the HTTP proxies received: all, and those with status 4xx and 5xx.
	RequestsPerSecond, ClientErrorsPerSecond, ServerErrorsPerSecond float64 `json:",omitempty"`
	// LatencyPerSecond is the sum of the requests' latencies per second. Divide it by RequestsPerSecond for the mean.
	LatencyPerSecond float64 `json:",omitempty"`
}

// plus returns the sum, with the time of p.
func (p Point) plus(o Point) Point {
	return Point{
		At: p.At, Tasks: p.Tasks + o.Tasks, NanoCPUs: p.NanoCPUs + o.NanoCPUs,
		MemoryBytes: p.MemoryBytes + o.MemoryBytes, Connections: p.Connections + o.Connections,
		AcceptedPerSecond:     p.AcceptedPerSecond + o.AcceptedPerSecond,
		BytesInPerSecond:      p.BytesInPerSecond + o.BytesInPerSecond,
		BytesOutPerSecond:     p.BytesOutPerSecond + o.BytesOutPerSecond,
		RequestsPerSecond:     p.RequestsPerSecond + o.RequestsPerSecond,
		ClientErrorsPerSecond: p.ClientErrorsPerSecond + o.ClientErrorsPerSecond,
		ServerErrorsPerSecond: p.ServerErrorsPerSecond + o.ServerErrorsPerSecond,
		LatencyPerSecond:      p.LatencyPerSecond + o.LatencyPerSecond,
	}
}

// history has the points of each service, by its id, the oldest first.
type history map[string][]Point

// add adds the services' points of one Step. It drops those that are a Span old, and those that a clock which was set
// back has left in the future. With servicesMax services, a new one replaces one that has no task here any more.
func (h history) add(at time.Time, points map[string]Point) {
	var idle []string
	for id, kept := range h {
		h[id] = slices.DeleteFunc(kept, func(p Point) bool { return !p.At.Before(at) || at.Sub(p.At) >= Span })
		if len(h[id]) == 0 {
			delete(h, id)
		} else if points[id] == (Point{}) {
			idle = append(idle, id)
		}
	}
	for id, p := range points {
		if h[id] == nil && len(h) == servicesMax {
			if len(idle) == 0 {
				continue
			}
			delete(h, idle[0])
			idle = idle[1:]
		}
		if h[id] == nil {
			h[id] = make([]Point, 0, pointsMax)
		}
		p.At = at
		h[id] = append(h[id], p)
	}
}

// Sum adds up the points of several nodes. It returns one for each Step of the Span before now, from the first that
// a node has. It leaves out the newest while some nodes may lack it, because that sum would be too low.
func Sum(now time.Time, nodes ...[]Point) []Point {
	first := now.Add(-settled).Truncate(Step).Add(Step - Span).UTC()
	sums := make([]Point, pointsMax)
	for i := range sums {
		sums[i].At = first.Add(time.Duration(i) * Step)
	}
	begin := pointsMax
	for _, p := range slices.Concat(nodes...) {
		if after := p.At.Sub(first); after >= 0 && after < Span {
			i := int(after / Step)
			sums[i], begin = sums[i].plus(p), min(begin, i)
		}
	}
	return sums[begin:]
}
