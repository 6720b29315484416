package engineapi

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/node/runtime"
	"shoal/node/runtime/fake"
)

// program is what the programs do that tests run in containers.
func program(args []string) fake.ExecResult {
	switch args[0] {
	case "echo":
		return fake.ExecResult{Output: strings.Join(args[1:], " ") + "\n", Exit: 3}
	case "cat":
		return fake.ExecResult{Echoes: true}
	case "sleep":
		return fake.ExecResult{Hangs: true}
	}
	return fake.ExecResult{Error: fmt.Errorf("exec: %q: executable file not found in $PATH", args[0])}
}

// exec creates a program in a container and returns its id.
func (h *host) exec(ref string, change func(*container.ExecCreateRequest), args ...string) string {
	h.t.Helper()
	req := container.ExecCreateRequest{Cmd: args, AttachStdout: true, AttachStderr: true}
	change(&req)
	code, answer := h.post("/containers/"+ref+"/exec", req)
	var made container.ExecCreateResponse
	if err := json.Unmarshal([]byte(answer), &made); err != nil || code != http.StatusCreated {
		h.t.Fatalf("create: %d %s", code, answer)
	}
	return made.ID
}

// begin starts a program as the docker CLI does.
func (h *host) begin(id string) *stream {
	h.t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(h.url, "http://"))
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, "POST /v1.47/exec/%s/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"+
		"Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}", id)
	s := &stream{conn, bufio.NewReader(conn)}
	res, err := http.ReadResponse(s.in, nil)
	if err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		h.t.Fatalf("start: %+v %v", res, err)
	}
	return s
}

func (h *host) exitCode(id string) *int {
	h.t.Helper()
	var out container.ExecInspectResponse
	if code, text := h.call(http.MethodGet, "/exec/"+id+"/json", &out); code != http.StatusOK {
		h.t.Fatalf("inspect: %d %s", code, text)
	}
	if out.Running == (out.ExitCode != nil) {
		h.t.Errorf("running %v with exit code %v", out.Running, out.ExitCode)
	}
	return out.ExitCode
}

func none(*container.ExecCreateRequest) {}

// TestExec: when the output has ended, the client finds the exit code.
func TestExec(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	for range 20 {
		id := h.exec("aaaa", none, "echo", "a", "b")
		s := h.begin(id)
		if kind, text, err := s.frame(); err != nil || kind != 1 || text != "a b\n" {
			t.Errorf("heard %d %q %v", kind, text, err)
		}
		if _, _, err := s.frame(); !errors.Is(err, io.EOF) {
			t.Errorf("after the end: %v", err)
		}
		if code := h.exitCode(id); code == nil || *code != 3 {
			t.Errorf("exit code %v", code)
		}
	}
	id := h.exec("aaaa", none, "nope")
	if _, text, err := h.begin(id).frame(); err != nil || !strings.Contains(text, "executable file not found") {
		t.Errorf("heard %q %v", text, err)
	}
	if code := h.exitCode(id); code == nil || *code != exitNotFound {
		t.Errorf("exit code %v", code)
	}
}

// Compose and Tilt attach to an exec, which starts it, and then send a second start request.
func TestExecStartedTwice(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	id := h.exec("aaaa", func(r *container.ExecCreateRequest) { r.AttachStdin = true }, "cat")
	first := h.begin(id)
	startAgain := func(want string) {
		t.Helper()
		for req, status := range map[container.ExecStartRequest]int{
			{}: http.StatusOK, {Tty: true}: http.StatusOK, {Detach: true}: http.StatusConflict,
		} {
			if code, text := h.post("/exec/"+id+"/start", req); code != status || !strings.Contains(text, want) {
				t.Errorf("%+v: %d %q, want %d %q", req, code, text, status, want)
			}
		}
		if _, text, err := h.begin(id).frame(); err != nil || !strings.Contains(text, want) {
			t.Errorf("an upgraded connection receives %q, want %q: %v", text, want, err)
		}
	}
	startAgain("is already running")
	if _, err := io.WriteString(first, "in"); err != nil {
		t.Fatal(err)
	}
	if _, text, err := first.frame(); err != nil || text != "in" {
		t.Errorf("the first client receives %q: %v", text, err)
	}
	if err := first.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := first.frame(); !errors.Is(err, io.EOF) {
		t.Errorf("after the end: %v", err)
	}
	startAgain("exec command " + id)
	if code := h.exitCode(id); code == nil || *code != 0 {
		t.Errorf("the exit code is %v, want 0", code)
	}
}

func TestExecInput(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	s := h.begin(h.exec("aaaa", func(r *container.ExecCreateRequest) { r.AttachStdin = true }, "cat"))
	fmt.Fprint(s, "in")
	if _, text, err := s.frame(); err != nil || text != "in" {
		t.Errorf("heard %q %v", text, err)
	}
	if err := s.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := s.frame(); !errors.Is(err, io.EOF) {
		t.Errorf("after the end: %v", err)
	}
}

// TestExecEndsFirst: a client whose program ends while the client still sends reads all output, its end, and the exit
// code.
func TestExecEndsFirst(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	for range 20 {
		id := h.exec("aaaa", func(r *container.ExecCreateRequest) { r.AttachStdin = true }, "echo", "a")
		s := h.begin(id)
		sent := make(chan error)
		go func() {
			_, err := s.Write(make([]byte, 16<<20))
			sent <- err
		}()
		if _, text, err := s.frame(); err != nil || text != "a\n" {
			t.Errorf("heard %q %v", text, err)
		}
		if _, _, err := s.frame(); !errors.Is(err, io.EOF) {
			t.Errorf("after the end: %v", err)
		}
		if err := <-sent; err != nil {
			t.Errorf("the connection broke while the client sent: %v", err)
		}
		if code := h.exitCode(id); code == nil || *code != 3 {
			t.Errorf("exit code %v", code)
		}
	}
}

// TestExecFrames: the request that starts a program says whether its output comes in frames, also from a terminal.
func TestExecFrames(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	id := h.exec("aaaa", func(r *container.ExecCreateRequest) { r.Tty = true }, "echo", "a")
	if kind, text, err := h.begin(id).frame(); err != nil || kind != 1 || strings.TrimSpace(text) != "a" {
		t.Errorf("heard %d %q %v", kind, text, err)
	}
}

// TestExecDetach: the keys end the session at a terminal, and the program goes on.
func TestExecDetach(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	id := h.exec("aaaa", func(r *container.ExecCreateRequest) {
		r.AttachStdin, r.Tty, r.DetachKeys = true, true, "ctrl-x,x"
	}, "sleep")
	s := h.begin(id)
	if code, text := h.post("/exec/"+id+"/resize?h=25&w=80", nil); code != http.StatusOK {
		t.Errorf("resize: %d %s", code, text)
	}
	fmt.Fprint(s, "\x18x")
	if err := s.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(s.in); err != nil || len(rest) > 0 {
		t.Errorf("after the keys: %q %v", rest, err)
	}
	if code := h.exitCode(id); code != nil {
		t.Errorf("the program has ended with %d", *code)
	}
	background := h.exec("aaaa", none, "sleep")
	code, text := h.post("/exec/"+background+"/start", container.ExecStartRequest{Detach: true})
	if code != http.StatusOK {
		t.Errorf("in the background: %d %s", code, text)
	}
	var c container.InspectResponse
	if h.call(http.MethodGet, "/containers/aaaa/json", &c); len(c.ExecIDs) != 2 {
		t.Errorf("programs %v", c.ExecIDs)
	}
	if err := h.runtime.Remove(t.Context(), "aaaa"); err != nil {
		t.Fatal(err)
	}
}

// TestExecStartsWait: a program waits while the node starts as many as it may, and is not started for a client that has
// gone meanwhile.
func TestExecStartsWait(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	for range startsMax {
		h.api.starts <- struct{}{}
	}
	stays, leaves := h.exec("aaaa", none, "echo", "a"), h.exec("aaaa", none, "sleep")
	staying, leaving := h.begin(stays), h.begin(leaves)
	if err := errors.Join(leaving.Conn.(*net.TCPConn).SetLinger(0), leaving.Close()); err != nil {
		t.Fatal(err)
	}
	select {
	case <-h.api.execs.get(leaves).startDone:
	case <-time.After(time.Minute):
		t.Fatal("the program still waits for a client that has gone")
	}
	if code := h.exitCode(leaves); code == nil || *code != exitNotStarted {
		t.Errorf("exit code %v", code)
	}
	if program, code := h.api.execs.state(h.api.execs.get(stays)); program != nil || code != nil {
		t.Errorf("a program did not wait for its turn: %v %v", program, code)
	}
	<-h.api.starts
	if _, text, err := staying.frame(); err != nil || text != "a\n" {
		t.Errorf("heard %q %v", text, err)
	}
}

func TestExecRefusals(t *testing.T) {
	h := newHost(t)
	h.container("aaaa", "web.1.x", nil)
	if err := h.runtime.Pause(t.Context(), "aaaa"); err != nil {
		t.Fatal(err)
	}
	if err := h.runtime.Create(t.Context(), runtime.Container{ID: "bbbb", Image: "web:1"}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		path string
		body any
		code int
		text string
	}{
		{"/containers/aaaa/exec", container.ExecCreateRequest{}, http.StatusBadRequest, "No exec command"},
		{"/containers/aaaa/exec", container.ExecCreateRequest{Cmd: []string{"x"}}, http.StatusConflict, "is paused"},
		{"/containers/bbbb/exec", container.ExecCreateRequest{Cmd: []string{"x"}}, http.StatusConflict,
			"is not running"},
		{"/containers/aaaa/exec", container.ExecCreateRequest{Cmd: []string{"x"}, DetachKeys: "ctrl-"},
			http.StatusBadRequest, "Invalid escape keys"},
		{"/exec/nope/start", container.ExecStartRequest{}, http.StatusNotFound, "No such exec instance: nope"},
	} {
		if code, text := h.post(c.path, c.body); code != c.code || !strings.Contains(text, c.text) {
			t.Errorf("%s %+v: %d %s", c.path, c.body, code, text)
		}
	}
}

// TestExecsAreBounded: the node forgets programs that ended long ago, and refuses too many at a time.
func TestExecsAreBounded(t *testing.T) {
	x, now := newExecs(), time.Now()
	for range execsMax {
		if _, err := x.add("c", container.ExecCreateRequest{}, nil, now); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := x.add("c", container.ExecCreateRequest{}, nil, now.Add(execMemory)); err == nil {
		t.Error("one too many")
	}
	if _, err := x.add("c", container.ExecCreateRequest{}, nil, now.Add(execMemory+1)); err != nil || len(x.all) != 1 {
		t.Errorf("later: %v, %d are remembered", err, len(x.all))
	}
}

// TestExecsStaySmall: requests for programs that nobody starts do not fill the node's memory.
func TestExecsStaySmall(t *testing.T) {
	x, now := newExecs(), time.Now()
	long := container.ExecCreateRequest{Cmd: []string{strings.Repeat("x", execsBytes/4)}}
	for range 4 {
		if _, err := x.add("c", long, nil, now); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := x.add("c", long, nil, now); api.KindOf(err) != api.Unavailable {
		t.Errorf("one more: %v", err)
	}
	if _, err := x.add("c", long, nil, now.Add(2*execMemory)); err != nil {
		t.Errorf("later: %v", err)
	}
}
