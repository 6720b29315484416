package wait

import (
	"context"
	"time"
)

// SaveRetry is the minimum time between a failed write and its repetition.
const SaveRetry = time.Second

// Saver keeps a file up to date with state in memory, even if the disk is full for a while.
type Saver struct {
	// Changed returns a channel that is ready when the state must be written.
	Changed func() <-chan struct{}
	// Save writes the current state. The next write starts no earlier than after pause.
	Save func() (pause time.Duration, err error)
	// Failed receives the first error of each series of failed writes, and the error of the final write.
	Failed func(error)
}

// Run calls Save after each change, and repeats a failed call until it succeeds. When ctx ends, Run calls Save a final
// time and returns.
func (s Saver) Run(ctx context.Context) {
	for failing := false; ; {
		if !failing {
			select {
			case <-s.Changed():
			case <-ctx.Done():
			}
		}
		final := ctx.Err() != nil
		pause, err := s.Save()
		if err != nil && (!failing || final) {
			s.Failed(err)
		}
		if final {
			return
		}
		failing = err != nil
		if failing {
			pause = max(pause, SaveRetry)
		}
		_ = Sleep(ctx, pause) // the final write follows if ctx ends
	}
}
