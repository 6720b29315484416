package transfer

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/client"
)

func TestReadUsesTheVersionOfTheDaemon(t *testing.T) {
	t.Chdir(t.TempDir()) // keeps the socket's path short
	for _, version := range []string{"1.24", "1.39", "1.40", "1.51"} {
		listener, err := net.Listen("unix", version)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Api-Version", version)
			switch path, ok := strings.CutPrefix(r.URL.Path, "/v"+version); {
			case !ok && path != "/_ping":
				http.Error(w, "wrong version in "+path, http.StatusBadRequest)
			case path == "/networks" || strings.HasSuffix(path, "/json"):
				fmt.Fprint(w, "[]")
			default:
				fmt.Fprint(w, "{}")
			}
		})}
		go func() { _ = server.Serve(listener) }() // ends with Close
		c, err := Connect(t.Context(), client.WithHost("unix://"+version))
		if err == nil {
			_, err = Read(t.Context(), c)
		}
		if err != nil {
			t.Errorf("API %s: %v", version, err)
		}
		server.Close()
	}
}
