package httpproxytest

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"reflect"
	"strings"
	"time"
)

// timeout limits each connection.
const timeout = time.Minute

// Dial opens a connection to the server. The connection must have a CloseWrite method.
type Dial func() (net.Conn, error)

// The headers that the guide allows the proxy to change.
var (
	hopHeaders      = []string{"Connection", "Keep-Alive", "Te"}
	requestChanges  = []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"}
	responseChanges = []string{"Date", "Content-Length"}
)

// The parts of the generated messages. They follow what browsers, WebDAV, OData, S3 and registry clients send.
var (
	methods  = strings.Fields("GET GET HEAD POST POST PUT PATCH DELETE OPTIONS PROPFIND MKCOL QUERY get")
	segments = strings.Split(`a|Books(7)|Books('x')|a%2Fb|a%2fb|%7Euser|~user|%41|a%20b|a+b|a,b;c=d|@scope|`+
		`sha256:ab|é|caf%C3%A9|%FF|%25|%00|[1]|{id}|a^b|"q"|<b>|a\b|*|!$&|.|..|%2e%2E|...|.git||`+"`", "|")
	queries = []string{"", "", "?", "??", "?a=1&a=2", "?b=2&a=1", "?a=%zz;b", "?$filter=a%20eq%20'b'", "?a[]=é|{}"}
	headers = []string{
		"Accept: */*", "Accept-Encoding: br;q=1.0,gzip", "User-Agent: git/2.39.5", "User-Agent: ", "Cookie: a=1; b=2",
		"Cookie: c=3", "Authorization: Basic YTpi", "Proxy-Authorization: Basic YTpi", "Range: bytes=0-1,5-",
		`If-None-Match: W/"1"`, "X-Empty: ", "X_Under_Score: 1", "x-amz-meta-name: caf\xe9", "X-Twice: 1", "X-Twice: 2",
		"Depth: infinity", "Content-Type: text/plain;charset=x", "Content-Encoding: gzip", "Via: 1.1 cache",
		"Te: trailers", "Connection: keep-alive", "X-Forwarded-For: 192.0.2.1", "X-Long: " + strings.Repeat("a", 5000),
	}
	responseHeaders = []string{
		"Content-Type: application/json", "Content-Type: text/event-stream", "Content-Encoding: gzip",
		"Set-Cookie: a=1; Path=/", "Set-Cookie: b=2", `ETag: "1"`, "Location: ../a(1)%2f", "X-Empty: ", "Server: app",
		`WWW-Authenticate: Basic realm="a"`, "Proxy-Authenticate: Basic", "Keep-Alive: timeout=5", "Vary: *",
		"Content-Disposition: attachment; filename=caf\xe9",
	}
	sizes    = []int{0, 1, 100, 100, 4096, 70_000, 1 << 20}
	statuses = []int{200, 200, 200, 201, 204, 206, 299, 302, 304, 401, 404, 418, 500, 502}
)

// request is a generated request.
type request struct {
	Method, Target string
	Headers        []string
	// Size is -1 without a body.
	Size             int
	Chunked, Trailer bool
	// The client closes its sending side within the body if Aborted is set, and after the request if HalfCloses is.
	Aborted, HalfCloses bool
	Reply               reply
}

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

func pickSome(random *rand.Rand, from []string) (some []string) {
	for range random.IntN(5) {
		some = append(some, pick(random, from))
	}
	return some
}

func generate(random *rand.Rand) request {
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	r := request{
		Method: pick(random, methods), Headers: pickSome(random, headers), Size: -1, HalfCloses: oneIn(4),
		Target: "/" + strings.Join(pickSome(random, segments), "/") + pick(random, queries),
		Reply: reply{
			Status: pick(random, statuses), Size: pick(random, sizes), Headers: pickSome(random, responseHeaders),
			Framing: pick(random, []string{"length", "chunked", "close"}), Hints: oneIn(8), Trailer: oneIn(3),
			Truncated: oneIn(8),
		},
	}
	if oneIn(3) {
		return r
	}
	r.Size, r.Chunked, r.Trailer = pick(random, sizes), oneIn(2), oneIn(3)
	switch {
	case r.Size > 1 && oneIn(8):
		r.Aborted = true
	case r.Size > 0 && oneIn(8):
		r.Headers = append(r.Headers, "Expect: 100-continue")
	case oneIn(2):
		// The response is short, because a reset discards what the server's kernel has not sent yet.
		r.Reply = reply{Timing: pick(random, []timing{earlyThenClose, earlyThenDiscard, earlyThenRead}), Size: 20,
			Status: pick(random, []int{401, 413}), Framing: "length"}
		if r.Reply.Timing == earlyThenRead {
			r.Reply.Status = http.StatusAccepted
		}
	}
	return r
}

// Compare sends count requests for a host name over both paths, and returns the first difference in what the server
// or the client receives.
func Compare(seed uint64, count int, host string, direct, proxied Dial) error {
	random := rand.New(rand.NewPCG(seed, 0))
	for i := range count {
		r := generate(random)
		var seen [2][2]message
		for side, dial := range []Dial{direct, proxied} {
			var err error
			id := fmt.Sprint(seed, "-", i, "-", side)
			if seen[side][1], err = r.send(dial, host, id); err == nil {
				seen[side][0], err = fetch(direct, id)
			}
			if err != nil {
				return fmt.Errorf("seed %d, request %d: %+v\n%w\nthe responses were %.200q and %.200q",
					seed, i, r, err, seen[0][1], seen[1][1])
			}
		}
		for receiver, name := range []string{"server", "client"} {
			if a, b := seen[0][receiver], seen[1][receiver]; !reflect.DeepEqual(a, b) {
				return fmt.Errorf("seed %d, request %d: %+v\nthe %s received\n%.200q\nand through the proxy\n%.200q",
					seed, i, r, name, a, b)
			}
		}
	}
	return nil
}

func connect(dial Dial) (net.Conn, error) {
	c, err := dial()
	if err != nil {
		return nil, err
	}
	return c, c.SetDeadline(time.Now().Add(timeout))
}

func without(header http.Header, lists ...[]string) {
	for _, list := range lists {
		for _, name := range list {
			delete(header, name)
		}
	}
}

func fetch(dial Dial, id string) (seen message, err error) {
	c, err := connect(dial)
	if err != nil {
		return seen, err
	}
	defer c.Close()
	if _, err = fmt.Fprintf(c, "GET / HTTP/1.1\r\n%s: %s\r\n\r\n", fetchHeader, id); err == nil {
		err = json.NewDecoder(c).Decode(&seen)
	}
	without(seen.Header, hopHeaders, requestChanges, []string{idHeader})
	return seen, err
}

func (r request) text(host, id string) string {
	instructions, _ := json.Marshal(r.Reply) // it has only strings and numbers
	lines := append([]string{r.Method + " " + r.Target + " HTTP/1.1", "Host: " + host, idHeader + ": " + id,
		replyHeader + ": " + string(instructions)}, r.Headers...)
	body := content(max(r.Size, 0))
	switch {
	case r.Chunked && r.Trailer:
		lines = append(lines, "Trailer: Checksum")
		fallthrough
	case r.Chunked:
		lines, body = append(lines, "Transfer-Encoding: chunked"), chunked(body, r.Trailer)
	case r.Size >= 0:
		lines = append(lines, fmt.Sprint("Content-Length: ", r.Size))
	}
	if r.Aborted {
		body = body[:len(body)/2]
	}
	return strings.Join(lines, "\r\n") + "\r\n\r\n" + body
}

// send returns the response. It reads while it writes, and closes the connection only after both have ended.
func (r request) send(dial Dial, host, id string) (message, error) {
	c, err := connect(dial)
	if err != nil {
		return message{}, err
	}
	defer c.Close()
	written := make(chan error, 1)
	go func() {
		_, err := io.WriteString(c, r.text(host, id))
		if err == nil && (r.Aborted || r.HalfCloses) {
			err = c.(interface{ CloseWrite() error }).CloseWrite()
		}
		written <- err
	}()
	if r.Aborted {
		_, _ = io.Copy(io.Discard, c) // a reset also ends the request
		return message{}, <-written
	}
	seen, err := r.receive(bufio.NewReader(c))
	if writeErr := <-written; r.Reply.Timing != earlyThenClose {
		err = errors.Join(err, writeErr)
	}
	if r.Reply.Timing == earlyThenRead {
		// Closing a socket with unread data, such as a TLS alert, would discard the rest of the upload.
		_ = c.(interface{ CloseWrite() error }).CloseWrite() // it may have been called before
		_, _ = io.Copy(io.Discard, c)
	}
	return seen, err
}

func (r request) receive(reader *bufio.Reader) (seen message, err error) {
	for {
		response, err := http.ReadResponse(reader, &http.Request{Method: r.Method})
		if err != nil {
			return seen, err
		}
		body, _, err := digest(response.Body)
		_ = response.Body.Close() // it has been read
		if response.StatusCode == http.StatusEarlyHints {
			seen.Interim = append(seen.Interim, response.Header.Get("Link"))
		}
		if response.StatusCode < http.StatusOK {
			continue
		}
		if err != nil {
			body = incomplete
		}
		without(response.Header, hopHeaders, responseChanges)
		if response.StatusCode == http.StatusNotModified {
			response.Header.Del("Content-Type")
		}
		return message{response.Status[:3], response.Header, response.Trailer, body, seen.Interim}, nil
	}
}
