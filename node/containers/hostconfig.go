package containers

import (
	"context"
	goruntime "runtime"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/runtime"
)

// Customize implements agent.Serviceless.
func (s *Store) Customize(containerID string, c *runtime.Container) {
	r, known := s.Get(containerID)
	if known && r.Request.Host != nil {
		c.CgroupnsMode = r.Request.Host.CgroupnsMode
	}
	if r.ImageID != "" {
		c.Image, c.ImageID = r.ImageName, r.ImageID
	}
}

// Update changes the limits of a container at once, and for its next starts. Limits that are 0 stay as they are.
func (s *Store) Update(ctx context.Context, id string, change container.Resources) error {
	e, err := s.find(id)
	if err != nil {
		return err
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	host := *s.record(e).Request.Host
	if change.NanoCPUs != 0 {
		host.NanoCPUs = change.NanoCPUs
	}
	if change.Memory != 0 {
		host.Memory = change.Memory
	}
	if change.MemorySwap != 0 {
		host.MemorySwap = change.MemorySwap
	}
	if change.PidsLimit != nil {
		host.PidsLimit = change.PidsLimit
	}
	if err := CheckLimits(&host); err != nil {
		return err
	}
	limits := LimitsOf(&host)
	err = s.cfg.Runtime.UpdateLimits(ctx, id, runtime.Limits{
		NanoCPUs: limits.Limits.NanoCPUs, MemoryBytes: limits.Limits.MemoryBytes, Pids: limits.Limits.Pids,
		SwapBytes: limits.SwapBytes,
	})
	if err != nil {
		return err
	}
	if err := s.change(e, func(r *Record) { r.Request.Host, r.Request.Limits = &host, limits }); err != nil {
		return err
	}
	s.emit(ctx, events.ActionUpdate, id, nil)
	return nil
}

// minMemory is the least limit on memory, in bytes. runc itself needs some to start a container.
const minMemory = 4 << 20

// CheckLimits refuses limits that this node cannot enforce, or that contradict each other.
func CheckLimits(h *container.HostConfig) error {
	processors := goruntime.NumCPU()
	switch {
	case h.NanoCPUs < 0 || h.NanoCPUs > int64(processors)*1e9:
		return api.Errorf(api.Invalid, "range of CPUs is from 0.01 to %d.00, as there are only %d CPUs available",
			processors, processors)
	case h.Memory < 0 || h.Memory > 0 && h.Memory < minMemory:
		return api.Errorf(api.Invalid, "invalid memory value %d: Must be at least 4MiB", h.Memory)
	case h.MemorySwap > 0 && h.Memory == 0:
		return api.Errorf(api.Invalid, "You should always set the Memory limit when using Memoryswap limit: "+
			"add --memory")
	case h.MemorySwap > 0 && h.MemorySwap < h.Memory:
		return api.Errorf(api.Invalid, "Minimum memoryswap limit should be larger than memory limit: --memory-swap "+
			"counts memory and swap space together")
	}
	return nil
}

// LimitsOf returns the limits that a client wants for a container.
func LimitsOf(h *container.HostConfig) *swarm.ResourceRequirements {
	l := &swarm.Limit{NanoCPUs: h.NanoCPUs, MemoryBytes: h.Memory}
	if h.PidsLimit != nil && *h.PidsLimit > 0 {
		l.Pids = *h.PidsLimit
	}
	r := &swarm.ResourceRequirements{Limits: l}
	switch {
	case h.MemorySwap < 0:
		r.SwapBytes = new(int64(-1))
	case h.MemorySwap > 0: // Docker's number has the memory in it
		r.SwapBytes = new(h.MemorySwap - h.Memory)
	}
	return r
}
