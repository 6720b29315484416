package ui

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestContainerRows(t *testing.T) {
	b, _ := signedIn(t, false)
	respond := func(route, body string) {
		b.daemon.HandleFunc(route, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
	}
	respond("/info", `{"Name":"h1"}`)
	respond("/shoal/nodes/local/containers/c1/json",
		`{"Id":"c1","State":{},"HostConfig":{"AutoRemove":true},"Config":{"Env":["KEY=hunter2"]}}`)
	respond("/shoal/nodes/local/containers/json", `[{"Id":"c1","Names":["/db"],"Command":"db -p hunter2",
		"State":"running","Status":"Up 2 hours (unhealthy)","Health":{"Status":"unhealthy"},
		"Labels":{"com.docker.compose.project":"shop","password":"hunter2"},
		"Ports":[{"PrivatePort":9,"Type":"tcp"},{"IP":"0.0.0.0","PublicPort":8080,"PrivatePort":80,"Type":"tcp"},
			{"IP":"::","PublicPort":8080,"PrivatePort":80,"Type":"tcp"},
			{"IP":"::1","PublicPort":53,"PrivatePort":53,"Type":"udp"}]}]`)
	const want = `"Project":"shop","State":"running","Status":"Up 2 hours","Health":"unhealthy",` +
		`"Ports":["[::1]:53→53/udp","8080→80"]`
	for _, route := range []string{"GET /ui/containers", "GET /ui/containers/local/c1"} {
		if _, text := b.send(route, ""); !strings.Contains(text, want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: got %s", route, text)
		}
	}
	for _, route := range []string{"POST /api/shoal/nodes/local/containers/c1/stop", "GET /ui/shell/local/c1",
		"DELETE /api/shoal/nodes/local/containers/c1"} {
		b.refused(route, http.StatusForbidden, "read-only")
	}
}
