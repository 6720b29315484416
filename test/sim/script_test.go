package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestSeedReplaysWrites checks that the writes of a round do not depend on how many random numbers its fault used.
func TestSeedReplaysWrites(t *testing.T) {
	parallel(t)
	writes := func(draws int) (log []string) {
		c := newCluster(t, Config{Managers: 1})
		defer func() { must(t, c.Close()) }()
		s := NewScript(c, 1, func(format string, args ...any) {
			if !strings.HasPrefix(format, "at rest") {
				log = append(log, fmt.Sprintf(format, args...))
			}
		})
		must(t, s.Prepare(t.Context()))
		must(t, s.Round(t.Context(), Fault{"draw", func(context.Context, *Script) (func(context.Context) error, error) {
			for range draws {
				s.rng.Uint64()
			}
			return nil, nil
		}}))
		return log
	}
	if first, second := writes(0), writes(3); !slices.Equal(first, second) {
		t.Errorf("the same seed selected %q and then %q", first, second)
	}
}
