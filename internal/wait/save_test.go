package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSaverRepeatsFailedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 22500*time.Millisecond)
		defer cancel()
		changed := make(chan struct{}, 1)
		for _, second := range []time.Duration{1, 2, 10, 21} {
			time.AfterFunc(second*time.Second, func() { changed <- struct{}{} })
		}
		start := time.Now()
		now := func() float64 { return time.Since(start).Seconds() }
		var writes, reports []float64
		Saver{
			Changed: func() <-chan struct{} { return changed },
			Save: func() (time.Duration, error) {
				writes = append(writes, now())
				if now() >= 10 && now() < 12 || now() >= 20 {
					return 0, errors.New("the disk is full")
				}
				return 3 * time.Second, nil
			},
			Failed: func(error) { reports = append(reports, now()) },
		}.Run(ctx)
		if want := []float64{1, 4, 10, 11, 12, 21, 22, 22.5}; !slices.Equal(writes, want) {
			t.Errorf("wrote at %v s, want %v s", writes, want)
		}
		if want := []float64{10, 21, 22.5}; !slices.Equal(reports, want) {
			t.Errorf("reported errors at %v s, want %v s", reports, want)
		}
	})
}
