package transfer

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The kinds of report lines. The kind is printed as the first word of its line.
const (
	Same      = "same"
	Better    = "better"
	Differs   = "differs"
	Privilege = "privilege"
	Stays     = "stays"
)

// Report describes the effect of a move on one object. Its lines never contain the value of an environment variable,
// a label or a driver option, because these values can be secrets.
type Report []Line

// Line is one line of a Report.
type Line struct{ Kind, Text string }

// Add appends a line.
func (r *Report) Add(kind, format string, args ...any) {
	*r = append(*r, Line{kind, fmt.Sprintf(format, args...)})
}

// Blocked reports whether the object cannot be moved.
func (r Report) Blocked() bool {
	return slices.ContainsFunc(r, func(l Line) bool { return l.Kind == Stays })
}

// Print writes the lines of the given kinds, grouped by kind.
func (r Report) Print(b *strings.Builder, kinds ...string) {
	for _, kind := range kinds {
		for _, l := range r {
			if l.Kind == kind {
				fmt.Fprintf(b, "  %-10s %s\n", l.Kind, Printable(l.Text))
			}
		}
	}
}

// Printable escapes what a terminal would obey, so that a path cannot hide a line or add one.
func Printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if strconv.IsGraphic(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}
