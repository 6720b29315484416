package engineapi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/dockerapi/wire"
)

// frames reads framed output until its end: "1:text" or "2:text" each.
func frames(t *testing.T, r io.Reader) (out []string) {
	t.Helper()
	for {
		var head [8]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return out
		}
		text := make([]byte, binary.BigEndian.Uint32(head[4:]))
		if _, err := io.ReadFull(r, text); err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprintf("%d:%s", head[0], text))
	}
}

func (h *host) logs(query string) []string {
	h.t.Helper()
	resp, err := http.Get(h.url + "/containers/aaa/logs?" + query)
	if err != nil {
		h.t.Fatal(err)
	}
	defer resp.Body.Close()
	if got := resp.Header.Get("Content-Type"); got != wire.MultiplexedStream {
		h.t.Errorf("content type %q", got)
	}
	return frames(h.t, resp.Body)
}

func TestLogs(t *testing.T) {
	h := newHost(t)
	id := strings.Repeat("a", 64)
	h.container(id, "web", nil)
	h.write(id, `{"log":"one\n","stream":"stdout","time":"2026-01-02T12:00:00Z"}
{"log":"two\n","stream":"stderr","time":"2026-01-02T12:00:01.5Z"}
damaged
{"log":"three\n","stream":"stdout","time":"2026-01-02T12:00:02Z"}
{"log":"half`)
	at := time.Date(2026, 1, 2, 12, 0, 1, 0, time.UTC).Unix()
	tests := map[string][]string{
		"stdout=1&stderr=1":          {"1:one\n", "2:two\n", "1:three\n"},
		"stdout=1":                   {"1:one\n", "1:three\n"},
		"stderr=1":                   {"2:two\n"},
		"stdout=1&stderr=1&tail=1":   {"1:three\n"},
		"stdout=1&stderr=1&tail=0":   nil,
		"stdout=1&stderr=1&tail=all": {"1:one\n", "2:two\n", "1:three\n"},
		"stderr=1&timestamps=1":      {"2:2026-01-02T12:00:01.500000000Z two\n"},
		fmt.Sprintf("stdout=1&stderr=1&since=%d.5", at):    {"2:two\n", "1:three\n"},
		fmt.Sprintf("stdout=1&stderr=1&since=%d.6", at):    {"1:three\n"},
		fmt.Sprintf("stdout=1&stderr=1&until=%d.0000", at): {"1:one\n"},
	}
	for query, want := range tests {
		if got := h.logs(query); !slices.Equal(got, want) {
			t.Errorf("%s gives %q, want %q", query, got, want)
		}
	}
}

func (h *host) write(id, text string) {
	h.t.Helper()
	f, err := os.OpenFile(filepath.Join(h.dir, id+".log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = f.WriteString(text)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		h.t.Fatal(err)
	}
}

func TestLogsFollow(t *testing.T) {
	h := newHost(t)
	id := strings.Repeat("a", 64)
	h.container(id, "web", nil)
	resp, err := http.Get(h.url + "/containers/aaa/logs?stdout=1&follow=1") // answers before there is any line
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	h.write(id, `{"log":"one\n","stream":"stdout","time":"2026-01-02T12:00:00Z"}`+"\n"+`{"log":"tw`)
	h.write(id, `o\n","stream":"stdout","time":"2026-01-02T12:00:00Z"}`+"\n")
	if err := h.runtime.Exit(id, 0); err != nil {
		t.Fatal(err)
	}
	if got, want := frames(t, resp.Body), []string{"1:one\n", "1:two\n"}; !slices.Equal(got, want) {
		t.Errorf("followed %q, want %q", got, want)
	}
}

// TestAttachWithLogs: a client that asks for the log gets it before what comes, and without stream=1 nothing else.
func TestAttachWithLogs(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil, "before")
	for query, want := range map[string]string{
		"logs=1&stdout=1": "before\n", "logs=1&stdout=1&stream=1": "before\n", "logs=1&stderr=1": "", "stdout=1": "",
	} {
		s, _ := h.attach("aaaa", query)
		if _, text, err := s.frame(); text != want {
			t.Errorf("%s: heard %q, %v", query, text, err)
		}
		if !strings.Contains(query, "stream") {
			if _, text, err := s.frame(); !errors.Is(err, io.EOF) {
				t.Errorf("%s goes on: %q, %v", query, text, err)
			}
		}
		s.Close()
	}
	if err := h.runtime.Exit("aaaa", 0); err != nil {
		t.Fatal(err)
	}
}

// TestLastLinesBeforeExit: a client that follows a log has all of it when it hears of the container's exit.
func TestLastLinesBeforeExit(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web", nil)
	stream := h.eventStream(`?filters={"event":["die"]}`)
	log := httptest.NewRecorder()
	answered := &firstFlush{ResponseRecorder: log, flushed: make(chan struct{})}
	router := wire.NewRouter(slog.New(slog.DiscardHandler))
	h.api.Mount(router)
	go router.ServeHTTP(answered, httptest.NewRequest("GET", "/containers/aaaa/logs?stdout=1&follow=1", nil))
	<-answered.flushed
	h.write("aaaa", `{"log":"last\n","stream":"stdout","time":"2026-01-02T12:00:00Z"}`+"\n")
	exit, err := h.containers.Await(t.Context(), "aaaa", container.WaitConditionNextExit) // as its worker does
	if err = errors.Join(err, h.runtime.Exit("aaaa", 1)); err != nil {
		t.Fatal(err)
	}
	if _, err := exit(t.Context()); errors.Join(err, stream.Decode(new(any))) != nil {
		t.Fatal("no event of the exit", err)
	}
	if got := frames(t, log.Body); !slices.Equal(got, []string{"1:last\n"}) {
		t.Errorf("at the exit the client has %q", got)
	}
}

// firstFlush tells when an answer has begun.
type firstFlush struct {
	*httptest.ResponseRecorder
	once    sync.Once
	flushed chan struct{}
}

func (f *firstFlush) Flush() { f.once.Do(func() { close(f.flushed) }) }
