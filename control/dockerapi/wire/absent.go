package wire

import (
	"net/http"
	"sync"

	"shoal/control/api"
	"shoal/control/api/routes"
)

// unsupported lists the routes of Docker's Engine API that Shoal does not serve: what each is for, and what a user can
// do instead, "" if there is nothing. A route that a router serves takes precedence over one in here.
//
// A client that inspects an object of unknown kind tries one kind after another. It goes on after an error only if
// the status is 404 or the message contains "not supported".
var unsupported = []struct {
	route         *routes.Route
	what, instead string
}{
	{routes.CheckpointList, "docker checkpoint", insteadCheckpoint},
	{routes.CheckpointCreate, "docker checkpoint", insteadCheckpoint},
	{routes.CheckpointRemove, "docker checkpoint", insteadCheckpoint},
	{routes.LinkRemove, "docker rm --link", "links are removed with their container"},

	{routes.ImageAttestations, "listing image attestations",
		"use docker buildx imagetools inspect to read attestations from the registry"},
	{routes.ImageSearch, "docker search", "search for images on the registry's website"},

	{routes.PluginCreate, "docker plugin create", insteadPlugin},
	{routes.PluginPush, "docker plugin push", insteadPlugin},
}

// Alternatives that several routes share.
const (
	insteadPlugin = "create and push the plugin with Docker, then install it from the registry, or run the " +
		"plugin's process on each node with its socket in /run/docker/plugins"
	insteadCheckpoint = "use docker pause to freeze a container, or docker export to save its files"
)

// buildRoutes are the routes that node/builder serves while shoal-build is installed.
var buildRoutes = []*routes.Route{routes.Build, routes.BuildCancel, routes.BuildSession, routes.BuildGRPC}

func refuseBuild(http.ResponseWriter, *http.Request, map[string]string) error {
	return api.Errorf(api.Unimplemented, "docker build is not supported without shoal-build in the same directory as "+
		"shoald: install the Shoal package, or run make builder and copy bin/shoal-build there")
}

// unsupportedRouter returns a router that answers the routes in unsupported and buildRoutes with their errors.
var unsupportedRouter = sync.OnceValue(func() *Router {
	rt := NewRouter(nil)
	for _, a := range unsupported {
		err := api.Errorf(api.Unimplemented, "%s is not supported by this version", a.what)
		if a.instead != "" {
			err = api.Errorf(api.Unimplemented, "%w: %s", err, a.instead)
		}
		rt.Handle(a.route, func(http.ResponseWriter, *http.Request, map[string]string) error { return err })
	}
	for _, route := range buildRoutes {
		rt.Handle(route, refuseBuild)
	}
	return rt
})

// UnsupportedRoutes lists the routes of Docker that every router answers with 501 unless it serves them, in the same
// form as Routes. A test in node/daemon checks with it that every route of Docker is served or refused.
func UnsupportedRoutes() []string { return unsupportedRouter().Routes() }
