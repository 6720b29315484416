package ui

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/coder/websocket"
)

// withShells gives the container box programs that print their name and then each key, and end with q or Ctrl-D. The
// channel has the sizes and the keys.
func (d *fakeDaemon) withShells(names ...string) chan string {
	got := make(chan string, 16)
	d.HandleFunc("POST /containers/{id}/exec", func(w http.ResponseWriter, r *http.Request) {
		var o struct{ Cmd []string }
		if json.NewDecoder(r.Body).Decode(&o) != nil || r.PathValue("id") != "box" {
			writeJSON(w, http.StatusNotFound, outcome{Message: "No such container"})
			return
		}
		writeJSON(w, http.StatusCreated, map[string]string{"Id": o.Cmd[0]})
	})
	d.HandleFunc("GET /exec/{id}/json", func(w http.ResponseWriter, r *http.Request) {
		code := 127
		if slices.Contains(names, r.PathValue("id")) {
			code = 0
		}
		writeJSON(w, http.StatusOK, map[string]int{"ExitCode": code})
	})
	d.HandleFunc("POST /exec/{id}/resize", func(_ http.ResponseWriter, r *http.Request) { got <- r.URL.RawQuery })
	d.HandleFunc("POST /exec/{id}/start", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		conn, in, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n", r.PathValue("id"))
		for tty := strings.Contains(string(body), "true"); tty; {
			key, err := in.ReadByte()
			if got <- string(key); err != nil || key == 'q' || key == 4 {
				return
			}
			fmt.Fprint(conn, string(key))
		}
	})
	return got
}

func TestShell(t *testing.T) {
	for _, names := range [][]string{{"bash", "sh"}, {"sh"}} {
		b, _ := signedIn(t, true)
		got, c := b.daemon.withShells(names...), b.socket("/ui/shell/box")
		if _, first, _ := c.Read(t.Context()); string(first) != names[0] {
			t.Errorf("of %s, %s runs", names, first)
		}
		_ = c.Write(t.Context(), websocket.MessageText, []byte(`{"Cols":-1}`))
		_ = c.Write(t.Context(), websocket.MessageText, []byte(`{"Cols":80,"Rows":24}`))
		_ = c.Write(t.Context(), websocket.MessageBinary, []byte("a"))
		b.receives(c, websocket.MessageBinary, "a")
		want := "h=24&w=80 a q"
		if len(names) == 1 {
			_ = c.Write(t.Context(), websocket.MessageBinary, []byte("q"))
			b.receives(c, websocket.MessageText, "exited with code 0")
			b.closes(c, websocket.StatusNormalClosure)
		} else {
			_ = c.Close(websocket.StatusGoingAway, "")
			want = "h=24&w=80 a \x03 \x04"
		}
		for word := range strings.FieldsSeq(want) {
			if next := <-got; next != word {
				t.Fatalf("the shell got %q, want %q", next, word)
			}
		}
	}
	b, _ := signedIn(t, true)
	b.daemon.withShells()
	b.receives(b.socket("/ui/shell/box"), websocket.MessageText, `{"message":"this container has no shell`)
	b.receives(b.socket("/ui/shell/other"), websocket.MessageText, `{"message":"No such container"}`)
	b.refused("GET /ui/shell/box", 400, "WebSocket")
	b.refused("GET /ui/shell/h1/box%2Fkill%3F", 404, "")
}
