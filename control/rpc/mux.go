package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/internal/wait"
)

// Handler serves a route. An error it returns before it has written anything is
// sent to the client with its kind.
type Handler func(w http.ResponseWriter, r *http.Request) error

// JSON returns the handler of a route whose request and answer are JSON. f gets the id of the node that calls, "" on a
// route that needs no certificate.
func JSON[In, Out any](f func(ctx context.Context, nodeID string, in In) (Out, error)) Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		var in In
		if err := ReadJSON(r, &in); err != nil {
			return err
		}
		peer, _ := PeerFrom(r.Context())
		out, err := f(r.Context(), peer.NodeID, in)
		if err != nil {
			return err
		}
		return WriteJSON(w, out)
	}
}

// Ack returns the handler of a route that only acknowledges: it answers whether it has done what the request says.
func Ack[In any](f func(ctx context.Context, nodeID string, in In) error) Handler {
	return JSON(func(ctx context.Context, nodeID string, in In) (struct{}, error) {
		return struct{}{}, f(ctx, nodeID, in)
	})
}

// Limits are what one request of a route may cost. Every route declares them.
type Limits struct {
	// Body is the largest body, in bytes.
	Body int64
	// Time is how long the body may take to arrive.
	Time time.Duration
}

// SmallLimits limits requests that consist of a few names or numbers.
var SmallLimits = Limits{Body: 16 << 10, Time: 5 * time.Second}

// Route is a registered route.
type Route struct {
	// Pattern is a pattern of http.ServeMux.
	Pattern string
	Limits  Limits
	// Roles may call it; nil for a route that needs no certificate.
	Roles []swarm.NodeRole
}

// AdmitFunc decides whether a node may call a route. from is the caller's host:port.
type AdmitFunc func(id ca.Identity, from string) error

// Mux is the table of routes. All must be registered before the server serves.
type Mux struct {
	routes *http.ServeMux
	list   []Route
	admit  AdmitFunc
	// memory bounds how many bytes the requests of each node take at once, so that no single node can use up the
	// manager's memory.
	memory *wait.Semaphores[string]
}

// NewMux makes an empty table. Unless admit is nil, it is called for each request of a peer with a certificate. It
// returns an error for a node whose certificate is still valid, but which was removed or has another role by now.
// admit gets the role that the route needs. So a demoted manager may still do what any worker may, such as request
// its new certificate.
func NewMux(admit AdmitFunc) *Mux {
	m := &Mux{routes: http.NewServeMux(), admit: admit, memory: wait.NewSemaphores[string](nodeMemory)}
	m.Open("/", SmallLimits, func(_ http.ResponseWriter, r *http.Request) error {
		return api.Errorf(api.NotFound, "no route %s %s on the control port", r.Method, r.URL.Path)
	})
	return m
}

// Handle registers a route (a pattern of http.ServeMux) for nodes with one of the
// roles. It panics when a limit is missing.
func (m *Mux) Handle(pattern string, limits Limits, h Handler, roles ...swarm.NodeRole) {
	m.register(Route{pattern, limits, roles}, m.require(limits, h, roles))
}

// Open registers a route that needs no certificate. It panics when a limit is missing.
func (m *Mux) Open(pattern string, limits Limits, h Handler) {
	m.register(Route{Pattern: pattern, Limits: limits}, func(w http.ResponseWriter, r *http.Request) {
		serve(h, w, limits.apply(w, r))
	})
}

func (m *Mux) register(route Route, h http.HandlerFunc) {
	if route.Limits.Body <= 0 || route.Limits.Time <= 0 {
		panic("rpc: route " + route.Pattern + " has no body size limit or no time limit")
	}
	m.list = append(m.list, route)
	m.routes.HandleFunc(route.Pattern, h)
}

// Routes lists what is registered, for tests that call all of them.
func (m *Mux) Routes() []Route { return slices.Clone(m.list) }

// apply sets the limits for reading the body of a request.
func (l Limits) apply(w http.ResponseWriter, r *http.Request) *http.Request {
	// This fails only if the connection is gone, and then reading the body fails as well.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(l.Time))
	r.Body = http.MaxBytesReader(w, r.Body, l.Body)
	return r
}

// ServeHTTP implements http.Handler.
func (m *Mux) ServeHTTP(w http.ResponseWriter, r *http.Request) { m.routes.ServeHTTP(w, r) }

// require calls h only if the peer has one of the roles and admit, unless nil, accepts the peer. h gets the peer from
// PeerFrom. A peer without the role gets an api.Forbidden error that names the role it needs.
func (m *Mux) require(limits Limits, h Handler, roles []swarm.NodeRole) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		peer, err := authorize(r, m.admit, roles)
		if err != nil {
			writeError(w, err)
			return
		}
		c := &caller{Identity: peer, memory: m.memory, largest: limits.Body}
		defer c.done()
		serve(h, w, limits.apply(w, r).WithContext(context.WithValue(r.Context(), callerKey{}, c)))
	}
}

func authorize(r *http.Request, admit AdmitFunc, roles []swarm.NodeRole) (ca.Identity, error) {
	peer, ok := ca.PeerOf(r.TLS)
	if !ok {
		return peer, api.Errorf(api.Forbidden, "%s requires a %s certificate", r.URL.Path, roleWords(roles))
	}
	if !slices.Contains(roles, peer.Role) {
		return peer, api.Errorf(api.Forbidden, "%s requires a %s, but node %s is a %s",
			r.URL.Path, roleWords(roles), peer.NodeID, peer.Role)
	}
	if admit == nil {
		return peer, nil
	}
	used := peer
	if slices.Contains(roles, swarm.NodeRoleWorker) {
		used.Role = swarm.NodeRoleWorker
	}
	return peer, admit(used, r.RemoteAddr)
}

func roleWords(roles []swarm.NodeRole) string {
	words := make([]string, len(roles))
	for i, role := range roles {
		words[i] = string(role)
	}
	return strings.Join(words, " or ")
}

type callerKey struct{}

// caller is the node whose request is served.
type caller struct {
	ca.Identity
	memory  *wait.Semaphores[string]
	largest int64  // maximum size of the route's body, in bytes
	release func() // gives the request's memory back; nil while it has none
}

// reserve waits until the node's requests leave memory for the decoded body of this one.
func (c *caller) reserve(r *http.Request) (err error) {
	size := c.largest
	if r.ContentLength >= 0 {
		size = min(r.ContentLength, size)
	}
	if size = min(size*bodyWeight, nodeMemory); size == 0 || c.release != nil {
		return nil
	}
	if c.release, err = c.memory.Acquire(r.Context(), c.NodeID, size); err != nil {
		return api.Errorf(api.Unavailable, "node %s has too many requests in progress: %w", c.NodeID, err)
	}
	return nil
}

func (c *caller) done() {
	if c.release != nil {
		c.release()
	}
}

// PeerFrom returns the node that called a route registered with Mux.Handle, false on a route registered with
// Mux.Open.
func PeerFrom(ctx context.Context) (ca.Identity, bool) {
	c, ok := ctx.Value(callerKey{}).(*caller)
	if !ok {
		return ca.Identity{}, false
	}
	return c.Identity, true
}

func serve(h Handler, w http.ResponseWriter, r *http.Request) {
	tracked := &startedWriter{ResponseWriter: w}
	if err := h(tracked, r); err != nil {
		if tracked.started {
			// The answer has begun and cannot become an error any more. The client notices the failure because the
			// stream ends without its last part.
			panic(http.ErrAbortHandler)
		}
		writeError(w, err)
	}
}

// startedWriter records whether the answer has begun.
type startedWriter struct {
	http.ResponseWriter
	started bool
}

func (w *startedWriter) WriteHeader(status int) {
	w.started = true
	w.ResponseWriter.WriteHeader(status)
}

func (w *startedWriter) Write(b []byte) (int, error) {
	w.started = true
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w *startedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func writeError(w http.ResponseWriter, err error) {
	status, body := encodeError(err)
	writeBody(w, status, body)
}

func writeBody(w http.ResponseWriter, status int, body any) error {
	raw, err := json.Marshal(body)
	if err != nil {
		return fmt.Errorf("encode %T: %w", body, err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, err = w.Write(raw)
	return err
}

// ReadJSON decodes the body of a request into in. If the body is too large or does not fit in, the error is
// api.Invalid.
func ReadJSON(r *http.Request, in any) error {
	c, known := r.Context().Value(callerKey{}).(*caller)
	if known {
		if err := c.reserve(r); err != nil {
			return err
		}
	}
	raw, err := io.ReadAll(r.Body)
	if err == nil && (!known || c.Role != swarm.NodeRoleManager) {
		err = checkValues(raw)
	}
	if err == nil {
		err = json.Unmarshal(raw, in)
	}
	if err != nil {
		return api.Errorf(api.Invalid, "invalid request body for %s: %w", r.URL.Path, err)
	}
	return nil
}

func checkValues(raw []byte) error {
	values := 0
	for _, mark := range []string{",", "[", "{"} {
		values += bytes.Count(raw, []byte(mark))
	}
	if values > maxValues {
		return fmt.Errorf("more than %d values", maxValues)
	}
	return nil
}

// WriteJSON sends out as JSON with status 200.
func WriteJSON(w http.ResponseWriter, out any) error { return writeBody(w, http.StatusOK, out) }
