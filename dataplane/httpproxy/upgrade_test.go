package httpproxy

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// strictUpgrader accepts an upgrade only in the spelling of RFC 6455. It sends a greeting together with its response,
// and returns everything that it receives after the client has closed its side.
func strictUpgrader(t *testing.T) Upstream {
	return scripted(t, func(c net.Conn, reader *bufio.Reader) {
		var head string
		for !strings.HasSuffix(head, "\r\n\r\n") {
			line, err := reader.ReadString('\n')
			if head += line; err != nil {
				return
			}
		}
		for _, want := range []string{"Connection: Upgrade", "Sec-WebSocket-Key: a", "X-Forwarded-Proto: https"} {
			if !strings.Contains(head, "\r\n"+want+"\r\n") {
				_, _ = io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n"+head)
				return
			}
		}
		_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"+
			"Sec-WebSocket-Accept: b\r\n\r\ngreeting ")
		received, _ := io.ReadAll(reader)
		_, _ = c.Write(received)
	})
}

func TestUpgrades(t *testing.T) {
	const plain = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	for name, test := range map[string]struct {
		rest string
		h2c  bool
	}{
		"plain":                   {rest: plain},
		"h2c service":             {rest: plain, h2c: true},
		"Firefox":                 {rest: "Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n"},
		"letter case":             {rest: "connection: upgrade\r\nupgrade: WebSocket\r\n\r\n"},
		"several protocols":       {rest: "Connection: Upgrade\r\nUpgrade: other/1, websocket\r\n\r\n"},
		"data with the handshake": {rest: plain + "early "},
		"request body":            {rest: "Content-Length: 5\r\n" + plain + "body "},
		"wss from Traefik":        {rest: "X-Forwarded-Proto: wss\r\n" + plain},
		"chain of proxies":        {rest: "X-Forwarded-Proto: HTTPS, http\r\n" + plain},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.configure(func(s *Settings) { s.TrustedProxies = prefixes("127.0.0.1/32") })
			r.setPool("web", Pool{H2C: test.h2c, Upstreams: []Upstream{strictUpgrader(t)}})
			c, reader := r.raw("GET / HTTP/1.1\r\nHost: shop.test\r\nSec-WebSocket-Key: a\r\n" + test.rest)
			status, err := reader.ReadString('\n')
			must(t, err)
			expect(t, status, "HTTP/1.1 101")
			_, err = io.WriteString(c, "last")
			must(t, err, c.(*tls.Conn).CloseWrite())
			rest, err := io.ReadAll(reader)
			must(t, err)
			_, sent, _ := strings.Cut(test.rest, "\r\n\r\n")
			expect(t, string(rest),
				"Connection: upgrade\r\nSec-WebSocket-Accept: b\r\nUpgrade: websocket\r\n\r\ngreeting "+sent+"last")
		})
	}
}

func TestRejectedUpgradeIsAnOrdinaryResponse(t *testing.T) {
	r := newRig(t, application(t, http.NotFound))
	expect(t, r.rawOutcome("GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"),
		"404 404 page not found")
}
