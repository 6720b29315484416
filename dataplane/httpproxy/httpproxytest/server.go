// Package httpproxytest compares two paths to the same HTTP server, such as a published port and the proxy. [Serve]
// records the requests as they arrive, and responds as each request says. [Compare] sends generated requests over both
// paths.
//
// The server parses requests itself, because net/http would hide some of the differences.
package httpproxytest

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/textproto"
	"strconv"
	"strings"
	"sync"
)

// The headers with which a client instructs the server.
const (
	idHeader    = "Mirror-Id"
	replyHeader = "Mirror-Reply"
	// fetchHeader requests the message that the server has recorded for an ID.
	fetchHeader = "Mirror-Fetch"
)

// timing says when the server responds, and what it does with the request body.
type timing int

const (
	afterBody timing = iota
	earlyThenClose
	earlyThenDiscard
	earlyThenRead
)

// reply describes a response.
type reply struct {
	Timing                    timing
	Status, Size              int
	Headers                   []string
	Framing                   string // length, chunked or close
	Hints, Trailer, Truncated bool
}

// message is what one side has received.
type message struct {
	Line            string
	Header, Trailer http.Header
	Body            string
	// Interim contains the 1xx responses.
	Interim []string
}

type server struct{ seen sync.Map }

// Serve serves connections until the listener fails.
func Serve(l net.Listener) error {
	s := &server{}
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			for r, open := bufio.NewReader(c), true; open; {
				open = s.serve(c, r)
			}
		}()
	}
}

// recorded returns the channel that passes the message of an ID from its request to the fetch.
func (s *server) recorded(id string) chan message {
	c, _ := s.seen.LoadOrStore(id, make(chan message, 1))
	return c.(chan message)
}

// serve handles one request, and reports whether the connection stays open.
func (s *server) serve(w io.Writer, r *bufio.Reader) (open bool) {
	text := textproto.NewReader(r)
	line, err := text.ReadLine()
	if err != nil {
		return false
	}
	header, err := text.ReadMIMEHeader()
	if err != nil {
		return false
	}
	if id := header.Get(fetchHeader); id != "" {
		_ = json.NewEncoder(w).Encode(<-s.recorded(id)) // the client reports a failure
		return false
	}
	var want reply
	if json.Unmarshal([]byte(header.Get(replyHeader)), &want) != nil {
		return false
	}
	seen := message{Line: line, Header: http.Header(header)}
	defer func() { s.recorded(header.Get(idHeader)) <- seen }()
	head := strings.HasPrefix(line, "HEAD ")
	if want.Timing != afterBody {
		open = want.write(w, head)
	} else if header.Get("Expect") != "" {
		_, _ = io.WriteString(w, "HTTP/1.1 100 Continue\r\n\r\n") // the next read fails too
	}
	if want.Timing == earlyThenClose {
		return false
	}
	body, trailer := readBody(text, header)
	if want.Timing != earlyThenDiscard {
		seen.Body, seen.Trailer = body, trailer
	}
	return body != incomplete && (open || want.Timing == afterBody && want.write(w, head))
}

const incomplete = "incomplete"

func digest(r io.Reader) (text string, size int64, err error) {
	sum := sha256.New()
	size, err = io.Copy(sum, r)
	return fmt.Sprintf("%d bytes, %.4x", size, sum.Sum(nil)), size, err
}

func readBody(r *textproto.Reader, header textproto.MIMEHeader) (body string, trailer http.Header) {
	if header.Get("Transfer-Encoding") == "" {
		want, _ := strconv.ParseInt(header.Get("Content-Length"), 10, 64) // 0 without the header
		body, size, err := digest(io.LimitReader(r.R, want))
		if err != nil || size != want {
			return incomplete, nil
		}
		return body, nil
	}
	body, _, err := digest(httputil.NewChunkedReader(r.R))
	if err != nil {
		return incomplete, nil
	}
	fields, err := r.ReadMIMEHeader()
	if err != nil {
		return incomplete, nil
	}
	return body, http.Header(fields)
}

// write sends the response, and reports whether the connection can stay open.
func (want reply) write(w io.Writer, head bool) (open bool) {
	var out strings.Builder
	if want.Hints {
		out.WriteString("HTTP/1.1 103 Early Hints\r\nLink: </app.css>; rel=preload\r\n\r\n")
	}
	fmt.Fprintf(&out, "HTTP/1.1 %d %s\r\n", want.Status, http.StatusText(want.Status))
	for _, line := range want.Headers {
		out.WriteString(line + "\r\n")
	}
	body := content(want.Size)
	switch {
	case want.Status == http.StatusNoContent || want.Status == http.StatusNotModified:
		body = ""
	case want.Framing == "length":
		fmt.Fprintf(&out, "Content-Length: %d\r\n", len(body))
	case want.Framing == "chunked":
		out.WriteString("Transfer-Encoding: chunked\r\n")
		body = chunked(body, want.Trailer)
	}
	// Without this header, the next request could be sent on the connection just before it closes.
	if open = !want.Truncated && want.Framing != "close" && want.Timing != earlyThenClose; !open {
		out.WriteString("Connection: close\r\n")
	}
	out.WriteString("\r\n")
	if want.Truncated {
		body = body[:len(body)/2]
	}
	if !head {
		out.WriteString(body)
	}
	_, err := io.WriteString(w, out.String())
	return err == nil && open
}

// content returns text in which a shifted or repeated part changes the digest.
func content(size int) string {
	const pattern = "<html>0123456789abcdefghijklmnopqrstuvwxyz\r\n\x00\xff."
	return strings.Repeat(pattern, size/len(pattern)+1)[:size]
}

func chunked(body string, trailer bool) string {
	var out strings.Builder
	for size := 1; body != ""; size *= 7 {
		size = min(size, len(body))
		fmt.Fprintf(&out, "%x\r\n%s\r\n", size, body[:size])
		body = body[size:]
	}
	if trailer {
		return out.String() + "0\r\nChecksum: abc\r\n\r\n"
	}
	return out.String() + "0\r\n\r\n"
}
