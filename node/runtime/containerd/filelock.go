package containerd

import (
	"context"
	"sync"

	"shoal/node/runtime"
)

// fileHold lets a copy of a container's files keep the container from starting, but only until somebody wants to start
// or remove it: whoever reads the copy may be slow.
type fileHold struct {
	mu sync.Mutex
	// waiting counts the operations that want the container.
	waiting int
	// end ends the copy that holds the container, nil without one.
	end context.CancelCauseFunc
}

// lock locks mu for an operation on the container. If a copy of its files holds it, the copy is ended.
func (c *container) lock() {
	h := &c.files
	h.mu.Lock()
	h.waiting++
	if h.end != nil {
		h.end(runtime.CopyEnded(c.rec.Spec.ID))
	}
	h.mu.Unlock()
	c.mu.Lock()
	h.mu.Lock()
	h.waiting--
	h.mu.Unlock()
}

// begin registers a copy, which holds the container's mu. It returns false if an operation waits for the container.
func (h *fileHold) begin(end context.CancelCauseFunc) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.waiting > 0 {
		return false
	}
	h.end = end
	return true
}

func (h *fileHold) finish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.end = nil
}

// holdResting keeps a container that does not run from starting until release is called. It lets a running one go on.
// The returned context ends when something else is to happen to the container.
func (r *Runtime) holdResting(ctx context.Context, id string) (held context.Context, c *container, release func(),
	err error) {
	for {
		if c, err = r.find(id); err != nil {
			return nil, nil, nil, err
		}
		c.mu.Lock()
		now, err := r.find(id)
		switch {
		case err == nil && now != c: // it was recreated meanwhile
			c.mu.Unlock()
			continue
		case err != nil, r.read(c).State == runtime.Running:
			c.mu.Unlock()
			return ctx, c, func() {}, err
		}
		held, end := context.WithCancelCause(ctx)
		if !c.files.begin(end) {
			c.mu.Unlock()
			end(nil)
			continue
		}
		return held, c, func() {
			c.files.finish()
			end(nil)
			c.mu.Unlock()
		}, nil
	}
}
