// Package stats computes summary statistics of benchmark measurements.
package stats

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// Quantile returns the value that the fraction q of the sorted values does not exceed, and zero if there are none.
func Quantile[T cmp.Ordered](sorted []T, q float64) (value T) {
	if len(sorted) > 0 {
		value = sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
	}
	return value
}

// Summary formats the median and the range of at least one value, as in "1.94 s (1.59–4.53)". format applies to each
// number, and unit follows the median.
func Summary(format, unit string, values []float64) string {
	v := slices.Sorted(slices.Values(values))
	return fmt.Sprintf(format+"%s ("+format+"–"+format+")", Quantile(v, 0.5), unit, v[0], v[len(v)-1])
}

// Percentiles formats the median, the 99th percentile and the maximum in milliseconds. format applies to each number.
func Percentiles(format string, values []time.Duration) string {
	sorted := slices.Sorted(slices.Values(values))
	at := func(q float64) string { return fmt.Sprintf(format+" ms", Quantile(sorted, q).Seconds()*1000) }
	return fmt.Sprintf("p50 %s, p99 %s, max %s (%d samples)", at(0.5), at(0.99), at(1), len(values))
}

// certainty is how often the interval holds the true median.
const certainty = 0.95

// Interval returns the median and its interval by order statistics, which asks
// nothing of how the values scatter: the k-th smallest and the k-th largest, for
// the largest k that is certain enough.
func Interval(values []float64) (middle, low, high float64) {
	n := len(values)
	if n == 0 {
		return 0, 0, 0
	}
	sorted := slices.Sorted(slices.Values(values))
	middle = (sorted[(n-1)/2] + sorted[n/2]) / 2
	k, below, term := 0, 0.0, math.Pow(0.5, float64(n))
	for i := 0; i < n/2; i++ {
		// below is the chance that at most i of n values lie under the median.
		below += term
		term = term * float64(n-i) / float64(i+1)
		if 2*below > 1-certainty {
			break
		}
		k = i
	}
	return middle, sorted[k], sorted[n-1-k]
}

// Paired measures n candidates in rotating turns, so that all of them see the same state of the machine. It returns
// each candidate's values, and their ratios to the value of candidate 0 in the same round.
func Paired(rounds, n int, measure func(candidate int) (float64, error)) (values, ratios [][]float64, err error) {
	values, ratios = make([][]float64, n), make([][]float64, n)
	for round := range rounds {
		for turn := range n {
			i := (round + turn) % n
			value, err := measure(i)
			if err != nil {
				return nil, nil, err
			}
			values[i] = append(values[i], value)
		}
		for i := range n {
			ratios[i] = append(ratios[i], values[i][round]/values[0][round])
		}
	}
	return values, ratios, nil
}
