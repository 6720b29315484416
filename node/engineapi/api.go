// Package engineapi serves the node-local part of the Docker Engine API: containers, exec, images, volumes, plugins,
// logs, events, version and info. It owns the node's exec instances and event history. The container handlers decode
// requests and encode responses, and node/containers implements the operations.
//
// The package never reads or writes the cluster state. Cluster objects that Docker shows on the same routes, such as
// cluster volumes, come from interfaces.
package engineapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/dockerapi/wire"
	"shoal/node/agent"
	"shoal/node/containers"
	"shoal/node/plugins"
	"shoal/node/settings"
	"shoal/node/volume"
)

// Config of the API. All fields are required unless they say otherwise.
type Config struct {
	Runtime *agent.Containers
	// Swarm returns the node's role in the cluster, from memory.
	Swarm func() swarm.Info
	// Tasks returns nil on a node without tasks.
	Tasks func() containers.Tasks
	// Standalone has the containers that belong to no service.
	Standalone *containers.Store
	Volumes    *volume.Store
	Plugins    *plugins.Store
	// ClusterVolumes has the volumes that belong to no node.
	ClusterVolumes ClusterVolumes
	// Hostname, Version and StateDir are for info.
	Hostname, Version, StateDir string
	// Settings returns the node's settings, for info.
	Settings func() settings.Reloadable
	Events   *Events
	// BuildCache returns what the build cache takes of the disk. It may be nil.
	BuildCache func(context.Context) (*build.DiskUsage, error)
}

// API serves the node's routes.
type API struct {
	cfg       Config
	catalog   containers.Catalog
	execs     *execs
	followers followers
	// starts has an entry for each program that is being started for a client.
	starts chan struct{}
	// forwards has an entry for each port forwarding session.
	forwards chan struct{}
}

// New returns the API.
func New(cfg Config) *API {
	return &API{cfg: cfg, execs: newExecs(), starts: make(chan struct{}, startsMax),
		forwards:  make(chan struct{}, forwardsMax),
		catalog:   containers.Catalog{Runtime: cfg.Runtime, Standalone: cfg.Standalone, Tasks: cfg.Tasks},
		followers: followers{done: map[chan struct{}]follower{}}}
}

// Mount adds the node's routes to a router.
func (a *API) Mount(rt *wire.Router) {
	wire.HandlePing(rt, a.cfg.Swarm)
	rt.Handle(http.MethodGet, "/version", a.version)
	rt.Handle(http.MethodGet, "/info", a.info)
	rt.Handle(http.MethodGet, "/events", a.streamEvents)
	rt.Handle(http.MethodGet, "/images/json", a.listImages)
	rt.Handle(http.MethodPost, "/images/create", a.pullImage)
	rt.Handle(http.MethodPost, "/images/load", a.loadImage)
	rt.Handle(http.MethodGet, "/images/get", a.saveImages)
	rt.Handle(http.MethodGet, "/images/{name...}/get", a.saveImages)
	rt.Handle(http.MethodGet, "/images/{name...}/history", a.imageHistory)
	rt.Handle(http.MethodPost, "/images/{name...}/push", a.pushImage)
	rt.Handle(http.MethodPost, "/images/prune", a.pruneImages)
	rt.Handle(http.MethodPost, "/commit", a.commitContainer)
	rt.Handle(http.MethodGet, "/system/df", a.diskUsage)
	rt.Handle(http.MethodPost, "/build/prune", a.pruneBuildCache)
	rt.Handle(http.MethodGet, "/images/{name...}/json", a.inspectImage)
	rt.Handle(http.MethodPost, "/images/{name...}/tag", a.tagImage)
	rt.Handle(http.MethodDelete, "/images/{name...}", a.removeImage)
	rt.Handle(http.MethodGet, "/distribution/{name...}/json", a.distribution)
	rt.Handle(http.MethodPost, "/auth", a.login)
	rt.Handle(http.MethodGet, "/containers/json", a.listContainers)
	rt.Handle(http.MethodGet, "/containers/{id}/json", a.inspectContainer)
	rt.Handle(http.MethodGet, "/containers/{id}/logs", a.containerLogs)
	rt.Handle(http.MethodGet, "/containers/{id}/attach/ws", a.attachWebSocket)
	rt.Handle(http.MethodGet, "/containers/{id}/top", a.topContainer)
	rt.Handle(http.MethodGet, "/containers/{id}/stats", a.statsContainer)
	rt.Handle(http.MethodPost, "/containers/{id}/forward", a.forwardPorts)
	a.mountLifecycle(rt)
	a.mountExec(rt)
	a.mountArchive(rt)
	a.mountVolumes(rt)
	a.mountPlugins(rt)
}
