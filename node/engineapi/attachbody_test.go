package engineapi

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

// dockerode repeats the options of attach in a JSON body, which is not input for the container.
func TestAttachDiscardsJSONBody(t *testing.T) {
	h := withContainers(t)
	id := h.made("box", func(r *container.CreateRequest) { r.OpenStdin = true })
	h.posted("/containers/box/start", nil)
	conn, err := net.Dial("tcp", strings.TrimPrefix(h.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	const body = `{"stream":true,"stdin":true,"stdout":true,"hijack":true}`
	_, err = fmt.Fprintf(conn, "POST /containers/box/attach?stream=true&stdin=true&stdout=true HTTP/1.1\r\nHost: x\r\n"+
		"Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%sinput",
		len(body), body)
	if err != nil {
		t.Fatal(err)
	}
	s := &stream{conn, bufio.NewReader(conn)}
	if res, err := http.ReadResponse(s.in, nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("attach: %+v %v", res, err)
	}
	if _, text, err := s.frame(); err != nil || text != "input" {
		t.Errorf("the container echoes %q: %v", text, err)
	}
	if err := h.runtime.Exit(id, 0); err != nil {
		t.Fatal(err)
	}
}
