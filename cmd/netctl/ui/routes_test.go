package ui

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/node/apiauth"
	"shoal/node/remote"
)

var update = flag.Bool("update", false, "rewrite the generated files")

// checkGenerated compares a file with its generated content, or rewrites the file with -update.
func checkGenerated(t *testing.T, path, want string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(have) != want {
		t.Errorf("%s is out of date: run go test ./cmd/netctl/ui -run %s -update, and review the difference", path,
			t.Name())
	}
}

const permissionsHeader = `# The result of every route for every role. TestRoutePermissions generates this file.
#
# Roles:     "read" and "write" reach the handler, and a write is in the audit log. "own:KIND" requires an object of
#            the deployer's stacks. "unknown" is a role that this release does not define.
# FORWARDED: a node accepts the request from a manager, for a container or for the node as a whole. With
#            "unprivileged", the node denies the request for a privileged container.
# WEB UI:    netctl ui passes the request to the daemon always, or only with --write.

`

// undeclared is a route that has a handler but no declaration.
var undeclared = routes.Internal("GET", "/shoal/undeclared")

// TestRoutePermissions sends a request for every route through the three places that authorize requests: the API's
// authorization, a node's server for forwarded requests, and the web UI's server.
func TestRoutePermissions(t *testing.T) {
	all := routes.All()
	slices.SortFunc(all, func(a, b *routes.Route) int { return strings.Compare(a.String(), b.String()) })
	all = append(all, undeclared)
	router := wire.NewRouter(slog.New(slog.DiscardHandler))
	for _, route := range all {
		router.Handle(route, func(http.ResponseWriter, *http.Request, map[string]string) error { return nil })
	}
	roles := []api.Role{api.RoleAdmin, api.RoleReader, api.RoleDeployer, api.RoleProxy, "unknown"}
	users := storeWithUsers(t, roles)
	readOnlyUI, _ := signedIn(t, false)
	writableUI, _ := signedIn(t, true)

	out := bytes.NewBufferString(permissionsHeader)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "REQUEST\tADMIN\tREADER\tDEPLOYER\tPROXY\tUNKNOWN\tFORWARDED\tWEB UI")
	for _, route := range all {
		for _, request := range variants(route.String()) {
			sent := pathVariable.ReplaceAllString(request, "x")
			row := []string{request}
			for _, role := range roles {
				row = append(row, resultForRole(router, users, role, sent))
			}
			webUI := "-"
			if passes(readOnlyUI, sent) {
				webUI = "always"
			} else if passes(writableUI, sent) {
				webUI = "--write"
			}
			fmt.Fprintln(table, strings.Join(append(row, resultOfForwarding(router, sent), webUI), "\t"))
		}
	}
	if err := table.Flush(); err != nil {
		t.Fatal(err)
	}
	checkGenerated(t, "testdata/permissions.txt", out.String())
}

var pathVariable = regexp.MustCompile(`\{.*?\}`)

// variants returns the route, and the requests for it that may have another result.
func variants(route string) []string {
	switch {
	case route == "GET /shoal/trace", route == "GET /shoal/datapath":
		return []string{route, route + "?live", route + "?test"}
	case strings.Contains(route, "{name...}"):
		return []string{route, strings.Replace(route, "{name...}", "a/b", 1)}
	}
	return []string{route}
}

// storeWithUsers returns a store with one user for each role. A user's token is the name of the role.
func storeWithUsers(t *testing.T, roles []api.Role) *store.Store {
	var ops []api.Op
	for _, role := range roles {
		ops = append(ops, api.Create(&api.User{ID: api.NewID(), Spec: api.UserSpec{Name: string(role), Role: role,
			Expires: time.Now().Add(time.Hour), TokenDigest: api.TokenDigest(string(role))}}))
	}
	s := store.New()
	if err := s.Commit(1, time.Now(), ops); err != nil {
		t.Fatal(err)
	}
	return s
}

func newRequest(request string) *http.Request {
	method, target, _ := strings.Cut(request, " ")
	return httptest.NewRequest(method, target, nil)
}

var objectKind = regexp.MustCompile(`container|exec|service|task|network|secret|config`)

func resultForRole(router *wire.Router, users *store.Store, role api.Role, request string) string {
	var audit bytes.Buffer
	state := func() *store.Store { return users }
	auth := &apiauth.Handler{Next: router, Routes: router, Current: state, Known: state,
		Logger: slog.New(slog.NewTextHandler(&audit, nil))}
	w, r := httptest.NewRecorder(), newRequest(request)
	r.Header.Set(api.TokenHeader, string(role))
	auth.ServeHTTP(w, r)
	switch {
	case w.Code == http.StatusOK && audit.Len() == 0:
		return "read"
	case w.Code == http.StatusOK:
		return "write"
	case w.Code == http.StatusForbidden:
		return "-"
	case w.Code == http.StatusNotFound: // the store has no objects
		return "own:" + objectKind.FindString(w.Body.String())
	}
	return fmt.Sprint(w.Code)
}

// containersWith reports that every container was created with this flag.
type containersWith string

func (c containersWith) Privilege(context.Context, string, bool) (string, error) {
	return string(c), nil
}

func resultOfForwarding(router *wire.Router, request string) string {
	send := func(privilege containersWith) int {
		accepted := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusAccepted)
		})
		node := &remote.Server{API: remote.Guard(accepted, privilege), Node: router,
			Listed: func(string) bool { return true }, Logger: slog.New(slog.DiscardHandler)}
		w, r := httptest.NewRecorder(), newRequest(strings.Replace(request, " ", " /shoal/remote", 1))
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{
			CommonName: "node", Organization: []string{"cluster"}, OrganizationalUnit: []string{"swarm-manager"}}}}}}
		node.Handler(http.NotFoundHandler()).ServeHTTP(w, r)
		return w.Code
	}
	switch code := send(""); {
	case code == http.StatusOK:
		return "node"
	case code == http.StatusAccepted && send("--privileged") == http.StatusAccepted:
		return "container"
	case code == http.StatusAccepted:
		return "unprivileged"
	case code == http.StatusForbidden:
		return "-"
	default:
		return fmt.Sprint(code)
	}
}

// passes reports whether the web UI's server passes a request to the daemon.
func passes(b tab, request string) bool {
	b.send(strings.Replace(request, " ", " /api", 1), "")
	return len(b.daemon.taken()) > 0
}
