package resolver

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dns/zone"
	"shoal/overlay/netns"
)

// peer is a connected process.
type peer struct {
	wire
	path  string
	hello reply
	watch wire
}

// ask sends one request and reads the answer. The error is one of the connection; an error of the process is in the
// reply.
func (p *peer) ask(r request, fds ...int) (reply, []int, error) {
	var out reply
	if err := p.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return out, nil, err
	}
	if err := p.write(r, fds...); err != nil {
		return out, nil, fmt.Errorf("name server's process, %s: %w", r.Op, err)
	}
	received, err := p.read(&out)
	if err != nil {
		closeAll(received)
		return out, nil, fmt.Errorf("name server's process, %s: %w", r.Op, err)
	}
	return out, received, nil
}

func (p *peer) close() {
	p.Close()
	if p.watch.UnixConn != nil {
		p.watch.Close()
	}
}

// awaitExit waits until the process has ended, which closes the connection.
func (p *peer) awaitExit(within time.Duration) error {
	if err := p.SetDeadline(time.Now().Add(within)); err != nil {
		return err
	}
	var nothing [1]byte
	if _, err := p.Read(nothing[:]); errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("name server's process %d does not end", p.hello.Pid)
	}
	return nil
}

// call sends a request. If the process does not answer, call replaces it and tries once more. The caller holds c.mu.
func (c *Client) call(r request, fds ...int) (reply, []int, error) {
	var err error
	for range 2 {
		if err = c.ensurePeer(); err != nil {
			return reply{}, nil, err
		}
		var out reply
		var received []int
		if out, received, err = c.peer.ask(r, fds...); err == nil {
			return out, received, refusal(r, out)
		}
		c.fail(err)
	}
	return reply{}, nil, err
}

// callCurrent sends a request that is valid for the current process only, so it is not repeated with another one.
func (c *Client) callCurrent(r request) (reply, error) {
	out, _, err := c.peer.ask(r)
	if err != nil {
		c.fail(err)
		return out, err
	}
	return out, refusal(r, out)
}

func refusal(r request, out reply) error {
	if out.Error != "" {
		return fmt.Errorf("the name server's process refuses, %s: %s", r.Op, out.Error)
	}
	return nil
}

// fail disconnects from a process that does not answer. It kills one that timed out, because a stuck process would
// still take questions from the shared sockets.
func (c *Client) fail(err error) {
	c.cfg.Logger.Error("the name server's process does not answer", "pid", c.peer.hello.Pid, "error", err)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		if err := unix.Kill(c.peer.hello.Pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			c.cfg.Logger.Error("a name server that is stuck stays", "pid", c.peer.hello.Pid, "error", err)
		}
	}
	c.disconnect()
}

func (c *Client) disconnect() {
	if c.peer != nil {
		c.peer.close()
		c.peer = nil
	}
}

// ensurePeer connects to a process if there is no connection. It keeps a running process of the same build. From all
// others it takes over what is missing, and then ends them. If there is none to keep, it starts one. The caller holds
// c.mu.
func (c *Client) ensurePeer() error {
	if c.peer != nil {
		return nil
	}
	select {
	case <-c.closing:
		return errors.New("the name server's process is not this daemon's any more")
	default:
	}
	peers, err := c.reachable()
	if err != nil {
		return err
	}
	keep := slices.IndexFunc(
		peers, func(p *peer) bool { return p.hello.Protocol == protocol && p.hello.Build == build() })
	for i, p := range peers {
		if err := c.takeOver(p, i == keep || keep < 0); err != nil {
			c.cfg.Logger.Error("a name server does not say what it has", "pid", p.hello.Pid, "error", err)
		}
	}
	if keep >= 0 {
		c.peer = peers[keep]
	} else {
		c.peer, err = c.spawn()
	}
	if err == nil {
		err = c.sendState()
	}
	if err != nil {
		c.disconnect()
		for _, p := range peers {
			p.close()
		}
		return err
	}
	c.quitOthers(peers)
	return c.watchPeer()
}

// quitOthers ends all processes except c.peer.
func (c *Client) quitOthers(peers []*peer) {
	for _, p := range peers {
		if p == c.peer {
			continue
		}
		if _, _, err := p.ask(request{Op: opQuit}); err != nil {
			c.cfg.Logger.Error("an earlier name server does not go", "pid", p.hello.Pid, "error", err)
		}
		p.close()
	}
}

// reachable connects to the processes whose sockets are in the directory, and removes the sockets of dead processes.
func (c *Client) reachable() (peers []*peer, err error) {
	paths, err := filepath.Glob(filepath.Join(c.cfg.Dir, "*"+socketSuffix))
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		p, err := c.connect(path)
		if err == nil {
			peers = append(peers, p)
			continue
		}
		if errors.Is(err, unix.ECONNREFUSED) { // the process is dead
			err = os.Remove(path)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			c.cfg.Logger.Warn("a name server of an earlier time does not answer", "socket", path, "error", err)
		}
	}
	return peers, nil
}

func (c *Client) connect(path string) (*peer, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, err
	}
	return c.greet(wire{conn}, path)
}

func (c *Client) greet(w wire, path string) (*peer, error) {
	p := &peer{wire: w, path: path}
	var err error
	if p.hello, _, err = p.ask(request{Op: opHello, Machine: c.cfg.ResolvConf}); err != nil {
		p.close()
		return nil, err
	}
	p.path = filepath.Join(c.cfg.Dir, fmt.Sprint(p.hello.Pid, socketSuffix))
	return p, nil
}

// takeOver copies from a process the task sockets that the daemon does not have, and with names its names.
func (c *Client) takeOver(p *peer, names bool) error {
	for _, t := range p.hello.Tasks {
		at, there := netns.Identify(t.Namespace)
		if held := c.tasks[t.ID]; !there || held != nil && held.at == at {
			continue
		}
		out, fds, err := p.ask(request{Op: opSockets, ID: t.ID})
		if err == nil {
			err = refusal(request{Op: opSockets}, out)
		}
		if err == nil && len(fds) != socketsOfTask {
			err = fmt.Errorf("%d sockets of task %s", len(fds), t.ID)
		}
		if err != nil {
			closeAll(fds)
			return err
		}
		adopted := &task{Task: t, fds: [socketsOfTask]int(fds), at: at}
		if adopted.port, err = portOf(fds[1]); err != nil {
			adopted.close()
			return err
		}
		c.tasks[t.ID] = adopted
	}
	if !names {
		return nil
	}
	return c.readNames(p)
}

func (c *Client) readNames(p *peer) error {
	var m zone.Model
	for more := true; more; {
		out, _, err := p.ask(request{Op: opTable, From: len(m.Networks)})
		if err == nil {
			err = refusal(request{Op: opTable}, out)
		}
		if err != nil {
			return err
		}
		m.Networks, more = append(m.Networks, out.Networks...), out.More && len(out.Networks) > 0
	}
	if len(m.Networks) > 0 || p.hello.Build == build() {
		c.model = m
	}
	return nil
}

// sendState sends the process what it lacks: first the names, then the sockets, so that it never answers without the
// names.
func (c *Client) sendState() error {
	p := c.peer
	has := map[string]bool{}
	for _, t := range p.hello.Tasks {
		has[t.ID] = true
	}
	if p.hello.Tasks == nil { // the process is new
		parts := split(zone.Diff(zone.Model{}, c.model))
		for i, part := range parts {
			out, _, err := p.ask(request{Op: opNames, Changes: part, More: i < len(parts)-1})
			if err = errors.Join(err, refusal(request{Op: opNames}, out)); err != nil {
				return err
			}
		}
	}
	for id, t := range c.tasks {
		if has[id] {
			continue
		}
		out, _, err := p.ask(request{Op: opServe, Task: &t.Task}, t.fds[:]...)
		if err != nil {
			return err
		}
		if out.Error != "" { // the task's namespace is gone
			c.cfg.Logger.Warn("a task is left without its name server", "task", id, "error", out.Error)
			t.close()
			delete(c.tasks, id)
		}
	}
	return nil
}

// spawn starts a process in a session of its own, so that it survives the daemon. Its environment is empty, because
// it needs nothing of the daemon's.
func (c *Client) spawn() (*peer, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("connection to the name server: %w", err)
	}
	parent, child := os.NewFile(uintptr(pair[0]), "name server"), os.NewFile(uintptr(pair[1]), "daemon")
	defer parent.Close()
	defer child.Close()
	cmd := exec.Command(c.cfg.Program, Command, c.cfg.Dir)
	cmd.Args[0] = "shoald"
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.ExtraFiles = "/", []string{}, os.Stderr, []*os.File{child}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the name server: %w", err)
	}
	go func() { _ = cmd.Wait() }() // reaps the child while this daemon runs
	conn, err := net.FileConn(parent)
	if err != nil {
		return nil, fmt.Errorf("connection to the name server: %w", err)
	}
	p, err := c.greet(wire{conn.(*net.UnixConn)}, "")
	if err != nil {
		return nil, errors.Join(fmt.Errorf("the name server does not start: %w", err), cmd.Process.Kill())
	}
	c.cfg.Logger.Info("the name server runs", "pid", p.hello.Pid)
	return p, nil
}

// watchPeer starts a new process as soon as the current one ends.
func (c *Client) watchPeer() error {
	p := c.peer
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: p.path, Net: "unix"})
	if err != nil {
		c.disconnect()
		return fmt.Errorf("watch the name server: %w", err)
	}
	p.watch = wire{conn}
	if err := p.watch.write(request{Op: opWatch}); err != nil {
		c.disconnect()
		return fmt.Errorf("watch the name server: %w", err)
	}
	c.watches.Go(func() {
		for err := error(nil); err == nil; { // the process answers once, then the read blocks until it ends
			_, err = p.watch.read(&reply{})
		}
		c.revive(p)
	})
	return nil
}

// reviveAfter is the time between two tries to start a process.
const reviveAfter = 200 * time.Millisecond

// revive starts another process after the given one has ended. It repeats until it succeeds or the client closes.
func (c *Client) revive(dead *peer) {
	for {
		c.mu.Lock()
		select {
		case <-c.closing:
			c.mu.Unlock()
			return
		default:
		}
		if c.peer == dead {
			c.cfg.Logger.Error("the name server has ended and is started again", "pid", dead.hello.Pid)
			c.disconnect()
		}
		err := c.ensurePeer()
		c.mu.Unlock()
		if err == nil {
			return
		}
		c.cfg.Logger.Error("names are not answered", "error", err)
		select {
		case <-c.closing:
			return
		case <-time.After(reviveAfter):
		}
	}
}
