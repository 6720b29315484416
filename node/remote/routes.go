// Package remote makes the containers of all nodes accessible from any manager. The manager finds the node that runs a
// container and forwards the whole request to that node. Managers can also list the containers, images, volumes and
// networks of a node, and remove unused ones. The package owns the list of requests that can be forwarded. It never
// executes a request itself.
package remote

import (
	"cmp"
	"log/slog"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/peer"
)

// prefix begins the path of requests between nodes. The path of the Docker API follows.
const prefix = "/shoal/remote"

// allowed lists what managers pass on, by method and path without the id. A node refuses everything else.
var allowed = map[string]bool{
	"GET containers/json": true, "GET containers/logs": true, "GET containers/top": true, "GET containers/stats": true,
	"GET containers/changes": true, "GET containers/export": true,
	"HEAD containers/archive": true, "GET containers/archive": true, "PUT containers/archive": true,
	"POST containers/attach": true, "GET containers/attach/ws": true, "POST containers/resize": true,
	"POST containers/wait":  true,
	"POST containers/start": true, "POST containers/restart": true, "POST containers/stop": true,
	"POST containers/kill": true, "POST containers/pause": true, "POST containers/unpause": true,
	"POST containers/rename": true, "POST containers/update": true, "POST containers/forward": true,
	"DELETE containers": true,

	execCreate:        true,
	"GET exec/json":   true,
	"POST exec/start": true, "POST exec/resize": true,
}

// execCreate makes an exec instance, whose id the following requests name.
const execCreate = "POST containers/exec"

// request is a request for one container, or for one exec instance. For one of nodeRoutes, only what is set.
type request struct {
	version string // "/v1.47", or "" if the client names none
	kind    string // containers or exec
	id      string // what the client calls it
	action  string // "/json", "" for the container itself
	what    string // the key of allowed
}

var requestPath = regexp.MustCompile(`^(/v[0-9.]+)?/(containers|exec)/([^/]+)(/[a-z]+(?:/ws)?)?$`)

// parse returns the request, nil if it is none that can be passed on.
func parse(method, path string) *request {
	parts := requestPath.FindStringSubmatch(path)
	if parts == nil {
		return nil
	}
	r := &request{version: parts[1], kind: parts[2], id: parts[3], action: parts[4]}
	if r.what = method + " " + r.kind + r.action; !allowed[r.what] {
		return nil
	}
	return r
}

// path returns the path of the request for a container with another id.
func (r *request) path(id string) string {
	return strings.Join([]string{r.version, r.kind, id}, "/") + r.action
}

// withPath returns a request of the API with another path.
func withPath(r *http.Request, path string) *http.Request {
	out := r.Clone(r.Context())
	out.URL.Path, out.URL.RawPath = path, ""
	return out
}

// answered is a header of a Server's answers, unless they upgrade the connection. It tells a container that is not
// there from a node of an earlier version, which has no Server.
const answered = "Shoal-Remote"

// withNodeRoutes is the value of the header answered. Releases that reject nodeRoutes send "1".
const withNodeRoutes = "2"

// Server answers the requests that managers pass on. All fields are required.
type Server struct {
	// API is the node's half of the Docker API.
	API http.Handler
	// Node serves nodeRoutes.
	Node *wire.Router
	// Listed reports whether a node is a manager by the managers' own list.
	Listed func(nodeID string) bool
	// Logger gets a line for each request: who asked, and for what. It never gets arguments or data.
	Logger *slog.Logger
}

// Handler returns a handler for the port on which nodes ask each other. Whatever managers do not pass on goes to next.
func (s *Server) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path, found := strings.CutPrefix(r.URL.Path, prefix)
		if !found {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set(answered, withNodeRoutes)
		if err := s.serve(w, withPath(r, path)); err != nil {
			wire.WriteError(w, err)
		}
	})
}

// serve returns an error unless a manager sent the request and the request is allowed.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) error {
	manager, err := peer.Manager(r, s.Listed)
	if err != nil {
		return err
	}
	if req := parse(r.Method, r.URL.Path); req != nil {
		s.Logger.Info("received a container request from a manager", "manager", manager, "request", req.what,
			"id", req.id)
		s.API.ServeHTTP(w, r)
		return nil
	}
	m, err := s.Node.Match(r)
	if err != nil || !slices.Contains(nodeRoutes, m.Route) {
		return api.Errorf(api.Forbidden, "%s %s cannot be forwarded to another node", r.Method, r.URL.Path)
	}
	level := slog.LevelInfo
	if r.Method == http.MethodGet {
		level = slog.LevelDebug // the web UI polls lists
	}
	s.Logger.Log(r.Context(), level, "received a node request from a manager", "manager", manager, "request", m.Route,
		"name", cmp.Or(m.Vars["name"], m.Vars["id"]))
	s.Node.ServeHTTP(w, onlyUnused(r, m.Route))
	return nil
}
