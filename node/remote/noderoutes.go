package remote

import (
	"net/http"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

// localNode addresses the node that receives the request, which has no ID outside a swarm.
const localNode = "local"

// isNodeTarget reports whether managers can send a route to a node as a whole. Requests for a container are excluded,
// because they must pass Guard.
func isNodeTarget(route *routes.Route) bool {
	return !route.Has(routes.Forward) &&
		slices.ContainsFunc(routes.All(), func(r *routes.Route) bool { return r.Target == route })
}

// Mount adds the routes that address a node. The fields of f are not used before the first request.
func (f *Forwarder) Mount(rt *wire.Router) {
	for _, route := range routes.All() {
		if route.Target == nil {
			continue
		}
		rt.Handle(route, func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
			// A node would remove a cluster network without recording the user.
			if route == routes.NodeNetworkRemove && !idPattern.MatchString(vars["id"]) {
				return api.Errorf(api.Invalid, "this route requires the full ID of a local network")
			}
			nodePrefix := strings.Replace(routes.NodePrefix, "{node}", vars["node"], 1)
			path := strings.Replace(strings.TrimSuffix(r.URL.Path, "/"), nodePrefix, "", 1)
			return f.serveNode(w, onlyUnused(withPath(r, path), route.Target), vars["node"], route.Target)
		})
	}
}

// serveNode serves a request of the Docker API on a node.
func (f *Forwarder) serveNode(w http.ResponseWriter, r *http.Request, node string, route *routes.Route) error {
	req, state := &request{route: route}, f.Store()
	if route.Has(routes.Forward) {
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
	if service != nil && req.route == routes.ContainerRestart {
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
func onlyUnused(r *http.Request, route *routes.Route) *http.Request {
	if route == routes.ImageRemove || route == routes.VolumeRemove {
		r.URL.RawQuery = "unused=1"
	}
	return r
}
