package wire

import (
	"net/http"
	"sync"

	"shoal/control/api"
)

// unsupported lists the routes of Docker's Engine API that Shoal does not serve: what each is for, and what a user can
// do instead, "" if there is nothing. A route that a router serves takes precedence over one in here.
//
// A client that inspects an object of unknown kind tries one kind after another. It goes on after an error only if
// the status is 404 or the message contains "not supported".
var unsupported = []struct{ method, pattern, what, instead string }{
	{"GET", "/containers/{id}/checkpoints", "docker checkpoint", insteadCheckpoint},
	{"POST", "/containers/{id}/checkpoints", "docker checkpoint", insteadCheckpoint},
	{"DELETE", "/containers/{id}/checkpoints/{name}", "docker checkpoint", insteadCheckpoint},
	{"DELETE", "/containers/{id}/{link}", "docker rm --link", "a link ends with its container: remove that"},

	{"GET", "/images/{name...}/attestations", "showing attestations of an image",
		"nodes do not keep them; docker buildx imagetools inspect reads them in the registry"},
	{"GET", "/images/search", "docker search", "look for images on the web page of their registry"},

	{"POST", "/plugins/create", "docker plugin create", insteadPlugin},
	{"POST", "/plugins/{name...}/push", "docker plugin push", insteadPlugin},
}

// Alternatives that several routes share.
const (
	insteadPlugin = "make it with Docker, push it to a registry, and install it from there; or run its program on " +
		"each node, with its socket in /run/docker/plugins"
	insteadCheckpoint = "docker pause holds a container's processes, and docker export keeps its files"
)

// buildRoutes are the paths that node/builder serves for POST while shoal-build is installed.
var buildRoutes = []string{"/build", "/build/cancel", "/session", "/grpc"}

func refuseBuild(http.ResponseWriter, *http.Request, map[string]string) error {
	return api.Errorf(api.Unimplemented, "docker build is not supported without the program shoal-build beside "+
		"shoald: install Shoal's package, which has it, or copy bin/shoal-build there after make builder")
}

// unsupportedRouter returns a router that answers the routes in unsupported and buildRoutes with their errors.
var unsupportedRouter = sync.OnceValue(func() *Router {
	rt := NewRouter(nil)
	for _, a := range unsupported {
		err := api.Errorf(api.Unimplemented, "%s is not supported by this version", a.what)
		if a.instead != "" {
			err = api.Errorf(api.Unimplemented, "%w: %s", err, a.instead)
		}
		rt.Handle(a.method, a.pattern, func(http.ResponseWriter, *http.Request, map[string]string) error { return err })
	}
	for _, path := range buildRoutes {
		rt.Handle(http.MethodPost, path, refuseBuild)
	}
	return rt
})

// UnsupportedRoutes lists the routes of Docker that every router answers with 501 unless it serves them, in the same
// form as Routes. A test in node/daemon checks with it that every route of Docker is served or refused.
func UnsupportedRoutes() []string { return unsupportedRouter().Routes() }
