package main

import (
	"fmt"
	"strings"
	"time"

	"shoal/bench/stats"
)

// row is one quantity, measured for every engine in every round.
type row struct {
	name, unit string
	// target is the highest acceptable ratio to dockerd, or 0 if the row has no target.
	target float64
	// mean selects the mean of the rounds instead of the median, which would hide work that is done only rarely.
	mean bool
	// values is indexed by engine and then by round.
	values [][]float64
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

func (r *row) add(engine int, value float64) {
	for len(r.values) <= engine {
		r.values = append(r.values, nil)
	}
	r.values[engine] = append(r.values[engine], value)
}

// value returns the result of an engine.
func (r *row) value(engine int) float64 {
	if !r.mean {
		median, _, _ := stats.Interval(r.values[engine])
		return median
	}
	sum := 0.0
	for _, v := range r.values[engine] {
		sum += v
	}
	return sum / float64(len(r.values[engine]))
}

// ratio compares an engine with the last engine. The interval is that of the median of the rounds' ratios.
func (r *row) ratio(engine int) (ratio, low, high float64) {
	last := len(r.values) - 1
	var ratios []float64
	for round, v := range r.values[engine] {
		ratios = append(ratios, v/r.values[last][round])
	}
	ratio, low, high = stats.Interval(ratios)
	if r.mean {
		ratio = r.value(engine) / r.value(last)
	}
	return ratio, low, high
}

// report returns the rows as a Markdown table. The last engine is dockerd, and the targets apply to the one before it.
func report(engines []string, rows []*row) string {
	if len(rows) == 0 {
		return ""
	}
	builds := engines[:len(engines)-1]
	header := append([]string{"Measurement"}, engines...)
	for _, name := range builds {
		header = append(header, name+" / dockerd")
	}
	header = append(header, "Target", "Result")
	table := tableLine(header) + strings.Repeat("|---", len(header)) + "|\n"
	for _, r := range rows {
		cells := []string{r.name}
		for i := range engines {
			cells = append(cells, fmt.Sprintf("%.0f %s", r.value(i), r.unit))
		}
		target, result := "", ""
		for i := range builds {
			ratio, low, high := r.ratio(i)
			cells = append(cells, fmt.Sprintf("%.2f (%.2f–%.2f)", ratio, low, high))
			if r.target > 0 {
				target, result = fmt.Sprintf("≤ %.2f", r.target), verdict(ratio <= r.target)
			}
		}
		table += tableLine(append(cells, target, result))
	}
	return table
}

func verdict(met bool) string {
	if met {
		return "met"
	}
	return "missed"
}

func tableLine(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }
