package sidecar

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/test/framework/stall"
)

// TestMain also runs the helper process. Its command is "counter" followed by its protocol version.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && strings.HasPrefix(os.Args[1], "counter") {
		protocol, err := strconv.Atoi(strings.TrimPrefix(os.Args[1], "counter"))
		var helper Helper = &counter{protocol: protocol}
		if protocol == idlerProtocol {
			helper = &idler{counter{protocol: protocol}, os.Args[2]}
		}
		if err == nil {
			err = Main(os.Args[2], helper, slog.Default())
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// message is the request and the reply of the counter.
type message struct {
	Hello
	Op    string
	Value int64
}

// counter is a Helper whose state is one number. Every reply contains the number.
type counter struct {
	protocol int
	value    atomic.Int64
	// A lingering counter retires on OpQuit, and never finishes.
	lingering, retiring atomic.Bool
}

func (c *counter) Handle(conn Conn) (bool, error) {
	var r message
	if _, err := conn.Receive(&r); err != nil {
		return false, err
	}
	if r.Op == "set" {
		c.value.Store(r.Value)
	}
	if r.Op == "linger" {
		c.lingering.Store(true)
	}
	if r.Op == OpQuit {
		c.retiring.Store(c.lingering.Load())
	}
	hello := NewHello(c.protocol)
	hello.Retiring = c.retiring.Load()
	return r.Op == OpQuit, conn.Send(message{Hello: hello, Value: c.value.Load()})
}

func (*counter) Check() {}

func (c *counter) Retire() { c.retiring.Store(true) }

func (c *counter) Release() {
	if c.lingering.Load() {
		time.Sleep(time.Hour)
	}
}

// daemon supervises a counter, and keeps a copy of its number.
type daemon struct {
	*Supervisor
	t     *testing.T
	mu    sync.Mutex
	value int64
	// afterState is called after a process has received the state.
	afterState func(p *Process)
}

// socketDir returns a directory whose path is short enough for sockets.
func socketDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "sidecar")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return dir
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newDaemon(t *testing.T, dir string, protocol int) *daemon {
	d := &daemon{t: t}
	d.Supervisor = New(Config{
		Dir: dir, Program: "/proc/self/exe", Command: fmt.Sprint("counter", protocol), Protocol: protocol,
		Hello: message{Op: OpHello}, ReleaseTimeout: 10 * time.Second, Handover: d, Lock: &d.mu,
		SendToRetiring: d.SendState, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	t.Cleanup(func() { must(t, d.Quit()) })
	return d
}

func (d *daemon) ReadState(p *Process, obsolete bool) error {
	var reply message
	_, err := p.Call(message{Op: "get"}, &reply)
	if err == nil && !obsolete {
		d.value = reply.Value
	}
	return err
}

func (d *daemon) SendState(p *Process) error {
	_, err := p.Call(message{Op: "set", Value: d.value}, &message{})
	if d.afterState != nil {
		d.afterState(p)
	}
	return err
}

// call returns the reply of the process.
func (d *daemon) call(op string, value int64) (reply message) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	must(d.t, d.Call(message{Op: op, Value: value}, &reply))
	d.value = reply.Value
	return reply
}

func waitUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	for timeout := stall.After(30 * time.Second); !done(); time.Sleep(10 * time.Millisecond) {
		if timeout.Expired() {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func awaitExit(t *testing.T, pid int) {
	t.Helper()
	waitUntil(t, "the process exits", func() bool { return unix.Kill(pid, 0) != nil })
}

func TestNextDaemonAdoptsTheProcess(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	first := newDaemon(t, dir, 1)
	before := first.call("set", 7)
	if session, err := unix.Getsid(before.Pid); err != nil || session != before.Pid {
		t.Errorf("process %d is in session %d, want its own: %v", before.Pid, session, err)
	}
	first.Close()
	if err := first.Connect(); err == nil {
		t.Error("a closed Supervisor connected again")
	}
	if after := newDaemon(t, dir, 1).call("get", 0); after != before {
		t.Errorf("the next daemon got %+v, want %+v", after, before)
	}
}

func TestUpgradeReplacesTheProcess(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	old := newDaemon(t, dir, 1)
	before := old.call("set", 7)
	old.Close()
	if after := newDaemon(t, dir, 2).call("get", 0); after.Protocol != 2 || after.Value != 7 {
		t.Errorf("got %+v, want protocol 2 and value 7", after)
	}
	awaitExit(t, before.Pid)
}

func TestDeadProcessIsRestarted(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, socketDir(t), 1)
	pid := d.call("set", 7).Pid
	must(t, unix.Kill(pid, unix.SIGKILL))
	waitUntil(t, "another process runs without a request", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.Current() != nil && d.Current().Pid != pid
	})
	if got := d.call("get", 0).Value; got != 7 {
		t.Errorf("the new process has the value %d, want 7", got)
	}
}

// failingHandover rejects the first states, so that the attempts to restart the process fail.
type failingHandover struct {
	Handover
	failures int
}

func (h *failingHandover) SendState(p *Process) error {
	if h.failures == 0 {
		return h.Handover.SendState(p)
	}
	h.failures--
	return errors.New("failed on purpose")
}

func TestFailedRestartsAreRetriedAndRarelyLogged(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, socketDir(t), 1)
	var log strings.Builder
	d.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	pid := d.call("get", 0).Pid
	d.mu.Lock()
	d.cfg.Handover = &failingHandover{Handover: d, failures: 3}
	d.mu.Unlock()
	must(t, unix.Kill(pid, unix.SIGKILL))
	waitUntil(t, "another process runs", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.Current() != nil && d.Current().Pid != pid
	})
	if got := strings.Count(log.String(), "failed to restart"); got != 2 {
		t.Errorf("%d of 3 failures were logged, want 2:\n%s", got, &log)
	}
}

func TestStuckProcessIsReplaced(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, socketDir(t), 1)
	pid := d.call("set", 7).Pid
	must(t, unix.Kill(pid, unix.SIGSTOP))
	var stopped unix.Siginfo
	must(t, unix.Waitid(unix.P_PID, pid, &stopped, unix.WSTOPPED, nil))
	if got := d.call("get", 0); got.Pid == pid || got.Value != 7 {
		t.Errorf("got %+v, want the value 7 from another process than %d", got, pid)
	}
	awaitExit(t, pid)
}

func TestQuit(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	d := newDaemon(t, dir, 1)
	pid := d.call("get", 0).Pid
	must(t, d.Quit())
	awaitExit(t, pid)
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory was not removed: %v", err)
	}
}

func TestProcessExitsWithoutItsSocket(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	d := newDaemon(t, dir, 1)
	pid := d.call("get", 0).Pid
	d.Close()
	must(t, os.Remove(socketPath(dir, pid)))
	awaitExit(t, pid)
}

func (d *daemon) kill() {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	must(d.t, d.Kill())
}

// TestRetiringProcessIsNotAdopted rolls an upgrade back while the process of the first version still finishes its work.
func TestRetiringProcessIsNotAdopted(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	first := newDaemon(t, dir, 1)
	retiring := first.call("linger", 0).Pid
	defer first.kill()
	first.Close()
	upgraded := newDaemon(t, dir, 2)
	upgraded.call("set", 7)
	upgraded.Close()
	rolledBack := newDaemon(t, dir, 1)
	current := rolledBack.call("get", 0)
	if current.Pid == retiring || current.Value != 7 {
		t.Errorf("got %+v, want the value 7 from another process than %d", current, retiring)
	}
	if err := unix.Kill(retiring, 0); err != nil {
		t.Errorf("the retiring process did not keep running: %v", err)
	}
	rolledBack.kill()
	awaitExit(t, retiring)
	awaitExit(t, current.Pid)
}

// TestRetiringProcessReceivesChanges covers the three reasons for which a daemon can have a retiring process.
func TestRetiringProcessReceivesChanges(t *testing.T) {
	t.Parallel()
	upgrade := func(t *testing.T, d *daemon, _ int) *daemon {
		d.Close()
		return newDaemon(t, d.cfg.Dir, 2)
	}
	for name, replace := range map[string]func(*testing.T, *daemon, int) *daemon{
		"upgrade": upgrade,
		"restart after an upgrade": func(t *testing.T, d *daemon, pid int) *daemon {
			d = upgrade(t, d, pid)
			d.call("get", 0)
			return upgrade(t, d, pid)
		},
		"SIGTERM": func(t *testing.T, d *daemon, pid int) *daemon {
			must(t, unix.Kill(pid, unix.SIGTERM))
			waitUntil(t, "another process runs without a request", func() bool {
				d.mu.Lock()
				defer d.mu.Unlock()
				return d.Current() != nil && d.Current().Pid != pid
			})
			return d
		},
	} {
		t.Run(name, func(t *testing.T) {
			first := newDaemon(t, socketDir(t), 1)
			pid := first.call("linger", 0).Pid
			d := replace(t, first, pid)
			defer d.kill()
			d.call("set", 7)
			d.mu.Lock()
			defer d.mu.Unlock()
			d.CallRetiring(d.SendState)
			old, err := d.adopt(socketPath(d.cfg.Dir, pid))
			must(t, err)
			defer old.close()
			var reply message
			if _, err := old.Call(message{Op: "get"}, &reply); err != nil || reply.Value != 7 || !reply.Retiring {
				t.Errorf("the old process replied %+v (%v), want the value 7 while it retires", reply, err)
			}
		})
	}
}

// TestProcessThatRetiresBeforeTheWatchIsReplaced sends SIGTERM after the hello. The process accepts the connection of
// the watch only after it has closed the daemon's other connection.
func TestProcessThatRetiresBeforeTheWatchIsReplaced(t *testing.T) {
	t.Parallel()
	d := newDaemon(t, socketDir(t), 1)
	defer d.kill()
	var pid int
	d.afterState = func(p *Process) {
		d.afterState, pid = nil, p.Pid
		_, err := p.Call(message{Op: "linger"}, &message{})
		if err := errors.Join(err, unix.Kill(pid, unix.SIGTERM), p.awaitExit(time.Minute)); err != nil {
			t.Error(err)
		}
	}
	d.mu.Lock()
	err := d.Connect()
	d.mu.Unlock()
	must(t, err)
	waitUntil(t, "another process runs", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.Current() != nil && d.Current().Pid != pid
	})
}

func TestKill(t *testing.T) {
	t.Parallel()
	dir := socketDir(t)
	d := newDaemon(t, dir, 1)
	pid := d.call("set", 7).Pid
	must(t, unix.Kill(pid, unix.SIGSTOP))
	d.kill()
	awaitExit(t, pid)
	d.watches.Wait() // the watch would restart the process
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || d.Current() != nil {
		t.Errorf("after Kill, the sockets are %v (%v) and the process is %+v", left, err, d.Current())
	}
	if got := d.call("get", 0); got.Pid == pid || got.Value != 7 {
		t.Errorf("got %+v, want the value 7 from a new process", got)
	}
}

// fakeProcess accepts one connection like a process of the given build, and disconnects when it is sent a state. The
// channel receives the error that ends the connection otherwise.
func fakeProcess(t *testing.T, dir string, pid int, build string) <-chan error {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socketPath(dir, pid), Net: "unix"})
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	ended := make(chan error, 1)
	go func() {
		accepted, err := l.AcceptUnix()
		conn := Conn{accepted}
		defer conn.close()
		for err == nil {
			var r message
			if _, err = conn.Receive(&r); r.Op == "set" {
				return
			}
			if err == nil {
				err = conn.Send(Hello{Protocol: 1, Build: build, Pid: pid})
			}
		}
		ended <- err
	}()
	return ended
}

// TestFailureDisconnectsAllProcesses: when the process to keep does not take the state, no connection stays open to the
// others either.
func TestFailureDisconnectsAllProcesses(t *testing.T) {
	dir := socketDir(t)
	d := newDaemon(t, dir, 1)
	fakeProcess(t, dir, 1, build())
	other := fakeProcess(t, dir, 2, "of another build")
	if err := d.Connect(); err == nil {
		t.Fatal("a process that disconnects is kept")
	}
	select {
	case err := <-other:
		if !errors.Is(err, io.EOF) {
			t.Errorf("the other process reads %v", err)
		}
	case <-stall.Expiry(t, 10*time.Second):
		t.Error("the connection to the other process stays open")
	}
}
