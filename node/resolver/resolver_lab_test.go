//go:build lab

package resolver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"shoal/dns/resolvconf"
	"shoal/dns/server"
	"shoal/dns/zone"
	"shoal/node/sidecar"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/test/framework/need"
)

// TestMain also runs the name server's process.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == Command {
		if err := Main(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// bed has a client and the namespaces of some tasks.
type bed struct {
	*Client
	t   *testing.T
	cfg Config
}

func newBed(t *testing.T) *bed {
	t.Helper()
	if os.Geteuid() != 0 {
		need.Feature(t, "netns", errors.New("not root"))
	}
	dir, err := os.MkdirTemp("/run", "shoal-resolver-")
	if err != nil {
		t.Fatal(err)
	}
	b := &bed{t: t, cfg: Config{
		Dir: filepath.Join(dir, "resolver"), Program: "/proc/self/exe", ResolvConf: filepath.Join(dir, "resolv.conf"),
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}}
	b.start()
	t.Cleanup(func() {
		if err := b.Quit(); err != nil {
			t.Error(err)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return b
}

// start starts a client, as a new daemon does.
func (b *bed) start() {
	b.t.Helper()
	var err error
	if b.Client, err = Start(b.cfg); err != nil {
		b.t.Fatal(err)
	}
}

// namespace makes a task's namespace with its loopback link up.
func (b *bed) namespace(id string) string {
	b.t.Helper()
	path := filepath.Join(filepath.Dir(b.cfg.Dir), "task-"+id)
	if err := netns.Create(path); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() {
		if err := netns.Delete(path); err != nil {
			b.t.Error(err)
		}
	})
	loopbackUp(b.t, path)
	return path
}

func loopbackUp(t *testing.T, path string) {
	t.Helper()
	if out, err := exec.Command(
		"nsenter", "--net="+path, "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func (b *bed) serve(t Task) uint16 {
	b.t.Helper()
	port, err := b.Serve(b.t.Context(), t)
	if err != nil {
		b.t.Fatal(err)
	}
	return port
}

func (b *bed) names(addr string) {
	b.t.Helper()
	web := &zone.Service{Name: "web", VirtualIPs: []netip.Addr{netip.MustParseAddr(addr)}}
	m := zone.Model{Networks: []zone.Network{{ID: "n1", Name: "app", Services: []*zone.Service{web}}}}
	if err := b.SetNames(b.t.Context(), m); err != nil {
		b.t.Fatal(err)
	}
}

// ask asks a task's name server for an address of web, or another name.
func ask(namespace, network string, port uint16, name string) (string, error) {
	at := netip.AddrPortFrom(resolvconf.NameServer, port)
	conn, err := netns.Dial(context.Background(), namespace, network, at.String())
	if err != nil {
		return "", err
	}
	defer conn.Close()
	c := dns.Client{Net: network, Timeout: 5 * time.Second}
	m, _, err := c.ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
	if err != nil {
		return "", err
	}
	if len(m.Answer) != 1 {
		return dns.RcodeToString[m.Rcode], nil
	}
	return m.Answer[0].(*dns.A).A.String(), nil
}

func (b *bed) answers(namespace string, port uint16, name, want string) {
	b.t.Helper()
	for _, network := range []string{"udp", "tcp"} {
		if got, err := ask(namespace, network, port, name); err != nil || got != want {
			b.t.Errorf("%s over %s is %s, %v; want %s", name, network, got, err, want)
		}
	}
}

// load sends questions continuously and counts those without a correct answer.
type load struct {
	stop context.CancelFunc
	done sync.WaitGroup
	mu   sync.Mutex
	n    int
	lost []string
}

func startLoad(namespace string, port uint16, want string) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{stop: cancel}
	for _, network := range []string{"udp", "tcp"} {
		l.done.Go(func() {
			for ctx.Err() == nil {
				got, err := ask(namespace, network, port, "web.")
				l.mu.Lock()
				l.n++
				if err != nil || got != want {
					l.lost = append(l.lost, fmt.Sprint(network, " ", time.Now().Format("05.000"), " ", got, " ", err))
				}
				l.mu.Unlock()
			}
		})
	}
	return l
}

func (l *load) end(t *testing.T, what string) {
	t.Helper()
	l.stop()
	l.done.Wait()
	t.Logf("%s: %d questions, %d lost", what, l.n, len(l.lost))
	if len(l.lost) > 0 || l.n == 0 {
		t.Errorf("%s: %d questions, lost: %q", what, l.n, l.lost)
	}
}

// halted reports whether all threads of the process are stopped.
func halted(pid int) bool {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, file := range threads {
		stat, readErr := os.ReadFile(file)
		_, rest, _ := strings.Cut(string(stat), ") ") // the state follows the name (proc(5))
		if err != nil || readErr != nil || !strings.HasPrefix(rest, "T") {
			return false
		}
	}
	return len(threads) > 0
}

// queued reports whether a UDP socket of the namespace has packets that nobody has read, see proc(5) on /proc/net/udp.
func queued(t *testing.T, namespace string, port uint16) bool {
	t.Helper()
	var sockets []byte
	err := netns.Do(namespace, func() (err error) {
		sockets, err = os.ReadFile("/proc/thread-self/net/udp")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(sockets)) {
		fields := strings.Fields(line) // number, local address, remote address, state, bytes to send:to read
		if strings.HasSuffix(fields[1], fmt.Sprintf(":%04X", port)) {
			return !strings.HasSuffix(fields[4], ":00000000")
		}
	}
	return false
}

func alive(pid int) bool { return unix.Kill(pid, 0) == nil }

// TestLabLife: names are answered without a daemon, the next daemon adopts the process, and nothing is left after the
// node leaves its cluster.
func TestLabLife(t *testing.T) {
	b := newBed(t)
	path := b.namespace("t1")
	task := Task{ID: "t1", Namespace: path, Task: server.Task{Networks: []string{"n1"}, NoMachineServers: true}}
	port := b.serve(task)
	b.names("10.0.0.1")
	b.answers(path, port, "web.", "10.0.0.1")
	pid := b.Pid()

	load := startLoad(path, port, "10.0.0.1")
	b.Close()
	if _, err := b.Serve(t.Context(), Task{ID: "t2", Namespace: b.namespace("t2")}); err == nil {
		t.Error("a daemon that has let go still serves")
	}
	time.Sleep(200 * time.Millisecond) // only the process is left
	b.start()
	if b.Pid() != pid {
		t.Errorf("process %d was not adopted, but %d", pid, b.Pid())
	}
	if got := b.serve(task); got != port {
		t.Errorf("the port was %d and is %d", port, got)
	}
	load.end(t, "without a daemon, and with the next one")

	b.names("10.0.0.2")
	b.answers(path, port, "web.", "10.0.0.2")
	if n, err := b.Counts(t.Context()); err != nil || n.Tasks != 1 || n.Names != 2 || n.Local < 10 {
		t.Errorf("counts %+v, %v", n, err)
	}
	if err := b.Drop(t.Context(), "t1"); err != nil {
		t.Error(err)
	}
	if got, err := ask(path, "tcp", port, "web."); err == nil {
		t.Errorf("a dropped task's name server says %s", got)
	}
	if err := b.Quit(); err != nil {
		t.Error(err)
	}
	waitUntil(t, "the process ends", func() bool { return !alive(pid) })
	if _, err := os.Stat(b.cfg.Dir); !os.IsNotExist(err) {
		t.Errorf("the directory stays: %v", err)
	}
	b.start()
}

func waitUntil(t *testing.T, what string, check func() bool) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); !check(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal(what + ": not within 20 s")
		}
	}
}

// TestLabDeath: a killed process is replaced at once, and questions wait in the sockets until then.
func TestLabDeath(t *testing.T) {
	b := newBed(t)
	path := b.namespace("t1")
	port := b.serve(Task{ID: "t1", Namespace: path, Task: server.Task{Networks: []string{"n1"}}})
	b.names("10.0.0.1")
	pid := b.Pid()
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil { // so that questions are waiting when it dies
		t.Fatal(err)
	}
	waitUntil(t, "the halt of every thread", func() bool { return halted(pid) })
	asked := make(chan string, 1)
	go func() {
		got, err := ask(path, "udp", port, "web.")
		asked <- fmt.Sprint(got, " ", err)
	}()
	waitUntil(t, "the question in the socket", func() bool { return queued(t, path, port) })
	began := time.Now()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if got := <-asked; got != "10.0.0.1 <nil>" {
		t.Errorf("a question over the death of the process: %s", got)
	}
	took := time.Since(began)
	t.Logf("answered %s after the death", took.Round(time.Millisecond))
	if took > 2*time.Second {
		t.Errorf("another process answered only after %s", took)
	}
	b.answers(path, port, "web.", "10.0.0.1")
	waitUntil(t, "another process", func() bool { return b.Pid() != 0 && b.Pid() != pid })

	// If daemon and process both die, the next daemon opens new sockets.
	pid = b.Pid()
	b.Close()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, "the end", func() bool { return !alive(pid) })
	b.start()
	port = b.serve(Task{ID: "t1", Namespace: path, Task: server.Task{Networks: []string{"n1"}}})
	b.names("10.0.0.3")
	b.answers(path, port, "web.", "10.0.0.3")
}

// TestLabUpgrade: a daemon of another build replaces the process under load.
func TestLabUpgrade(t *testing.T) {
	b := newBed(t)
	path := b.namespace("t1")
	task := Task{ID: "t1", Namespace: path, Task: server.Task{Networks: []string{"n1"}, NoMachineServers: true}}
	port := b.serve(task)
	b.names("10.0.0.1")
	load := startLoad(path, port, "10.0.0.1")
	old := []int{b.Pid()}
	for range 3 {
		b.Close()
		b.rebuild()
		b.start()
		if b.Pid() == old[len(old)-1] {
			t.Fatal("the process of another build was kept")
		}
		if got := b.serve(task); got != port {
			t.Errorf("the port was %d and is %d", port, got)
		}
		old = append(old, b.Pid())
	}
	for _, pid := range old[:len(old)-1] {
		waitUntil(t, "the replaced process ends", func() bool { return !alive(pid) })
	}
	load.end(t, "over three upgrades")
	b.names("10.0.0.2")
	b.answers(path, port, "web.", "10.0.0.2")
}

// rebuild makes all running processes appear to the next daemon as another build.
func (b *bed) rebuild() {
	b.t.Helper()
	paths, err := filepath.Glob(filepath.Join(b.cfg.Dir, "*"+sidecar.SocketSuffix))
	if err != nil {
		b.t.Fatal(err)
	}
	running := 0
	for _, path := range paths {
		moved := strings.TrimSuffix(path, sidecar.SocketSuffix) + ".real"
		err := os.Rename(path, moved)
		if errors.Is(err, fs.ErrNotExist) {
			continue // a process that was replaced before has ended meanwhile, and taken its socket away
		}
		if err != nil {
			b.t.Fatal(err)
		}
		running++
		l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
		if err != nil {
			b.t.Fatal(err)
		}
		go relabel(l, moved)
	}
	if running == 0 {
		b.t.Fatal("no process runs")
	}
}

// relabel forwards a daemon's requests to a process, and replaces the build id in its answer.
func relabel(l *net.UnixListener, moved string) {
	defer l.Close()
	front, err := l.AcceptUnix()
	if err != nil {
		return
	}
	back, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: moved, Net: "unix"})
	if err != nil {
		return
	}
	f, p := sidecar.Conn{UnixConn: front}, sidecar.Conn{UnixConn: back}
	defer f.Close()
	defer p.Close()
	for {
		var r request
		fds, err := f.Receive(&r)
		if err != nil {
			return
		}
		var out reply
		if p.Send(r, fds...) != nil {
			return
		}
		back, err := p.Receive(&out)
		if err != nil {
			return
		}
		out.Build += " of another time"
		if out.Protocol == 0 {
			out.Build = ""
		}
		if f.Send(out, back...) != nil {
			return
		}
		sidecar.CloseAll(append(fds, back...))
	}
}

// TestLabForwarding: the host's name servers are asked from the host's namespace, and a task's own servers from the
// task's. A task without access to the outside reaches only the latter. The host's resolv.conf changes while
// the process has no task.
func TestLabForwarding(t *testing.T) {
	b := newBed(t)
	if err := os.WriteFile(b.cfg.ResolvConf, []byte("nameserver 127.0.0.99\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	machine := answering(t, "", "127.0.0.99:53", "192.0.2.1")
	defer machine()
	own := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.99:53")}
	for i, c := range []struct {
		task server.Task
		want string
	}{
		{server.Task{}, "192.0.2.1"},
		{server.Task{NoMachineServers: true}, "SERVFAIL"},
		{server.Task{Servers: own}, "192.0.2.2"},
		{server.Task{Servers: own, NoMachineServers: true}, "192.0.2.2"},
	} {
		path := b.namespace(fmt.Sprint("f", i))
		inside := answering(t, path, "127.0.0.99:53", "192.0.2.2")
		port := b.serve(Task{ID: fmt.Sprint("f", i), Namespace: path, Task: c.task})
		b.answers(path, port, "elsewhere.example.", c.want)
		inside()
	}
}

// answering is a name server that answers everything with an address.
func answering(t *testing.T, namespace, at, addr string) (stop func()) {
	t.Helper()
	udp, err := netnstest.ListenPacket(t.Context(), namespace, "udp", at)
	if err != nil {
		t.Fatal(err)
	}
	tcp, err := netns.Listen(t.Context(), namespace, "tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	handle := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.Answer = []dns.RR{
			&dns.A{
				Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET},
				A:   net.ParseIP(addr).To4(),
			},
		}
		_ = w.WriteMsg(m) // a client that has disconnected is no error
	})
	servers := []*dns.Server{{PacketConn: udp, Handler: handle}, {Listener: tcp, Handler: handle}}
	for _, s := range servers {
		started := make(chan struct{})
		s.NotifyStartedFunc = func() { close(started) }
		go func() { _ = s.ActivateAndServe() }() // until it is shut down
		<-started
	}
	return func() {
		for _, s := range servers {
			if err := s.Shutdown(); err != nil {
				t.Error(err)
			}
		}
	}
}

// TestLabNamespaceGone: open sockets do not keep a deleted namespace alive.
func TestLabNamespaceGone(t *testing.T) {
	b := newBed(t)
	path := b.namespace("t1")
	b.serve(Task{ID: "t1", Namespace: path})
	if err := netns.Delete(path); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, "the process lets go", func() bool {
		n, err := b.Counts(t.Context())
		return err == nil && n.Tasks == 0
	})
	if err := netns.Create(path); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Serve(t.Context(), Task{ID: "t1", Namespace: path}); err == nil {
		t.Error("a namespace whose loopback link is down was taken")
	}
	loopbackUp(t, path)
	b.serve(Task{ID: "t1", Namespace: path}) // the new one's own
	// A process ends when its socket is deleted.
	pid := b.Pid()
	b.Close()
	if err := os.RemoveAll(b.cfg.Dir); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, "a process without a socket ends", func() bool { return !alive(pid) })
	b.start()
}
