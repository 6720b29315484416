package engineapi

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/prometheus/procfs"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/internal/wait"
	"shoal/node/runtime"
)

// statsPause is the time between two readings, over which clients compute the use of processors.
const statsPause = time.Second

// statsContainer sends what a container uses: every second, or once after two readings, or with one-shot=1 at once.
func (a *API) statsContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	stream, once := !r.URL.Query().Has("stream") || wire.Bool(r, "stream"), wire.Bool(r, "one-shot")
	if stream && once {
		return api.Errorf(api.Invalid, "cannot have stream=true and one-shot=true")
	}
	last, err := a.readStats(r.Context(), c)
	if err != nil {
		return err
	}
	if once || !stream && last.Read.IsZero() {
		return wire.WriteJSON(w, http.StatusOK, last)
	}
	answer, err := wire.NewJSONStream(w)
	if err != nil {
		return nil //nolint:nilerr // the client has gone
	}
	for wait.Sleep(r.Context(), statsPause) == nil {
		now, err := a.readStats(r.Context(), c)
		if errdefs.IsNotFound(err) && stream {
			return nil // the stream ends when the container is removed
		}
		if err != nil {
			return err
		}
		now.PreCPUStats, now.PreRead = last.CPUStats, last.Read
		last = now
		if answer.Send(now) != nil || !stream {
			return nil // the client has gone, or has what it wants
		}
	}
	return nil
}

// readStats reads once what a container uses. One that does not run uses nothing, and is named only.
func (a *API) readStats(ctx context.Context, c runtime.Status) (container.StatsResponse, error) {
	idle := container.StatsResponse{ID: c.ID, Name: "/" + c.Name, OSType: goOS}
	out, err := a.cfg.Runtime.Stats(ctx, c.ID)
	record, known := a.catalog.Record(c.ID)
	switch {
	case errdefs.IsFailedPrecondition(err):
		return idle, nil
	case err != nil:
		return out, err
	}
	out.ID, out.Name, out.OSType = idle.ID, idle.Name, idle.OSType
	if machine := uint64(memoryBytes()); machine > 0 && out.MemoryStats.Limit > machine || out.MemoryStats.Limit == 0 {
		out.MemoryStats.Limit = machine // the container has no limit of its own
	}
	if err := addProcessorTime(&out.CPUStats); err != nil {
		return out, err
	}
	now, err := a.cfg.Runtime.Get(ctx, c.ID)
	onHost := known && record.Request.Host.NetworkMode.IsHost() || a.networkMode(c).IsHost()
	if err == nil && now.State == runtime.Running && !onHost {
		out.Networks = networkStats(now.PID)
	}
	return out, nil
}

// addProcessorTime adds the time that the node's processors have spent since its start, in nanoseconds.
func addProcessorTime(out *container.CPUStats) error {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return fmt.Errorf("read the host's CPU time: %w", err)
	}
	stat, err := proc.Stat()
	if err != nil {
		return fmt.Errorf("read the host's CPU time: %w", err)
	}
	t := stat.CPUTotal
	seconds := t.User + t.Nice + t.System + t.Idle + t.Iowait + t.IRQ + t.SoftIRQ
	out.SystemUsage = uint64(seconds * float64(time.Second))
	out.OnlineCPUs = uint32(len(stat.CPU))
	return nil
}

// networkStats counts the traffic of each link in a process's network, except the loopback device. It returns nil if
// the process has ended.
func networkStats(pid int) map[string]container.NetworkStats {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return nil
	}
	links, err := process.NetDev()
	if err != nil {
		return nil
	}
	out := map[string]container.NetworkStats{}
	for name, link := range links {
		if name != "lo" {
			out[name] = container.NetworkStats{
				RxBytes: link.RxBytes, RxPackets: link.RxPackets, RxErrors: link.RxErrors, RxDropped: link.RxDropped,
				TxBytes: link.TxBytes, TxPackets: link.TxPackets, TxErrors: link.TxErrors, TxDropped: link.TxDropped,
			}
		}
	}
	return out
}
