package engineapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/internal/durable"
	"shoal/node/agent"
	"shoal/node/runtime"
)

// commitContainer makes an image of a container's own files and its settings.
func (a *API) commitContainer(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	ctx, q := r.Context(), r.URL.Query()
	if q.Get("container") == "" {
		return api.Errorf(api.Invalid, "no container specified to commit")
	}
	c, err := a.findWithFiles(ctx, q.Get("container"))
	if err != nil {
		return err
	}
	d, err := a.derivedFrom(r, c)
	if err != nil {
		return err
	}
	layer, err := durable.Scratch(a.cfg.StateDir)
	if err != nil {
		return fmt.Errorf("commit container %s: %w", c.Name, err)
	}
	defer layer.Close()
	if err := a.writeLayer(ctx, c, layer, !q.Has("pause") || wire.Bool(r, "pause")); err != nil {
		return err
	}
	if _, err := layer.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("commit container %s: %w", c.Name, err)
	}
	d.Layer = layer
	made, err := a.cfg.Runtime.Derive(ctx, d)
	if err != nil {
		return err
	}
	attributes := map[string]string{"comment": d.Step.Comment, "imageID": made.ID}
	if d.Name != "" {
		attributes["imageRef"] = runtime.FamiliarRef(d.Name)
		a.emitImage(events.ActionTag, made.ID, attributes["imageRef"])
	}
	a.cfg.Runtime.Emit(events.ActionCommit, c, attributes)
	return wire.WriteJSON(w, http.StatusCreated, container.CommitResponse{ID: made.ID})
}

// derivedFrom describes the image that a request asks for, without its layer.
func (a *API) derivedFrom(r *http.Request, c runtime.Status) (d runtime.Derived, err error) {
	q := r.URL.Query()
	if d.Name = q.Get("repo"); q.Get("tag") != "" {
		d.Name += ":" + q.Get("tag")
	}
	if d.Name != "" {
		if _, err := runtime.NormalizeTag(d.Name); err != nil {
			return d, err
		}
	}
	var asked container.Config
	if err := wire.ReadJSON(r, &asked); err != nil {
		return d, err
	}
	base, spec, err := a.contentsOf(r.Context(), c)
	if err != nil {
		return d, err
	}
	if base.ID == "" {
		return d, api.Errorf(api.Conflict, "the image of container %s was removed: use docker export and docker "+
			"import to create an image from its files", c.Name)
	}
	d.Base, d.Config = base.ID, configToKeep(*a.configOf(c, spec, base), base)
	d.Step = ocispec.History{
		Created: new(time.Now().UTC()), CreatedBy: strings.Join(c.Command, " "), Author: q.Get("author"),
		Comment: q.Get("comment"),
	}
	mergeConfig(&d.Config, &asked)
	return d, applyChanges(&d.Config, q["changes"])
}

// configToKeep returns the settings of a container that its image gets. It leaves out what the node has added: the
// defaults, and what says which task the container was, since the next container is another one.
func configToKeep(c container.Config, base runtime.Image) (out dockerspec.DockerOCIImageConfig) {
	c.Healthcheck = cmp.Or(c.Healthcheck, base.Healthcheck)
	if c.WorkingDir == "/" && base.WorkingDir == "" {
		c.WorkingDir = ""
	}
	if c.StopSignal == "SIGTERM" && base.StopSignal == "" {
		c.StopSignal = ""
	}
	out.Shell, out.Healthcheck = base.Shell, base.Healthcheck
	mergeConfig(&out, &c)
	if out.Labels[runtime.LabelTask] != "" {
		maps.DeleteFunc(out.Labels, func(key, _ string) bool {
			return strings.HasPrefix(key, "com.docker.swarm.") || key == "com.docker.stack.namespace"
		})
		out.Env = slices.DeleteFunc(out.Env, func(entry string) bool {
			return strings.HasPrefix(entry, "SHOAL_TASK=") || strings.HasPrefix(entry, "SHOAL_NODE=")
		})
	}
	return out
}

// mergeConfig lays the settings of a container over those of an image, by the rules of docker run.
func mergeConfig(to *dockerspec.DockerOCIImageConfig, c *container.Config) {
	to.User, to.WorkingDir = cmp.Or(c.User, to.User), cmp.Or(c.WorkingDir, to.WorkingDir)
	to.StopSignal = cmp.Or(c.StopSignal, to.StopSignal)
	to.Healthcheck = agent.MergeHealth(c.Healthcheck, to.Healthcheck)
	if c.Entrypoint != nil {
		to.Entrypoint = c.Entrypoint
	}
	if len(c.Cmd) > 0 || len(c.Entrypoint) > 0 {
		to.Cmd = c.Cmd
	}
	for _, entry := range c.Env {
		if name, value, has := strings.Cut(entry, "="); has {
			to.Env = setVariable(to.Env, name, value)
		}
	}
	for key, value := range c.Labels {
		to.Labels = setKey(to.Labels, key, value)
	}
	for port := range c.ExposedPorts {
		to.ExposedPorts = setKey(to.ExposedPorts, port.String(), struct{}{})
	}
	for path := range c.Volumes {
		to.Volumes = setKey(to.Volumes, path, struct{}{})
	}
	to.OnBuild = append(to.OnBuild, c.OnBuild...)
}

// writeLayer writes a container's changes to a file. With pause, a running container stands still meanwhile.
func (a *API) writeLayer(ctx context.Context, c runtime.Status, to runtime.LayerFile, pause bool) error {
	if !pause || c.State != runtime.Running || c.Paused {
		return runtime.WriteLayer(ctx, a.cfg.Runtime, c.ID, to)
	}
	own := context.WithoutCancel(ctx) // a client that leaves must not leave the container paused
	switch err := a.cfg.Runtime.Pause(own, c.ID); {
	case api.KindOf(err) == api.Conflict: // it has ended meanwhile
		return runtime.WriteLayer(ctx, a.cfg.Runtime, c.ID, to)
	case err != nil:
		return err
	}
	a.cfg.Runtime.Emit(events.ActionPause, c, nil)
	written := runtime.WriteLayer(ctx, a.cfg.Runtime, c.ID, to)
	switch err := a.cfg.Runtime.Unpause(own, c.ID); {
	case err == nil:
		a.cfg.Runtime.Emit(events.ActionUnPause, c, nil)
	case api.KindOf(err) != api.Conflict && api.KindOf(err) != api.NotFound: // else somebody has stopped it
		return errors.Join(written, err)
	}
	return written
}
