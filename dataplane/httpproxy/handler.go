package httpproxy

import (
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ServeHTTP implements http.Handler for the connections of Serve.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	current := s.state.Load()
	x := &exchange{ResponseWriter: w, server: s, request: r, began: time.Now(), secure: r.TLS != nil}
	x.conn, _ = r.Context().Value(connKey{}).(*conn)
	if r.ProtoMajor == 2 {
		x.conn.startBatching()
	}
	x.identifyClient(current.Settings.TrustedProxies)
	if !x.conn.begin(x) {
		s.rejected.requests.Add(1)
		if x.conn.congested() {
			panic(http.ErrAbortHandler)
		}
		// The request is not counted, so it must not wait for the client. A body would need a flow control window.
		x.respond(http.StatusTooManyRequests, "")
		x.limitRest()
		return
	}
	defer x.finish(current.Settings.AccessLog)
	name, port := splitHost(r.Host)
	site := current.Sites[name]
	if x.path = r.URL.EscapedPath(); x.path == "" {
		x.path = "/"
	}
	switch {
	case r.Method == http.MethodConnect || x.path[0] != '/':
		x.reject(http.StatusBadRequest, "the request target must be a path")
		return
	case r.TLS != nil && !sameName(r.TLS.ServerName, name):
		x.reject(http.StatusMisdirectedRequest, "the Host header differs from the TLS server name")
		return
	case site == nil:
		s.rejected.unknownName.Add(1)
		x.reject(http.StatusNotFound, "no service has this host name")
		return
	}
	x.path = NormalizePath(x.path)
	token, isChallenge := strings.CutPrefix(x.path, challengePrefix)
	switch {
	case isChallenge && site.ACME:
		x.answerChallenge(token, current.Settings.Thumbprint)
	case site.RedirectTo != "":
		target := current.Sites[site.RedirectTo]
		x.redirect(target != nil && target.TLS, site.RedirectTo, port, &current.Settings)
	case site.TLS && !x.secure:
		x.redirect(true, name, port, &current.Settings)
	default:
		x.route(current, site)
	}
}

func sameName(serverName, name string) bool {
	normalized, _ := splitHost(serverName)
	return normalized == name
}

// identifyClient sets the client's address and scheme. It believes the forwarded headers only of a trusted proxy, and
// only up to the last address that is not a trusted proxy itself.
func (x *exchange) identifyClient(trusted []netip.Prefix) {
	x.client = x.conn.addr
	if x.trusted = contains(trusted, x.client); !x.trusted {
		return
	}
	header := x.request.Header
	if proto := header.Get("X-Forwarded-Proto"); proto != "" {
		x.secure = strings.EqualFold(proto, "https")
	}
	for _, entry := range slices.Backward(strings.Split(strings.Join(header["X-Forwarded-For"], ","), ",")) {
		entry = strings.TrimSpace(entry)
		addr, err := netip.ParseAddr(entry)
		if withPort, portErr := netip.ParseAddrPort(entry); portErr == nil { // as Azure's gateways write it
			addr, err = withPort.Addr(), nil
		}
		if err != nil {
			return
		}
		if x.client = addr.Unmap().WithZone(""); !contains(trusted, x.client) {
			return
		}
	}
}

// answerChallenge responds to an ACME HTTP-01 challenge without knowing the order. That is safe, because the response
// validates only orders that the cluster's account key has signed.
func (x *exchange) answerChallenge(token, thumbprint string) {
	if !validToken(token) || thumbprint == "" {
		x.reject(http.StatusNotFound, "not a valid ACME token")
		return
	}
	x.respond(http.StatusOK, token+"."+thumbprint)
}

// redirect sends the client to a host name. The URL has a port only if the client used the proxy's own port. Without
// one, a router forwards the standard ports to the proxy.
func (x *exchange) redirect(secure bool, name, usedPort string, s *Settings) {
	scheme, port, standard := "http://", s.HTTPPort, uint16(80)
	if secure {
		scheme, port, standard = "https://", s.HTTPSPort, 443
	}
	direct := usedPort == strconv.Itoa(int(s.HTTPPort)) || usedPort == strconv.Itoa(int(s.HTTPSPort))
	if direct && port != standard {
		name += ":" + strconv.Itoa(int(port))
	}
	location := scheme + name + x.path
	if query := x.request.URL.RawQuery; query != "" {
		location += "?" + query
	}
	x.Header().Set("Location", location)
	x.respond(http.StatusPermanentRedirect, "")
}

func (x *exchange) route(current *state, site *Site) {
	route, err := site.Match(x.path)
	if err != nil {
		status := http.StatusNotFound
		if errors.Is(err, ErrAmbiguous) {
			status = http.StatusBadRequest
		}
		x.reject(status, err.Error())
		return
	}
	key := current.selectPool(route.Targets, x.client)
	if key == "" {
		x.reject(http.StatusServiceUnavailable, "every service of this route has the weight 0")
		return
	}
	x.prefix, x.spec, x.pool = route.Path, current.Pools[key], current.pools[key]
	x.counters = current.counters[x.spec.ServiceID]
	for _, t := range route.Targets { // a canary without the restriction must not open the route
		if allowed := current.Pools[t.Pool].Clients; len(allowed) > 0 && !contains(allowed, x.client) {
			x.reject(http.StatusForbidden, "the client address is not allowed")
			return
		}
	}
	x.forward()
}

// selectPool chooses among a route's targets by their shares. It skips the pools without a usable upstream, unless
// no pool has one. It returns "" if all shares are 0.
func (s *state) selectPool(targets []Target, client netip.Addr) string {
	if len(targets) == 1 && targets[0].Share > 0 {
		return targets[0].Pool
	}
	usable := slices.DeleteFunc(slices.Clone(targets),
		func(t Target) bool { return t.Share == 0 || !s.pools[t.Pool].usable.Load() })
	if len(usable) > 0 {
		targets = usable
	}
	var total uint64
	draw := rand.Uint64()
	for _, t := range targets {
		total += uint64(t.Share)
		if spec := s.Pools[t.Pool]; spec.Sticky > 0 || spec.Algorithm.Hashes() {
			draw = hashAddrs(client, netip.Addr{}) // the client also keeps its service
		}
	}
	draw %= max(total, 1)
	for _, t := range targets {
		if draw < uint64(t.Share) {
			return t.Pool
		}
		draw -= uint64(t.Share)
	}
	return ""
}

func (x *exchange) reject(status int, reason string) {
	x.respond(status, strconv.Itoa(status)+" "+http.StatusText(status)+": "+reason+"\n")
}

// respond sends a response of the proxy itself.
func (x *exchange) respond(status int, text string) {
	x.Header().Set("Content-Type", "text/plain; charset=utf-8")
	x.Header().Set("X-Content-Type-Options", "nosniff")
	x.WriteHeader(status)
	_, _ = io.WriteString(x, text) // the client has disconnected
}
