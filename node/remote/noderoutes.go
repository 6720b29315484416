package remote

import (
	"net/http"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

const (
	// nodePrefix begins the routes that address a node. A path of the Docker API follows.
	nodePrefix = "/shoal/nodes/"
	// localNode addresses the node that receives the request, which has no ID outside a swarm.
	localNode = "local"
)

// nodeRoutes lists the requests that managers can forward to a node as a whole, in the form of wire.Router.Routes.
var nodeRoutes = []string{
	"GET /containers/json", "GET /images/json", "GET /volumes", "GET /system/df", "GET /networks",
	removeImage, removeVolume, removeNetwork,
}

const (
	removeImage   = "DELETE /images/{name...}"
	removeVolume  = "DELETE /volumes/{name...}"
	removeNetwork = "DELETE /networks/{id}"
)

// containerRoutes are also served below nodePrefix, because managers cannot locate a standalone container that uses no
// overlay network. They are a subset of allowed.
var containerRoutes = []string{
	"GET /containers/{id}/json", "GET /containers/{id}/logs",
	"POST /containers/{id}/start", "POST /containers/{id}/stop", "POST /containers/{id}/restart",
	"POST /containers/{id}/exec", "DELETE /containers/{id}",
}

// Mount adds the routes that address a node. The fields of f are not used before the first request.
func (f *Forwarder) Mount(rt *wire.Router) {
	for _, route := range slices.Concat(nodeRoutes, containerRoutes) {
		method, pattern, _ := strings.Cut(route, " ")
		rt.Handle(method, nodePrefix+"{node}"+pattern,
			func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
				// A node would remove a cluster network without recording the user.
				if route == removeNetwork && !idPattern.MatchString(vars["id"]) {
					return api.Errorf(api.Invalid, "this route requires the full ID of a local network")
				}
				path := strings.Replace(strings.TrimSuffix(r.URL.Path, "/"), nodePrefix+vars["node"], "", 1)
				return f.serveNode(w, onlyUnused(withPath(r, path), route), vars["node"], route)
			})
	}
}

// serveNode serves a request of the Docker API on a node.
func (f *Forwarder) serveNode(w http.ResponseWriter, r *http.Request, node, route string) error {
	req, state := &request{what: route}, f.Store()
	if slices.Contains(containerRoutes, route) {
		if req = parse(r.Method, r.URL.Path); req == nil || !idPattern.MatchString(req.id) {
			return api.Errorf(api.Invalid, "this route requires the full container ID: see docker ps --no-trunc")
		}
	}
	if node == localNode {
		node = f.Self()
	}
	var service *api.Service
	if state != nil && req.id != "" {
		service = serviceOfContainer(state.View(), node, req.id)
	}
	if service != nil && req.what == restartContainer {
		if err := f.checkRestart(r.Context(), state.View(), req.id); err != nil {
			return err
		}
	}
	if node == f.Self() {
		f.API.ServeHTTP(w, r)
		return nil
	}
	if state == nil {
		return api.Errorf(api.Unavailable, "only a swarm manager can query other nodes: connect to a manager")
	}
	n := state.View().Node(node)
	if n == nil {
		return api.Errorf(api.NotFound, "node %s not found: use the full node ID", node)
	}
	if err := api.CheckRemote(n, service); err != nil {
		return err
	}
	f.forward(w, withPath(r, prefix+r.URL.Path), state, node, req)
	return nil
}

// serviceOfContainer returns the service that owns a container of the node, or nil.
func serviceOfContainer(v *store.View, node, id string) *api.Service {
	for _, t := range v.TasksByNode(node) {
		if !t.Standalone() && api.ContainerID(t.ID) == id {
			return v.Service(t.ServiceID)
		}
	}
	return nil
}

// onlyUnused makes the removal of an image or a volume fail if the node's tasks need it. It modifies r.
func onlyUnused(r *http.Request, route string) *http.Request {
	if route == removeImage || route == removeVolume {
		r.URL.RawQuery = "unused=1"
	}
	return r
}
