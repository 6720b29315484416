package lb

import (
	"context"
	"fmt"
)

type driftKey struct{}

// WithDriftReport returns a context under which drivers call note with a text for each difference that
// they are about to remove.
func WithDriftReport(ctx context.Context, note func(difference string)) context.Context {
	return context.WithValue(ctx, driftKey{}, note)
}

// ReportDrift passes differences, which are operations or texts, to the function that WithDriftReport put into ctx, if
// any.
func ReportDrift[T any](ctx context.Context, differences ...T) {
	note, ok := ctx.Value(driftKey{}).(func(string))
	if !ok {
		return
	}
	for _, d := range differences {
		note(fmt.Sprint(d))
	}
}
