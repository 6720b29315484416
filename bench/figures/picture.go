package main

import (
	"bytes"
	"fmt"
	"slices"
	"time"
)

// Sizes in the picture, in pixels.
const (
	plotLeft, plotWidth   = 50, 680
	plotHeight, plotPitch = 90, 125
	plotTop               = 25
)

// drawScaling returns a picture (SVG) of load, tasks and answer times, one above the other, over the same time.
func drawScaling(points []point) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" `+
		`font-size="12"><rect width="100%%" height="100%%" fill="white"/>`+"\n", plotLeft+plotWidth+20, 3*plotPitch+15)
	for row, plot := range []struct {
		title, colour string
		value         func(point) float64
	}{
		{"requests per second", "#555", func(p point) float64 { return float64(p.rate) }},
		{"running tasks", "#1565c0", func(p point) float64 { return float64(p.tasks) }},
		{"response time, 99th percentile, ms", "#c62828", func(p point) float64 { return p.p99.Seconds() * 1e3 }},
	} {
		var values []float64
		for _, p := range points {
			values = append(values, plot.value(p))
		}
		drawPlot(&b, plotTop+row*plotPitch, plot.title, plot.colour, values)
	}
	for i := 0; i <= len(points); i += int(30 * time.Second / beat) {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="middle">%.0f s</text>`+"\n", plotLeft+i*plotWidth/len(points),
			plotTop+2*plotPitch+plotHeight+18, (time.Duration(i) * beat).Seconds())
	}
	b.WriteString("</svg>\n")
	return b.Bytes()
}

// drawPlot draws the values as steps, from 0 to the highest one.
func drawPlot(b *bytes.Buffer, top int, title, colour string, values []float64) {
	most, bottom := max(slices.Max(values), 1), top+plotHeight
	fmt.Fprintf(b, `<text x="%d" y="%d" font-weight="bold">%s</text>`+"\n", plotLeft, top-8, title)
	for y, value := range []float64{most, 0} {
		fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="end">%.0f</text><path d="M%d %dh%d" stroke="#ccc"/>`+"\n",
			plotLeft-6, top+y*plotHeight+4, value, plotLeft, top+y*plotHeight, plotWidth)
	}
	fmt.Fprintf(b, `<path fill="%s" fill-opacity="0.15" stroke="%[1]s" stroke-width="1.5" d="M%d %d`, colour, plotLeft,
		bottom)
	for i, v := range values {
		fmt.Fprintf(b, "V%.1fH%d", float64(bottom)-v/most*plotHeight, plotLeft+(i+1)*plotWidth/len(values))
	}
	fmt.Fprintf(b, `V%d"/>`+"\n", bottom)
}
