package socklb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// ErrMissing is wrapped by the errors of Probe.
var ErrMissing = errors.New("eBPF socket load balancing is unavailable (requires Linux 6.1 or later and cgroup v2)")

// Probe loads, attaches and removes the programs, and returns an error if the kernel does not support the driver.
func Probe(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	parent, err := os.MkdirTemp("", "shoal-probe-")
	if err != nil {
		return fmt.Errorf("probe the eBPF socket hooks: %w", err)
	}
	dir := filepath.Join(parent, "bpf")
	h, err := openHooks(dir, layout)
	if err == nil {
		err = h.close()
	}
	if err = errors.Join(err, Remove(dir), os.RemoveAll(parent)); err != nil {
		return fmt.Errorf("%w: %w", ErrMissing, err)
	}
	return nil
}
