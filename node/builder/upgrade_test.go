package builder

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// dockerode opens its session with an empty chunked body. BuildKit must not read that body as HTTP/2.
func TestUpgradedStreamStartsAfterTheBody(t *testing.T) {
	n := installedNode(t, time.Hour)
	for _, path := range []string{"/session", "/grpc"} {
		for _, body := range []string{"Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "Content-Length: 2\r\n\r\n{}"} {
			conn, err := net.Dial("tcp", strings.TrimPrefix(n.url, "http://"))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			head := "POST " + path + " HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n"
			if _, err := io.WriteString(conn, head+body); err != nil {
				t.Fatal(err)
			}
			in := bufio.NewReader(conn)
			if res, err := http.ReadResponse(in, nil); err != nil || res.StatusCode != http.StatusSwitchingProtocols {
				t.Fatalf("%s %q: %+v %v", path, body, res, err)
			}
			if _, err := io.WriteString(conn, "first\n"); err != nil {
				t.Fatal(err)
			}
			if line, err := in.ReadString('\n'); err != nil || line != "first\n" {
				t.Errorf("%s %q: the stream starts with %q: %v", path, body, line, err)
			}
		}
	}
}
