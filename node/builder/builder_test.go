package builder

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/builder/protocol"
	"shoal/test/framework/stall"
)

// TestMain lets the test's own program stand in for shoal-build, when it is called by that name.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) != ProgramName {
		os.Exit(m.Run())
	}
	if err := fakeProgram(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// fakeProgram answers a build with its process id and with what it was sent. With the parameter ask it passes the body
// to that path of the node, and the answer back.
func fakeProgram() error {
	var start protocol.Start
	if err := json.NewDecoder(os.Stdin).Decode(&start); err != nil || start.Version != protocol.Version {
		return fmt.Errorf("version %d: %w", start.Version, err)
	}
	if start.Containerd == "" {
		return errors.New("there is no containerd")
	}
	socket := filepath.Join(start.ExecDir, protocol.BuilderSocket)
	_ = os.Remove(socket)
	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	node := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", filepath.Join(start.ExecDir, protocol.NodeSocket))
	}}
	http.HandleFunc("POST /build", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		method, path, asks := strings.Cut(r.URL.Query().Get("ask"), " ")
		if !asks {
			fmt.Fprintln(w, os.Getpid(), r.URL.RawQuery, r.Header.Get("X-Registry-Config"), string(body))
			return
		}
		question, _ := http.NewRequestWithContext(r.Context(), method, "http://node"+path, bytes.NewReader(body))
		question.Header.Set("Content-Type", "application/json")
		answer, err := node.RoundTrip(question)
		if err != nil {
			panic(err)
		}
		for lines := bufio.NewScanner(answer.Body); lines.Scan(); w.(http.Flusher).Flush() {
			fmt.Fprintln(w, lines.Text())
		}
	})
	echo := func(w http.ResponseWriter, _ *http.Request) {
		conn, buf, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n")
		_, _ = io.Copy(conn, buf)
	}
	http.HandleFunc("POST /grpc", echo)
	http.HandleFunc("POST /session", echo)
	http.HandleFunc("POST /build/prune", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "pruned") })
	http.HandleFunc("GET "+protocol.UsagePath, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `[{"Size":1},{"Size":10,"InUse":true},{"Size":100,"Shared":true}]`)
	})
	go http.Serve(l, nil)
	fmt.Print(protocol.Ready)
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// node is a builder behind a router, and all that it has done to its node.
type node struct {
	*Builder
	t   *testing.T
	url string

	mu         sync.Mutex
	namespaces map[string]bool
	noNetwork  error
	images     []protocol.Image
	log        bytes.Buffer
}

func newNode(t *testing.T, change func(*Config)) *node {
	dir, err := os.MkdirTemp("", "builder") // shorter than the test's own, for the sockets
	if err != nil {
		t.Fatal(err)
	}
	n := &node{t: t, namespaces: map[string]bool{}}
	cfg := Config{
		Program: filepath.Join(dir, ProgramName), Network: n, Idle: time.Hour,
		Start:      protocol.Start{StateDir: dir + "/state", ExecDir: dir + "/exec", Containerd: "containerd.sock"},
		Registries: func() protocol.Registries { return protocol.Registries{Insecure: []string{"registry:5000"}} },
		Built: func(_ context.Context, i protocol.Image) error {
			n.locked(func() { n.images = append(n.images, i) })
			return nil
		},
		Logger: slog.New(slog.NewTextHandler(n, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}
	change(&cfg)
	n.Builder = New(cfg)
	rt := wire.NewRouter(cfg.Logger)
	wire.HandlePing(rt, func() swarm.Info { return swarm.Info{} })
	rt.Handle(routes.BuildPrune, func(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
		_, err := fmt.Fprintln(w, "nothing")
		return err
	})
	n.Mount(rt)
	server := httptest.NewUnstartedServer(rt)
	server.Config.ErrorLog = slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelWarn)
	server.Start()
	n.url = server.URL
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		if p := n.running(); p != nil {
			_ = p.input.Close()
			<-p.ended
		}
		_ = os.RemoveAll(dir)
	})
	return n
}

func installedNode(t *testing.T, idle time.Duration) *node {
	n := newNode(t, func(c *Config) { c.Idle = idle })
	n.install()
	return n
}

func (n *node) install() {
	self, err := os.Executable()
	if err = errors.Join(err, os.Symlink(self, n.cfg.Program)); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *node) Write(p []byte) (int, error) {
	n.locked(func() { n.log.Write(p) })
	return len(p), nil
}

func (n *node) logged() (text string) {
	n.locked(func() { text = n.log.String() })
	return text
}

func (n *node) Connect(_ context.Context, id string) (path string, err error) {
	n.locked(func() { n.namespaces[id], err = true, n.noNetwork })
	return "/netns/" + id, err
}

func (n *node) Disconnect(_ context.Context, id string) error {
	n.locked(func() { delete(n.namespaces, id) })
	return nil
}

func (n *node) ResolvConf(onHost bool) string { return fmt.Sprint("on host: ", onHost) }

func (n *node) connected() (count int) {
	n.locked(func() { count = len(n.namespaces) })
	return count
}

func (n *node) running() *process {
	n.Builder.mu.Lock()
	defer n.Builder.mu.Unlock()
	return n.process
}

// post returns an answer that is still open, and its first line.
func (n *node) post(path, body string, header ...string) (*http.Response, string) {
	n.t.Helper()
	request, _ := http.NewRequest(http.MethodPost, n.url+path, strings.NewReader(body))
	for pair := range slices.Chunk(header, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { answer.Body.Close() })
	if answer.StatusCode == http.StatusSwitchingProtocols {
		return answer, ""
	}
	line, _ := bufio.NewReader(answer.Body).ReadString('\n')
	return answer, strings.TrimSpace(line)
}

func (n *node) expect(path string, status int, text string) {
	n.t.Helper()
	if answer, line := n.post(path, ""); answer.StatusCode != status || !strings.Contains(line, text) {
		n.t.Errorf("%s: %d %s, want %d %s", path, answer.StatusCode, line, status, text)
	}
}

// pid builds, and returns the process that has answered.
func (n *node) pid() int {
	n.t.Helper()
	_, line := n.post("/build", "")
	pid, err := strconv.Atoi(line)
	if err != nil {
		n.t.Fatalf("a build answers %s", line)
	}
	return pid
}

func (n *node) eventually(what string, holds func() bool) {
	n.t.Helper()
	for timeout := stall.After(20 * time.Second); !holds(); time.Sleep(2 * time.Millisecond) {
		if timeout.Expired() {
			n.t.Fatalf("not so: %s\n%s", what, n.logged())
		}
	}
}

func (n *node) builderVersion() string {
	answer, err := http.Head(n.url + "/_ping")
	if err != nil {
		n.t.Fatal(err)
	}
	return answer.Header.Get("Builder-Version")
}

func TestNothingStartsUntilSomebodyBuilds(t *testing.T) {
	n := newNode(t, func(*Config) {})
	for _, path := range []string{"/build", "/v1.41/session", "/grpc"} {
		n.expect(path, http.StatusNotImplemented, "make builder")
	}
	before := n.builderVersion()
	n.install()
	if after := n.builderVersion(); before != "1" || after != "2" {
		t.Errorf("the builder's version is %s without the program, and %s with it", before, after)
	}
	n.expect("/build/prune", http.StatusOK, "nothing")
	if u, err := n.Usage(t.Context()); err != nil || u.TotalCount != 0 {
		t.Errorf("usage %+v: %v", u, err)
	}
	for query, flag := range map[string]string{
		"squash=1": "--squash", "securityopt=x": "--security-opt", "isolation=hyperv": "--isolation",
		"networkmode=app": "--network app", "remote=upload-request": "from stdin",
	} {
		n.expect("/build?"+query, http.StatusBadRequest, flag)
	}
	if files, _ := os.ReadDir(filepath.Dir(n.cfg.Program)); len(files) != 1 || n.running() != nil {
		t.Errorf("the node has the files %v and the process %v", files, n.running())
	}
}

func TestBuildxReadsTheRefusal(t *testing.T) {
	n := newNode(t, func(*Config) {})
	client, err := grpc.NewClient("passthrough:///shoald", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			answer, _ := n.post("/grpc", "", "Connection", "Upgrade", "Upgrade", "h2c")
			near, far := net.Pipe()
			go io.Copy(far, answer.Body)
			go io.Copy(answer.Body.(io.Writer), far)
			return near, nil
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	err = client.Invoke(t.Context(), "/moby.buildkit.v1.Control/ListWorkers", &emptypb.Empty{}, &emptypb.Empty{})
	if status.Code(err) != codes.FailedPrecondition || !strings.HasSuffix(err.Error(), "shoal-build there") {
		t.Error(err)
	}
}

func TestBuildsShareAProcess(t *testing.T) {
	n := installedNode(t, time.Hour)
	pid := n.pid()
	_, line := n.post("/v1.41/build?buildargs=sesame&networkmode=host", "context", "X-Registry-Config", "sesame")
	if want := fmt.Sprint(pid, " buildargs=sesame&networkmode=host sesame context"); line != want {
		t.Errorf("the program got %q, want %q", line, want)
	}
	n.expect("/build/prune", http.StatusOK, "pruned")
	if again := n.pid(); again != pid {
		t.Errorf("process %d after %d", again, pid)
	}
	if log := n.logged(); strings.Contains(log, "sesame") {
		t.Errorf("a secret is logged: %s", log)
	}
	for path, want := range map[string]os.FileMode{"": 0o700, protocol.NodeSocket: 0o600} {
		if info, err := os.Stat(filepath.Join(n.cfg.Start.ExecDir, path)); err != nil || info.Mode().Perm() != want {
			t.Errorf("%q: %v: %v", path, info, err)
		}
	}
}

func TestProcessEndsAfterItsLastClient(t *testing.T) {
	n := installedNode(t, time.Millisecond)
	answer, _ := n.post("/grpc", "", "Connection", "Upgrade", "Upgrade", "h2c")
	conn, p := answer.Body.(io.ReadWriteCloser), n.running()
	n.pid()
	select {
	case <-p.ended:
		t.Fatal("the process has ended under an upgraded connection")
	case <-time.After(100 * time.Millisecond):
	}
	fmt.Fprintln(conn, "hello")
	if echo, err := bufio.NewReader(conn).ReadString('\n'); echo != "hello\n" {
		t.Fatalf("%q: %v", echo, err)
	}
	conn.Close()
	n.eventually("the process ends", func() bool { return n.running() == nil })
	// Clients come while a process ends.
	for i := range 20 {
		n.pid()
		time.Sleep(time.Duration(i) * 100 * time.Microsecond)
	}
	if log := n.logged(); strings.Contains(log, "WARN") {
		t.Error(log)
	}
}

func TestUsageDoesNotKeepTheProcess(t *testing.T) {
	n := installedNode(t, time.Hour)
	if err := os.Mkdir(n.cfg.Start.StateDir, 0o700); err != nil {
		t.Fatal(err)
	}
	u, err := n.Usage(t.Context())
	if err != nil || u.TotalCount != 3 || u.ActiveCount != 1 || u.TotalSize != 111 || u.Reclaimable != 1 {
		t.Errorf("%+v: %v", u, err)
	}
	n.eventually("the process ends", func() bool { return n.running() == nil })
}

func TestClientLearnsWhyTheProgramDoesNotStart(t *testing.T) {
	n := newNode(t, func(c *Config) { c.Start.Containerd = "" })
	n.install()
	n.expect("/build", http.StatusServiceUnavailable, "shoal-build did not start: there is no containerd")
	if starts := strings.Count(n.logged(), "builder started"); starts != 1 {
		t.Errorf("%d starts for one client", starts)
	}
}

func TestStepHasItsNetworkWhileItAsks(t *testing.T) {
	n := installedNode(t, time.Hour)
	for path, want := range map[string]struct {
		namespaces int
		resolvConf string
	}{protocol.NetworkPath: {1, "on host: false"}, protocol.HostNetworkPath: {0, "on host: true"}} {
		answer, line := n.post("/build?ask=POST+"+path, "")
		var network protocol.Network
		err := json.Unmarshal([]byte(line), &network)
		text, _ := os.ReadFile(network.ResolvConf)
		if err != nil || string(text) != want.resolvConf || n.connected() != want.namespaces ||
			(network.Namespace != "") != (want.namespaces > 0) {
			t.Errorf("%s: %s with %q and %d namespaces: %v", path, line, text, n.connected(), err)
		}
		answer.Body.Close()
		n.eventually("the network goes", func() bool {
			_, err := os.Stat(network.ResolvConf)
			return n.connected() == 0 && err != nil
		})
	}
	n.locked(func() { n.noNetwork = errors.New("half a network") })
	n.expect("/build?ask=POST+"+protocol.NetworkPath, http.StatusOK, "half a network")
	n.eventually("the half goes", func() bool { return n.connected() == 0 })
}

func TestKilledProgramLeavesNothing(t *testing.T) {
	n := installedNode(t, time.Hour)
	pid := n.pid()
	n.post("/build?ask=POST+"+protocol.NetworkPath, "")
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	n.eventually("the network goes, and another process cleans up and ends", func() bool {
		return n.connected() == 0 && strings.Count(n.logged(), "builder started") == 2 && n.running() == nil
	})
	n.pid()
}

func TestNetworksOfAnEarlierDaemonGo(t *testing.T) {
	n := installedNode(t, time.Hour)
	n.pid()
	n.locked(func() { n.namespaces["build-9"] = true })
	if err := os.WriteFile(filepath.Join(n.cfg.Start.ExecDir, "build-9"+resolvConfSuffix), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	n.expect("/build?ask=POST+"+protocol.HostNetworkPath, http.StatusOK, "ResolvConf")
	if n.connected() != 0 {
		t.Error("the network is left")
	}
}

func TestProgramAsksTheNode(t *testing.T) {
	n := installedNode(t, time.Hour)
	n.expect("/build?ask=GET+"+protocol.RegistriesPath, http.StatusOK, `"Insecure":["registry:5000"]`)
	n.post("/build?ask=POST+"+protocol.ImagesPath, `{"Digest":"sha256:1","Names":["web"]}`)
	n.locked(func() {
		if got := fmt.Sprint(n.images); got != "[{sha256:1 [web]}]" {
			t.Errorf("the node has learned of %s", got)
		}
	})
}

func TestStepsAreBounded(t *testing.T) {
	var s steps
	frees := map[string]func(){}
	for range maxSteps {
		id, free, err := s.take()
		if err != nil || frees[id] != nil {
			t.Fatalf("%s: %v", id, err)
		}
		frees[id] = free
	}
	if id, _, err := s.take(); err == nil {
		t.Errorf("%s is one too many", id)
	}
	frees["build-7"]()
	if id, _, err := s.take(); id != "build-7" {
		t.Errorf("%s: %v", id, err)
	}
}

func TestComplaintsAreBounded(t *testing.T) {
	var log bytes.Buffer
	c := &complaints{log: slog.New(slog.NewTextHandler(&log, nil))}
	for range 2 * maxLines {
		fmt.Fprint(c, strings.Repeat("x", maxLine))
		fmt.Fprint(c, "y\n")
	}
	fmt.Fprint(c, "the ")
	fmt.Fprint(c, "end\n")
	if lines := strings.Count(log.String(), "\n"); lines != maxLines || c.last != "the end" ||
		strings.Contains(log.String(), "xy") {
		t.Errorf("%d lines, the last one %q", lines, c.last)
	}
}
