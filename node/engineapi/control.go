package engineapi

import (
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
		c, err := a.catalog.FindStarted(r.Context(), vars["id"])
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
		a.cfg.Runtime.Emit(action, c.Status, nil)
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
}

func (a *API) renameContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	name := r.URL.Query().Get("name")
	if name == "" {
		return api.Errorf(api.Invalid, "Neither old nor new names may be empty")
	}
	c, err := a.catalog.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if err := c.Rename(r.Context(), name); err != nil {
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
	c, err := a.catalog.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if err := c.Update(r.Context(), req); err != nil {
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
	for _, status := range all {
		c := a.catalog.Of(status)
		if !c.Ended() || !c.CreatedAt.Before(until) || !f.Labels("label", c.Labels) ||
			f.Has("label!") && f.Labels("label!", c.Labels) {
			continue
		}
		size, _ := a.cfg.Runtime.DiskUsage(r.Context(), c.ID) // without an answer the container goes all the same
		switch err := c.Remove(r.Context(), false, false); api.KindOf(err) {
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
