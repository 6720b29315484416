package main

import "testing"

func TestReport(t *testing.T) {
	rows := []*row{
		// The ratios are paired by round: the medians alone would give 0.40 for the second build.
		{name: "paired", unit: "ms", target: 0.45, values: [][]float64{{10, 50, 60}, {5, 20, 30}, {10, 50, 60}}},
		{name: "rare work", unit: "ms/min", target: 1, mean: true,
			values: [][]float64{{1, 1, 28}, {2, 2, 2}, {4, 4, 4}}},
		{name: "no target", unit: "MB", values: [][]float64{{3}, {2}, {1}}},
	}
	const want = `| Measurement | old | new | dockerd | old / dockerd | new / dockerd | Target | Result |
|---|---|---|---|---|---|---|---|
| paired | 50 ms | 20 ms | 50 ms | 1.00 (1.00–1.00) | 0.50 (0.40–0.50) | ≤ 0.45 | missed |
| rare work | 10 ms/min | 2 ms/min | 4 ms/min | 2.50 (0.25–7.00) | 0.50 (0.50–0.50) | ≤ 1.00 | met |
| no target | 3 MB | 2 MB | 1 MB | 3.00 (3.00–3.00) | 2.00 (2.00–2.00) |  |  |
`
	if got := report([]string{"old", "new", "dockerd"}, rows); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
