package ui

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/coder/websocket"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
	"shoal/control/api/routes"
)

// responseBytesMax bounds a response that the server decodes. Lists grow with the cluster.
const responseBytesMax = 32 << 20

// daemon sends requests with the rights of one person.
type daemon struct {
	transport http.RoundTripper
	token     string // empty for netctl's own rights
}

// RoundTrip implements http.RoundTripper.
func (d daemon) RoundTrip(r *http.Request) (*http.Response, error) {
	if d.token != "" {
		r = r.Clone(r.Context())
		r.Header.Set(api.TokenHeader, d.token)
	}
	resp, err := d.transport.RoundTrip(r)
	if err != nil {
		return nil, outcome{http.StatusBadGateway, err.Error()}
	}
	return resp, nil
}

// client sends no header of the browser's request: no cookie, no token and no registry credentials.
func (d daemon) client() client.Client {
	return client.Client{Transport: d, ResponseMax: responseBytesMax}
}

// get decodes the response to a request without a body. vars are the values of the route's variables.
func (d daemon) get(ctx context.Context, route *routes.Route, query url.Values, out any, vars ...string) error {
	return d.client().Call(ctx, client.NewRequest(route, query, vars...), out)
}

// Ping returns an error unless the daemon behind a transport accepts netctl's own user.
func Ping(ctx context.Context, transport http.RoundTripper) error {
	ctx, cancel := context.WithCancel(ctx) // no timeout, because ssh may be asking for a passphrase
	defer cancel()
	return daemon{transport: transport}.get(ctx, routes.Ping, nil, nil)
}

func (d daemon) whoami(ctx context.Context) (api.UserSpec, error) {
	return client.WhoAmI.Call(ctx, d.client(), nil)
}

// forward passes a request below /api to the daemon if its route has the flag routes.WebUI.
func (s *Server) forward(w http.ResponseWriter, r *http.Request, d daemon) error {
	route, vars := routes.Find(routes.WebUI, r.Method, strings.TrimPrefix(r.URL.Path, "/api"))
	switch {
	case route == nil, r.Method == http.MethodDelete && strings.Contains(vars["name"], "/"): // images are removed by ID
		return noRoute(r)
	case route.WithQuery(r.URL.Query()) != route:
		return refusef(http.StatusForbidden, "the web UI cannot send packets: use netctl trace --live")
	case !route.ReadOnly():
		return s.writing(pass)(w, r, d)
	}
	return pass(w, r, d)
}

// pass sends a request to the daemon, and streams the response to the browser.
func pass(w http.ResponseWriter, r *http.Request, d daemon) error {
	request := client.Request{Method: r.Method, Path: strings.TrimPrefix(r.URL.Path, "/api"), Query: r.URL.Query()}
	body, err := readBody(r)
	if err != nil {
		return err
	}
	if isSocket(r) {
		withSocket(w, r, func(ctx context.Context, s socket) {
			ctx = s.CloseRead(ctx)
			stream(ctx, s, d, request)
		})
		return nil
	}
	resp, err := d.client().Open(r.Context(), request.WithBody(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	w.Header().Set("Content-Type", inertType(resp.Header.Get("Content-Type")))
	w.WriteHeader(resp.StatusCode)
	out := flushing{w}
	_, _ = out.Write(nil) // a stream may begin with silence
	if _, err := io.Copy(out, resp.Body); err != nil {
		panic(http.ErrAbortHandler) // or the browser would take a part for the whole
	}
	return nil
}

// inertType returns a media type that no browser shows as a page.
func inertType(daemons string) string {
	switch kind, _, _ := strings.Cut(daemons, ";"); kind {
	case "application/json", "application/x-ndjson", "application/vnd.docker.raw-stream",
		"application/vnd.docker.multiplexed-stream":
		return kind
	}
	return "application/octet-stream"
}

type flushing struct{ http.ResponseWriter }

// Write implements io.Writer.
func (f flushing) Write(p []byte) (int, error) {
	n, err := f.ResponseWriter.Write(p)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(f.ResponseWriter).Flush()
}

// stream sends an answer through a WebSocket, which does not count against a browser's six connections to a host.
func stream(ctx context.Context, s socket, d daemon, r client.Request) {
	resp, err := d.client().Open(ctx, r)
	if err != nil {
		_ = s.say(ctx, outcomeOf(err))
		return
	}
	defer resp.Body.Close()
	if s.say(ctx, outcome{Status: resp.StatusCode}) == nil && s.copyFrom(ctx, resp.Body) != nil {
		_ = s.Close(websocket.StatusBadGateway, "the response from shoald was interrupted")
	}
}
