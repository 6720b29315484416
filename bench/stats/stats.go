// Package stats computes summary statistics of benchmark measurements.
package stats

import (
	"cmp"
	"math"
	"slices"
)

// Quantile returns the value that the fraction q of the sorted values does not exceed, and zero if there are none.
func Quantile[T cmp.Ordered](sorted []T, q float64) (value T) {
	if len(sorted) > 0 {
		value = sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
	}
	return value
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
