package builder

import (
	"cmp"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"slices"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
)

// Mount lets shoal-build answer the routes for building while it is installed. Otherwise the router answers them as
// before, so it must have its other routes already.
func (b *Builder) Mount(rt *wire.Router) {
	rt.Wrap(routes.BuildGRPC, refuseInGRPC)
	for _, route := range []*routes.Route{routes.Build, routes.BuildCancel, routes.BuildSession, routes.BuildGRPC} {
		rt.Wrap(route, b.passIf(b.installed, route.Path(), true))
	}
	rt.Wrap(routes.BuildPrune, b.passIf(b.hasCache, routes.BuildPrune.Path(), false))
	rt.Wrap(routes.Build, checked)
	rt.Wrap(routes.BuildSession, withoutBody)
	rt.Wrap(routes.BuildGRPC, withoutBody)
	rt.Wrap(routes.Ping, b.announce)
	rt.Wrap(routes.PingHead, b.announce)
}

// announce tells clients that they may build with BuildKit.
func (b *Builder) announce(ping wire.Handler) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		if b.installed() {
			w.Header().Set(wire.BuilderVersion, "2")
		}
		return ping(w, r, vars)
	}
}

// maxUpgradeBody bounds the body of a request for an upgrade, in bytes. The body has no meaning.
const maxUpgradeBody = 4 << 10

// withoutBody removes the body of a request for an upgrade. dockerode sends an empty chunked body. BuildKit hijacks the
// connection without reading the body, and would take a last chunk that arrives late for the start of HTTP/2.
func withoutBody(next wire.Handler) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		if _, err := io.Copy(io.Discard, http.MaxBytesReader(w, r.Body, maxUpgradeBody)); err != nil {
			return api.Errorf(api.Invalid, "read the body of POST %s, which should be empty: %w", r.URL.Path, err)
		}
		r.Body, r.ContentLength, r.TransferEncoding = http.NoBody, 0, nil
		return next(w, r, vars)
	}
}

// checked refuses the options of POST /build that BuildKit does not have.
func checked(next wire.Handler) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		if err := checkOptions(r); err != nil {
			_, _ = io.Copy(io.Discard, r.Body) // docker-py reads no answer before it has sent the whole context
			return err
		}
		return next(w, r, vars)
	}
}

func checkOptions(r *http.Request) error {
	q := r.URL.Query()
	refuse := func(what, instead string) error {
		return api.Errorf(api.Invalid, "docker build %s is not supported: %s", what, instead)
	}
	switch network := q.Get("networkmode"); {
	case wire.Bool(r, "squash"):
		return refuse("--squash", "end the Dockerfile with FROM scratch and COPY --from=STAGE / /")
	case q.Get("securityopt") != "":
		return refuse("--security-opt", "remove the option, because RUN steps always use the default container "+
			"confinement")
	case cmp.Or(q.Get("isolation"), "default") != "default":
		return refuse("--isolation", "remove the option, because Linux supports only the default isolation")
	case !slices.Contains([]string{"", "default", "bridge", "host", "none"}, network):
		return refuse("--network "+network, "choose default, host or none")
	case q.Get("remote") == "upload-request":
		return refuse("with an archive from stdin and DOCKER_BUILDKIT=1",
			"install buildx, or set DOCKER_BUILDKIT=0")
	}
	return nil
}

// passIf returns a wrapper that passes requests to a path of the program while the condition holds.
func (b *Builder) passIf(condition func() bool, path string, builds bool) func(wire.Handler) wire.Handler {
	return func(otherwise wire.Handler) wire.Handler {
		return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
			if !condition() {
				return otherwise(w, r, vars)
			}
			release, err := b.acquire(r.Context(), builds)
			if err != nil {
				return err
			}
			defer release()
			return b.pass(w, r, path)
		}
	}
}

// pass returns when the answer has ended, or for /session and /grpc the upgraded connection. No error has the query or
// the headers, in which clients send build arguments and logins.
func (b *Builder) pass(w http.ResponseWriter, r *http.Request, path string) (failed error) {
	proxy := httputil.ReverseProxy{
		Transport: b.transport, FlushInterval: -1,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.URL.Path, p.Out.URL.RawPath = "http", ProgramName, path, ""
		},
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) {
			failed = api.Errorf(api.Unavailable, "%s is not responding (see the shoald log): %w", ProgramName, err)
		},
		ErrorLog: slog.NewLogLogger(b.cfg.Logger.Handler(), slog.LevelDebug),
	}
	proxy.ServeHTTP(w, r)
	return failed
}
