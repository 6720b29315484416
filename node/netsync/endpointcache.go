package netsync

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

const endpointsFile = "endpoints"

// SaveEndpoints waits between two writes of the endpoint table for savePauseFactor times the duration of the last
// write, and long enough to stay below saveRateMax, within these bounds.
const (
	savePauseFactor = 10
	savePauseMin    = 50 * time.Millisecond
	savePauseMax    = 2 * time.Second
	// saveRateMax is in bytes per second. Each saved byte is also garbage, and garbage collection delays changes.
	saveRateMax = 3 << 20
)

// savePause returns the pause after a write of size bytes.
func savePause(size int, took time.Duration) time.Duration {
	return min(max(savePauseFactor*took, time.Duration(size)*time.Second/saveRateMax, savePauseMin), savePauseMax)
}

// LoadEndpoints loads the endpoints that SaveEndpoints wrote in an earlier run into a held table. Without them the
// first step would remove entries from the kernel only because their owner has not sent them again yet. After an error
// the table is unchanged.
func LoadEndpoints(dir string, table *endpoint.Table) error {
	raw, err := durable.Read(filepath.Join(dir, endpointsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the saved endpoint table: %w", err)
	}
	if err := table.Restore(raw); err != nil {
		return fmt.Errorf("parse the saved endpoint table %s: %w", filepath.Join(dir, endpointsFile), err)
	}
	return nil
}

// SaveEndpoints writes the table to the directory after each change, until ctx ends. It repeats a write that fails,
// and passes the first of these errors to failed.
func SaveEndpoints(ctx context.Context, dir string, table *endpoint.Table, failed func(error)) {
	var written uint64
	changed := func() <-chan struct{} {
		next := table.Changed()
		if table.View().Version() == written {
			return next
		}
		unsaved := make(chan struct{})
		close(unsaved)
		return unsaved
	}
	save := func() (time.Duration, error) {
		version, began := table.View().Version(), time.Now()
		if version == written {
			return 0, nil
		}
		snapshot := table.Snapshot()
		if err := durable.WriteCache(filepath.Join(dir, endpointsFile), snapshot); err != nil {
			return savePauseMax, fmt.Errorf("write the endpoint table: %w", err)
		}
		written = version
		return savePause(len(snapshot), time.Since(began)), nil
	}
	wait.Saver{Changed: changed, Save: save, Failed: failed}.Run(ctx)
}
