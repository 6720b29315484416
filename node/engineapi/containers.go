package engineapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

const (
	goOS   = goruntime.GOOS
	goArch = goruntime.GOARCH
)

// Containers returns all containers of the node but those of plugins, as docker ps --all does, in no order.
func (a *API) Containers(ctx context.Context) ([]runtime.Status, error) {
	return a.catalog.List(ctx)
}

// Find looks a container up as containers.Catalog.Find does.
func (a *API) Find(ctx context.Context, ref string) (runtime.Status, error) {
	c, err := a.catalog.Find(ctx, ref)
	return c.Status, err
}

func (a *API) listContainers(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, "ancestor", "annotation", "before", "exited", "expose", "health", "id",
		"is-task", "label", "name", "network", "publish", "since", "status", "volume",
		"isolation") // Docker accepts and ignores isolation on Linux
	if err != nil {
		return err
	}
	matches, err := a.containerFilter(r.Context(), filters)
	if err != nil {
		return err
	}
	list, err := a.Containers(r.Context())
	if err != nil {
		return err
	}
	limit, err := intParam(r, "limit")
	if err != nil {
		return err
	}
	images, err := a.imagesByID(r.Context())
	if err != nil {
		return err
	}
	slices.SortFunc(list, func(x, y runtime.Status) int { return y.CreatedAt.Compare(x.CreatedAt) })
	all := wire.Bool(r, "all") || limit > 0 || filters.Has("status") || filters.Has("exited")
	out := []container.Summary{}
	for _, c := range list {
		if !all && c.State != runtime.Running && !a.restarting(c) || !matches(c) {
			continue
		}
		if limit > 0 && len(out) == limit {
			break
		}
		s := a.summary(c, images[c.ImageID])
		if !summaryMatches(filters, s, c.ExitCode) {
			continue
		}
		if wire.Bool(r, "size") {
			if s.SizeRw, s.SizeRootFs, err = a.sizes(r.Context(), c, images[c.ImageID]); err != nil {
				return err
			}
		}
		out = append(out, s)
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

// sizes returns how many bytes a container has written, and how many its whole file system has.
func (a *API) sizes(ctx context.Context, c runtime.Status, image runtime.Image) (written, all int64, err error) {
	written, err = a.cfg.Runtime.DiskUsage(ctx, c.ID)
	if err != nil && api.KindOf(err) != api.NotFound { // it was removed meanwhile
		return 0, 0, err
	}
	return written, written + image.Size, nil
}

func (a *API) imagesByID(ctx context.Context) (map[string]runtime.Image, error) {
	list, err := a.cfg.Runtime.Images(ctx)
	byID := make(map[string]runtime.Image, len(list))
	for _, i := range list {
		byID[i.ID] = i
	}
	return byID, err
}

func intParam(r *http.Request, name string) (int, error) {
	text := r.URL.Query().Get(name)
	if text == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, api.Errorf(api.Invalid, "%s=%q is not a number", name, text)
	}
	return n, nil
}

func (a *API) summary(c runtime.Status, image runtime.Image) container.Summary {
	s := container.Summary{
		ID: c.ID, Names: []string{"/" + c.Name}, Image: familiar(c.Image), ImageID: c.ImageID,
		Command: strings.Join(c.Command, " "), Created: c.CreatedAt.Unix(),
		Labels: c.Labels, State: container.ContainerState(stateName(c)), Status: a.statusText(c),
		Ports: portsOf(a.hostPorts(c), a.exposedBy(c, image)), Mounts: a.mountPoints(c, image),
		NetworkSettings: &container.NetworkSettingsSummary{Networks: a.endpointsOf(c)},
	}
	if r, own := a.catalog.Record(c.ID); own {
		s.Image = cmp.Or(r.Request.Config.Image, s.Image) // as it was typed
		s.HostConfig.Annotations = r.Request.Host.Annotations
	}
	if a.restarting(c) {
		s.State = container.StateRestarting
		s.Status = fmt.Sprintf("Restarting (%d) %s ago", c.ExitCode, units.HumanDuration(time.Since(c.FinishedAt)))
	}
	s.HostConfig.NetworkMode = string(a.networkMode(c))
	if h := a.health(c); h.Status != container.NoHealthcheck {
		s.Health = &container.HealthSummary{Status: h.Status, FailingStreak: h.FailingStreak}
	}
	return s
}

// networkMode returns the container's network mode, "default" if Docker has no name for it.
func (a *API) networkMode(c runtime.Status) container.NetworkMode {
	if r, own := a.catalog.Record(c.ID); own {
		return r.Request.Host.NetworkMode
	}
	switch t := a.catalog.Task(c); {
	case t != nil && t.OnHost():
		return api.NetworkHost
	case t != nil && t.OnNone():
		return api.NetworkNone
	}
	return network.NetworkDefault
}

// stateName returns the container's state as Docker calls it.
func stateName(c runtime.Status) string {
	if c.Paused {
		return "paused"
	}
	return string(c.State)
}

// restarting reports whether a container waits for its restart policy.
func (a *API) restarting(c runtime.Status) bool {
	return a.catalog.Of(c).Restarting()
}

// addRestarts adds what the restart policy of a standalone container has done, and is about to do.
func (a *API) addRestarts(out *container.InspectResponse, c runtime.Status) {
	r, _ := a.catalog.Record(c.ID)
	out.RestartCount = r.Restarts
	if a.restarting(c) {
		out.State.Status, out.State.Restarting, out.State.Running = container.StateRestarting, true, true
	}
}

// statusText returns the status column of docker ps.
func (a *API) statusText(c runtime.Status) string {
	switch c.State {
	case runtime.Running:
		if c.Paused {
			return "Up " + units.HumanDuration(time.Since(c.StartedAt)) + " (Paused)"
		}
		return "Up " + units.HumanDuration(time.Since(c.StartedAt)) + healthPhrase(a.health(c).Status)
	case runtime.Exited:
		return fmt.Sprintf("Exited (%d) %s ago", c.ExitCode, units.HumanDuration(time.Since(c.FinishedAt)))
	}
	return "Created"
}

// health returns the container's health by its task's health check. A container that does not run has none.
func (a *API) health(c runtime.Status) container.Health {
	if tasks := a.cfg.Tasks(); tasks != nil && c.State == runtime.Running {
		r, _ := a.catalog.Record(c.ID)
		if h := tasks.Health(cmp.Or(r.TaskID, c.Labels[runtime.LabelTask])); h != nil {
			return *h
		}
	}
	return container.Health{Status: container.NoHealthcheck}
}

func healthPhrase(s container.HealthStatus) string {
	switch s {
	case container.Starting:
		return " (health: starting)"
	case container.Healthy, container.Unhealthy:
		return " (" + string(s) + ")"
	}
	return ""
}

// Privilege implements remote.Containers.
func (a *API) Privilege(ctx context.Context, ref string, exec bool) (flag string, err error) {
	var c runtime.Status
	if exec {
		_, c, err = a.findExec(ctx, ref)
	} else {
		c, err = a.Find(ctx, ref)
	}
	if err != nil {
		return "", err
	}
	return a.catalog.Privilege(ctx, c.ID)
}
