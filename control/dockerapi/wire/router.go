package wire

import (
	"bufio"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"shoal/control/api"
)

// server is the value of the Server header. Clients show it and some parse it.
const server = "Docker/28.2.2 (linux)"

// Handler serves one route. If it returns an error before it has written anything, that error is the answer. An
// error after that aborts the response, so that the client cannot mistake it for a complete one. vars holds the parts
// of the path that the pattern names.
type Handler func(w http.ResponseWriter, r *http.Request, vars map[string]string) error

// Router sends requests to handlers by method and path, with or without a version prefix. For a route of Docker that
// has no handler, it answers 501 and says that the route is not supported; for any other, 404. All routes must be
// added before it serves. Serving is safe from many goroutines.
type Router struct {
	log *slog.Logger
	// routes are tried one after the other. Those without variables come first.
	routes []route
}

type route struct {
	method  string
	pattern string
	path    *regexp.Regexp // has a named group for each variable
	handler Handler
}

// NewRouter returns a router without routes. It logs errors with status 500, and errors that abort a response.
func NewRouter(log *slog.Logger) *Router {
	return &Router{log: log}
}

// variables turns the variables of a quoted pattern into named groups of a regular expression.
var variables = strings.NewReplacer(`\{`, `(?P<`, `\.\.\.\}`, `>.+)`, `\}`, `>[^/]+)`)

// Handle adds a route. In the pattern {name} stands for one part of a path and {name...} for one or more, slashes
// included. A pattern without variables takes precedence over one with variables. Among those with variables, the one
// added first does. Adding the same method and pattern twice panics.
func (rt *Router) Handle(method, pattern string, h Handler) {
	if slices.ContainsFunc(rt.routes, func(r route) bool { return r.method == method && r.pattern == pattern }) {
		panic("wire: route added twice: " + method + " " + pattern)
	}
	at := len(rt.routes)
	if !strings.Contains(pattern, "{") {
		at = 0
	}
	path := regexp.MustCompile("^" + variables.Replace(regexp.QuoteMeta(pattern)) + "$")
	rt.routes = slices.Insert(rt.routes, at, route{method, pattern, path, h})
}

// Wrap replaces the handler of a route by what wrap makes of it. For a route of Docker that the router does not serve,
// wrap gets the handler that refuses it. Any other route panics.
func (rt *Router) Wrap(method, pattern string, wrap func(Handler) Handler) {
	same := func(r route) bool { return r.method == method && r.pattern == pattern }
	if at := slices.IndexFunc(rt.routes, same); at >= 0 {
		rt.routes[at].handler = wrap(rt.routes[at].handler)
		return
	}
	refused := unsupportedRouter().routes
	at := slices.IndexFunc(refused, same)
	if at < 0 {
		panic("wire: no route to wrap: " + method + " " + pattern)
	}
	rt.Handle(method, pattern, wrap(refused[at].handler))
}

// ServeHTTP implements http.Handler.
func (rt *Router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Server", server)
	h.Set("Api-Version", Max.String())
	h.Set("Ostype", "linux")
	m, err := rt.Match(r)
	if err != nil {
		WriteError(w, err)
		return
	}
	rt.serve(m.handler, w, withVersion(r, m.version), m.Vars)
}

// Match is the route of a request.
type Match struct {
	// Route is in the form of Routes.
	Route string
	// Vars holds the parts of the path that the route's pattern names.
	Vars    map[string]string
	version Version
	handler Handler
}

// Path returns the request's path with another value for the variable id.
func (m Match) Path(id string) string {
	_, pattern, _ := strings.Cut(m.Route, " ")
	return "/v" + m.version.String() + strings.Replace(pattern, "{id}", id, 1)
}

// Match returns the route that ServeHTTP takes for the request, or the error that it answers with.
func (rt *Router) Match(r *http.Request) (Match, error) {
	path, version, err := splitVersion(r.URL.Path)
	if err != nil {
		return Match{}, err
	}
	if len(path) > 1 {
		path = strings.TrimSuffix(path, "/") // as in Docker, for some clients ask for /networks/
	}
	found, vars := rt.find(r.Method, path)
	if found == nil {
		found, vars = unsupportedRouter().find(r.Method, path)
	}
	if found == nil {
		return Match{}, api.Errorf(api.NotFound, "page not found")
	}
	return Match{found.method + " " + found.pattern, vars, version, found.handler}, nil
}

func (rt *Router) serve(handler Handler, w http.ResponseWriter, r *http.Request, vars map[string]string) {
	tracked := &startedWriter{ResponseWriter: w}
	err := handler(tracked, r, vars)
	switch {
	case err == nil && !tracked.started:
		// As net/http does, but before the body's content type is guessed.
		w.WriteHeader(http.StatusOK)
	case err != nil && tracked.hijacked:
		rt.log.Debug("hijacked connection failed", "method", r.Method, "path", r.URL.Path, "error", err)
	case err != nil && tracked.started:
		// Without the flush, a client that has not received the header yet may repeat the request.
		if http.NewResponseController(w).Flush() == nil && r.Context().Err() == nil {
			rt.log.Warn("failed to complete a response", "method", r.Method, "path", r.URL.Path, "error", err)
		}
		panic(http.ErrAbortHandler)
	case err != nil:
		if StatusOf(err) == http.StatusInternalServerError {
			rt.log.Info("request failed", "method", r.Method, "path", r.URL.Path, "error", err)
		}
		if r.ContentLength < 0 && StatusOf(err) != http.StatusNotModified {
			rejectUpload(w, r, err)
			return
		}
		WriteError(w, err)
	}
}

func (rt *Router) find(method, path string) (*route, map[string]string) {
	for at, route := range rt.routes {
		literal, _, _ := strings.Cut(route.pattern, "{") // comparing that first spares most expressions
		if route.method != method || !strings.HasPrefix(path, literal) {
			continue
		}
		if parts := route.path.FindStringSubmatch(path); parts != nil {
			vars := map[string]string{}
			for i, part := range parts[1:] {
				vars[route.path.SubexpNames()[i+1]] = part
			}
			return &rt.routes[at], vars
		}
	}
	return nil, nil
}

// Routes lists the routes that have a handler, as "METHOD pattern", unordered.
func (rt *Router) Routes() (all []string) {
	for _, route := range rt.routes {
		all = append(all, route.method+" "+route.pattern)
	}
	return all
}

// startedWriter records whether an answer has begun, so that a later error is not written into the middle of it.
type startedWriter struct {
	http.ResponseWriter
	started, hijacked bool
}

func (t *startedWriter) WriteHeader(code int) {
	t.started = true
	t.ResponseWriter.WriteHeader(code)
}

func (t *startedWriter) Write(b []byte) (int, error) {
	t.started = true
	return t.ResponseWriter.Write(b)
}

// Hijack implements http.Hijacker. Whoever takes the connection over answers on it.
func (t *startedWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buf, err := http.NewResponseController(t.ResponseWriter).Hijack()
	if err == nil {
		t.started, t.hijacked = true, true
	}
	return conn, buf, err
}

// Unwrap lets http.ResponseController reach Flush.
func (t *startedWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }
