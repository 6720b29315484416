package engineapi

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/containers"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

func (a *API) mountLifecycle(rt *wire.Router) {
	rt.Handle(http.MethodPost, "/containers/create", a.createContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/start", a.startContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/kill", a.killContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/stop", a.stopContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/restart", a.restartContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/wait", a.waitContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/attach", a.attachContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/resize", a.resizeContainer)
	rt.Handle(http.MethodDelete, "/containers/{id}", a.removeContainer)
	rt.Handle(http.MethodPost, "/networks/{id}/connect", a.connectNetwork)
	rt.Handle(http.MethodPost, "/networks/{id}/disconnect", a.disconnectNetwork)
}

func (a *API) record(id string) (containers.Record, bool) {
	if a.cfg.Serviceless == nil {
		return containers.Record{}, false
	}
	return a.cfg.Serviceless.Get(id)
}

func (a *API) startContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	if q := r.URL.Query(); q.Get("checkpoint")+q.Get("checkpoint-dir") != "" {
		return api.Errorf(api.Unimplemented, "checkpoints are not supported by this version: leave --checkpoint and "+
			"--checkpoint-dir out, and the container starts anew")
	}
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if _, own := a.record(c.ID); !own {
		return api.Errorf(api.Conflict, "container %s is started by its service only: docker service update --force "+
			"%s runs new tasks", c.Name, c.Labels[runtime.LabelServiceName])
	}
	err = a.cfg.Serviceless.Start(r.Context(), c.ID)
	if containers.AlreadyRuns(err) {
		return wire.Statusf(http.StatusNotModified, "container %s is already started", c.ID)
	}
	if err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (a *API) restartContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.findStarted(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	record, own := a.record(c.ID)
	if own && record.Request.AutoRemove {
		return api.Errorf(api.Conflict, "container %s is removed when it ends and cannot be restarted", c.Name)
	}
	if !own {
		if err := a.checkRestartable(c); err != nil {
			return err
		}
	}
	if c.State == runtime.Running {
		if err := a.stop(r, c); err != nil && api.KindOf(err) != api.NotFound {
			return err
		}
	}
	if own { // for a task, its service starts another one
		err = a.cfg.Serviceless.Start(r.Context(), c.ID)
	}
	if err != nil {
		return err
	}
	a.cfg.Runtime.Emit(events.ActionRestart, c, nil)
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (a *API) removeContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if wire.Bool(r, "link") {
		return api.Errorf(api.Invalid, "a link ends with its container: leave --link out, and the container is removed")
	}
	if err := a.remove(r.Context(), c, wire.Bool(r, "force"), wire.Bool(r, "v")); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// waitContainer sends the response header at once and the exit code later. If the client disconnects before a
// container with AutoRemove was ever started, waitContainer removes the container, because only that client would
// have started it.
func (a *API) waitContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	until := cmp.Or(container.WaitCondition(r.URL.Query().Get("condition")), container.WaitConditionNotRunning)
	if !slices.Contains([]container.WaitCondition{container.WaitConditionNotRunning, container.WaitConditionNextExit,
		container.WaitConditionRemoved}, until) {
		return api.Errorf(api.Invalid, "invalid condition: %q", until)
	}
	wait, err := a.cfg.Runtime.Await(r.Context(), c.ID, until)
	if err != nil {
		return err
	}
	stream, err := wire.NewJSONStream(w)
	if err != nil {
		return nil //nolint:nilerr // the client has gone
	}
	last, err := wait(r.Context())
	if r.Context().Err() != nil {
		return a.removeUnstarted(c.ID)
	}
	answer := container.WaitResponse{StatusCode: int64(last.ExitCode)}
	if err != nil {
		answer.Error = &container.WaitExitError{Message: err.Error()}
	}
	return stream.Send(answer)
}

func (a *API) removeUnstarted(id string) error {
	if _, own := a.record(id); !own {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), abandonPatience)
	defer cancel()
	return a.cfg.Serviceless.RemoveUnstarted(ctx, id)
}

// abandonPatience bounds the removal of a container that will never be started.
const abandonPatience = 30 * time.Second

func (a *API) resizeContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.findStarted(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	width, height, err := terminalSize(r)
	if err != nil {
		return err
	}
	if err := a.cfg.Runtime.Resize(r.Context(), c.ID, width, height); err != nil {
		return err
	}
	a.cfg.Runtime.Emit(events.ActionResize, c, map[string]string{
		"height": strconv.FormatUint(uint64(height), 10), "width": strconv.FormatUint(uint64(width), 10),
	})
	w.WriteHeader(http.StatusOK)
	return nil
}

// terminalSize returns the size in a request, in characters.
func terminalSize(r *http.Request) (width, height uint32, err error) {
	h, errH := strconv.ParseUint(r.URL.Query().Get("h"), 10, 16)
	w, errW := strconv.ParseUint(r.URL.Query().Get("w"), 10, 16)
	if errH != nil || errW != nil {
		return 0, 0, api.Errorf(api.Invalid, "h=%q and w=%q are not the size of a terminal",
			r.URL.Query().Get("h"), r.URL.Query().Get("w"))
	}
	return uint32(w), uint32(h), nil
}

func (a *API) killContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.findStarted(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if c.State != runtime.Running {
		return api.Errorf(api.Conflict, "cannot kill container: %s: container %s is not running", vars["id"], c.ID)
	}
	signal := r.URL.Query().Get("signal")
	if signal == "" {
		signal = "SIGKILL"
	}
	if spec := a.containerSpec(c); spec != nil && endsWith(signal, spec.StopSignal) {
		if err := a.keepStopped(c); err != nil {
			return err
		}
	}
	if err := a.kill(r.Context(), c.ID, signal); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// killPatience bounds the wait for a container that got SIGKILL, which a process that waits for a disk outlives.
const killPatience = 10 * time.Second

// kill sends a signal. After SIGKILL it waits for the end, so that the client's next command finds the container ended.
func (a *API) kill(ctx context.Context, id, signal string) error {
	if sent, _ := runtime.ParseSignal(signal); sent != syscall.SIGKILL {
		return a.cfg.Runtime.Kill(ctx, id, signal)
	}
	ended, err := a.cfg.Runtime.Await(ctx, id, container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	if err := a.cfg.Runtime.Kill(ctx, id, signal); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, killPatience)
	defer cancel()
	if _, err := ended(ctx); errors.Is(err, context.DeadlineExceeded) {
		return api.Errorf(api.Unavailable, "container %s still runs %s after SIGKILL: look for what its processes "+
			"wait for in the kernel, such as a file server", id, killPatience)
	}
	return nil
}

func (a *API) stopContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.findStarted(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if _, own := a.record(c.ID); c.State != runtime.Running && !(own && a.cfg.Serviceless.Restarting(c)) {
		return wire.Statusf(http.StatusNotModified, "container %s is already stopped", c.ID)
	}
	if err := a.stop(r, c); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// keepStopped keeps the restart policy of a container outside services from undoing what a user is about to do.
func (a *API) keepStopped(c runtime.Status) error {
	if _, own := a.record(c.ID); !own {
		return nil
	}
	return a.cfg.Serviceless.KeepStopped(c.ID)
}

// endsWith reports whether a user means to end a container with a signal, and not only to tell it something.
func endsWith(signal, stopSignal string) bool {
	sent, err := runtime.ParseSignal(signal)
	stop, _ := runtime.ParseSignal(cmp.Or(stopSignal, "SIGTERM")) // 0 if an earlier version has accepted a wrong one
	return err == nil && (sent == syscall.SIGKILL || sent == stop)
}

// stop ends a container with the signal of a request, or else its own stop signal, and kills it after the grace period.
func (a *API) stop(r *http.Request, c runtime.Status) error {
	grace, err := a.stopGrace(r, c)
	if err != nil {
		return err
	}
	signal := r.URL.Query().Get("signal")
	if _, err := runtime.ParseSignal(cmp.Or(signal, "SIGTERM")); err != nil {
		return err
	}
	if err := a.keepStopped(c); err != nil {
		return err
	}
	if tasks, id := a.cfg.Tasks(), c.Labels[runtime.LabelTask]; tasks != nil && id != "" && !a.serviceless(c) {
		return tasks.Stop(r.Context(), id, signal, grace)
	}
	return a.cfg.Runtime.Stop(r.Context(), c.ID, signal, grace)
}

// stopGrace returns how long the container may take to exit after the stop signal: as long as the client says, or
// else as the container's specification says.
func (a *API) stopGrace(r *http.Request, c runtime.Status) (time.Duration, error) {
	grace := api.DefaultStopGrace
	if spec := a.containerSpec(c); spec != nil && spec.StopGracePeriod != nil {
		grace = *spec.StopGracePeriod
	}
	seconds, err := intParam(r, "t")
	if err != nil {
		return 0, err
	}
	if r.URL.Query().Has("t") {
		grace = time.Duration(seconds) * time.Second
	}
	if grace < 0 { // no limit
		grace = math.MaxInt64
	}
	return grace, nil
}

// Clients may stop, kill and remove the container of a service's task. The task has then ended, and the managers run
// another one if the service wants that.

// task returns the task of a container, nil if the container belongs to none or the node has forgotten it.
func (a *API) task(c runtime.Status) *api.Task {
	if tasks := a.cfg.Tasks(); tasks != nil {
		return tasks.Task(c.Labels[runtime.LabelTask])
	}
	return nil
}

// containerSpec returns the specification of a container, whoever made it. It is nil if nobody knows it any more.
func (a *API) containerSpec(c runtime.Status) *swarm.ContainerSpec {
	if record, own := a.record(c.ID); own {
		return &record.Request.Spec
	}
	if t := a.task(c); t != nil {
		return t.Spec.ContainerSpec
	}
	return nil
}

// removeTask removes the container of a task, and kills it before if force is true. The task's history has the exit
// code.
func (a *API) removeTask(ctx context.Context, c runtime.Status, force bool) error {
	switch {
	case c.State == runtime.Running && !force:
		return api.Errorf(api.Conflict,
			"cannot remove container \"/%s\": container is running: stop the container before removing or force remove",
			c.Name)
	case c.State == runtime.Created:
		return api.Errorf(api.Conflict, "container %s is about to start for service %s: docker service scale or "+
			"docker service rm ends its task", c.Name, c.Labels[runtime.LabelServiceName])
	}
	if err := a.cfg.Runtime.Remove(ctx, c.ID); err != nil {
		return err
	}
	_, err := logfile.Shorten(c.LogPath, 0)
	return err
}

// checkRestartable refuses to restart the container of a task for which the managers would run no other one. If the
// task has ended, they have decided about that already.
func (a *API) checkRestartable(c runtime.Status) error {
	if c.State == runtime.Exited {
		return runtime.NotRestartable(c.Name, c.Labels[runtime.LabelServiceName])
	}
	t := a.task(c)
	if t == nil {
		return nil
	}
	condition := swarm.RestartPolicyConditionAny
	if policy := t.Spec.RestartPolicy; policy != nil && policy.Condition != "" {
		condition = policy.Condition
	}
	if t.JobIteration != nil || condition != swarm.RestartPolicyConditionAny {
		return runtime.NotRestartable(c.Name, c.Labels[runtime.LabelServiceName])
	}
	return nil
}
