package engineapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

func (a *API) mountControl(rt *wire.Router) {
	rt.Handle(http.MethodGet, "/containers/{id}/top", a.topContainer)
	rt.Handle(http.MethodGet, "/containers/{id}/stats", a.statsContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/pause", a.pause(events.ActionPause))
	rt.Handle(http.MethodPost, "/containers/{id}/unpause", a.pause(events.ActionUnPause))
	rt.Handle(http.MethodPost, "/containers/{id}/rename", a.renameContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/update", a.updateContainer)
	rt.Handle(http.MethodPost, "/containers/prune", a.pruneContainers)
}

// pause returns the handler that pauses a container, or lets it go on. A paused task keeps its place in its service.
func (a *API) pause(action events.Action) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		do := a.cfg.Runtime.Pause
		if action == events.ActionUnPause {
			do = a.cfg.Runtime.Unpause
		}
		c, err := a.findStarted(r.Context(), vars["id"])
		if err != nil {
			return err
		}
		if c.State != runtime.Running {
			return runtime.NotRunning(c.ID)
		}
		if c.Paused && action == events.ActionPause {
			return api.Errorf(api.Conflict, "Container %s is already paused", c.ID)
		}
		if err := do(r.Context(), c.ID); err != nil {
			return err
		}
		a.cfg.Runtime.Emit(action, c, nil)
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
}

func (a *API) renameContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	name := r.URL.Query().Get("name")
	if name == "" {
		return api.Errorf(api.Invalid, "Neither old nor new names may be empty")
	}
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if _, own := a.record(c.ID); !own {
		return api.Errorf(api.Conflict, "container %s has the name of its task: docker service create --name names "+
			"the tasks of a new service", c.Name)
	}
	if err := a.cfg.Serviceless.Rename(r.Context(), c.ID, name); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (a *API) updateContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	req, err := readUpdate(r)
	if err != nil {
		return err
	}
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if _, own := a.record(c.ID); !own {
		return api.Errorf(api.Conflict, "container %s has the limits of its service: docker service update "+
			"--limit-cpu, --limit-memory or --limit-pids changes those of %s", c.Name,
			c.Labels[runtime.LabelServiceName])
	}
	if err := a.cfg.Serviceless.Update(r.Context(), c.ID, req.Resources, req.RestartPolicy); err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, container.UpdateResponse{Warnings: []string{}})
}

// pruneContainers removes the containers that do not run, those of ended tasks too.
func (a *API) pruneContainers(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	f, err := wire.ParseFilters(r, "label", "label!", "until")
	if err != nil {
		return err
	}
	until, err := f.Until(time.Now())
	if err != nil {
		return err
	}
	all, err := a.Containers(r.Context())
	if err != nil {
		return err
	}
	report := container.PruneReport{ContainersDeleted: []string{}}
	var errs []error
	for _, c := range all {
		if !a.ended(c) || !c.CreatedAt.Before(until) || !f.Labels("label", c.Labels) ||
			f.Has("label!") && f.Labels("label!", c.Labels) {
			continue
		}
		size, _ := a.cfg.Runtime.DiskUsage(r.Context(), c.ID) // without an answer the container goes all the same
		switch err := a.remove(r.Context(), c, false, false); api.KindOf(err) {
		case api.Conflict, api.NotFound: // it was started or removed meanwhile
		default:
			if err != nil {
				errs = append(errs, fmt.Errorf("container %s: %w", c.Name, err))
				continue
			}
			report.ContainersDeleted = append(report.ContainersDeleted, c.ID)
			report.SpaceReclaimed += uint64(size)
		}
	}
	a.cfg.Events.EmitContainer(events.ActionPrune, "", map[string]string{
		"reclaimed": strconv.FormatUint(report.SpaceReclaimed, 10),
	})
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	return wire.WriteJSON(w, http.StatusOK, report)
}

// ended reports whether a container does not run and will not start by itself, as that of a prepared task does.
func (a *API) ended(c runtime.Status) bool {
	return c.State == runtime.Exited || c.State == runtime.Created && a.serviceless(c)
}

// serviceless reports whether a container belongs to no service. Its record may be damaged or gone.
func (a *API) serviceless(c runtime.Status) bool {
	_, own := a.record(c.ID)
	return own || a.cfg.Serviceless != nil && c.Labels[runtime.LabelTask] == ""
}

// remove removes a container, whoever made it.
func (a *API) remove(ctx context.Context, c runtime.Status, force, volumes bool) error {
	if a.serviceless(c) {
		return a.cfg.Serviceless.Remove(ctx, c.ID, force, volumes)
	}
	return a.removeTask(ctx, c, force)
}
