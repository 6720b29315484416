package ui

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestListsOmitContent(t *testing.T) {
	const stored = `{"ID":"a","UpdatedAt":"2026-01-02T03:04:05Z","Spec":{"Name":"key","Labels":{"k":"v"},"Data":"%s"}}`
	want := strings.Replace(stored, `,"Data":"%s"`, "", 1)
	large := fmt.Sprintf(stored, strings.Repeat("A", bodyBytesMax))
	for _, c := range []struct {
		response string
		status   int
		want     string
	}{
		{"[]", 200, "[]"},
		{"[" + large + "," + large + "]", 200, "[" + want + "," + want + "]"},
		{"[" + large, 500, "read the response"},
		{"[" + large[:100], 500, "read the response"},
	} {
		b, _ := signedIn(t, false)
		for _, path := range []string{"/secrets", "/configs"} {
			b.daemon.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, c.response) })
			b.expect("GET /ui"+path, c.status, c.want)
		}
	}
}
