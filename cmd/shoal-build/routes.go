package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/buildkit/util/resolver"

	"shoal/node/builder/protocol"
)

func (e *engine) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /session", upgrading(e.serveSession))
	mux.HandleFunc("POST /grpc", withPresentSettings(upgrading(e.serveGRPC)))
	mux.HandleFunc("POST /build", withPresentSettings(e.serveBuild))
	mux.HandleFunc("POST /build/cancel", e.serveCancel)
	mux.HandleFunc("POST /build/prune", e.servePrune)
	mux.HandleFunc("GET "+protocol.UsagePath, e.serveUsage)
	return mux
}

// withPresentSettings lets BuildKit forget how it reaches registries, and their tokens. So the next build follows the
// node's settings and certificates as they are now.
func withPresentSettings(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		resolver.DefaultPool.Clear()
		next(w, r)
	}
}

func upgrading(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "h2c" {
			fail(w, http.StatusBadRequest, errors.New(r.URL.Path+" requires an upgrade to h2c"))
			return
		}
		next(w, r)
	}
}

// serveSession takes over the connection on which BuildKit asks the client for files, secrets and logins.
func (e *engine) serveSession(w http.ResponseWriter, r *http.Request) {
	if err := e.sessions.HandleHTTPRequest(r.Context(), w, r); err != nil {
		fail(w, http.StatusBadRequest, err)
	}
}

// serveGRPC takes over a connection for BuildKit's own API.
func (e *engine) serveGRPC(w http.ResponseWriter, _ *http.Request) {
	conn, buf, err := http.NewResponseController(w).Hijack()
	if err != nil {
		fail(w, http.StatusInternalServerError, err)
		return
	}
	_, err = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n")
	if err != nil || e.conns.hand(&readConn{conn, buf.Reader}) != nil {
		conn.Close()
	}
}

// readConn is a connection of which a part has been read ahead.
type readConn struct {
	net.Conn
	read *bufio.Reader
}

func (c *readConn) Read(p []byte) (int, error) { return c.read.Read(p) }

// apiError is the body of an error in Docker's API.
type apiError struct {
	Message string `json:"message"`
}

func fail(w http.ResponseWriter, status int, err error) { answer(w, status, apiError{err.Error()}) }

func answer(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // fails if the client has gone
}

// truth reads a query parameter as Docker does.
func truth(s string) bool {
	return !slices.Contains([]string{"", "0", "no", "false", "none"}, strings.ToLower(strings.TrimSpace(s)))
}
