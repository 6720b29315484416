package sidecar

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// callTimeout bounds the time for one reply. A process that takes longer is stuck, and the Supervisor replaces it.
const callTimeout = 5 * time.Second

// Process is a connected helper process.
type Process struct {
	Hello
	// Greeting is the whole reply to OpHello.
	Greeting json.RawMessage

	conn, watch Conn
}

// Call sends a request, decodes the response into reply, and returns the descriptors that came with the response. The
// error is about the connection. The helper reports its own errors in the reply.
func (p *Process) Call(request, reply any, fds ...int) ([]int, error) {
	if err := p.conn.SetDeadline(time.Now().Add(callTimeout)); err != nil {
		return nil, err
	}
	if err := p.conn.Send(request, fds...); err != nil {
		return nil, fmt.Errorf("send a request to the helper process: %w", err)
	}
	received, err := p.conn.Receive(reply)
	if err != nil {
		CloseAll(received)
		return nil, fmt.Errorf("read the reply of the helper process: %w", err)
	}
	return received, nil
}

func (p *Process) quit() error {
	_, err := p.Call(request{OpQuit}, &struct{}{})
	return err
}

func (p *Process) close() {
	p.conn.close()
	p.watch.close()
}

// awaitExit waits until the process has exited, which closes the connection.
func (p *Process) awaitExit(within time.Duration) error {
	if err := p.conn.SetDeadline(time.Now().Add(within)); err != nil {
		return err
	}
	var nothing [1]byte
	if _, err := p.conn.Read(nothing[:]); errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("helper process %d did not exit within %s", p.Pid, within)
	}
	return nil
}

func dial(path string) (Conn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path, Net: "unix"})
	return Conn{conn}, err
}

// find connects to the processes whose sockets are in the directory, and removes the sockets of dead processes.
func (s *Supervisor) find() (found []*Process, err error) {
	paths, err := filepath.Glob(filepath.Join(s.cfg.Dir, "*"+SocketSuffix))
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		p, err := s.adopt(path)
		if err == nil {
			found = append(found, p)
			continue
		}
		if errors.Is(err, unix.ECONNREFUSED) { // the process is dead
			err = os.Remove(path)
		}
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			s.cfg.Logger.Warn("failed to connect to an existing helper process", "socket", path, "error", err)
		}
	}
	return found, nil
}

func (s *Supervisor) adopt(path string) (*Process, error) {
	conn, err := dial(path)
	if err != nil {
		return nil, err
	}
	who, err := conn.peer()
	if err != nil {
		conn.close()
		return nil, err
	}
	p, err := s.greet(conn, int(who.Pid))
	if errors.Is(err, os.ErrDeadlineExceeded) && who.Pid > 0 { // a stuck process would keep its ports
		err = errors.Join(err, unix.Kill(int(who.Pid), unix.SIGKILL))
	}
	return p, err
}

// greet takes the process ID from the kernel and not from the reply, because the Supervisor may kill that process.
func (s *Supervisor) greet(conn Conn, pid int) (*Process, error) {
	p := &Process{conn: conn}
	_, err := p.Call(s.cfg.Hello, &p.Greeting)
	if err == nil {
		err = json.Unmarshal(p.Greeting, &p.Hello)
	}
	if err != nil {
		p.close()
		return nil, err
	}
	if pid > 0 { // the kernel reports 0 for a process in another PID namespace
		p.Pid = pid
	}
	return p, nil
}

// spawn starts a process in a new session, so that it survives the daemon. Its environment is empty, because it needs
// nothing of the daemon's.
func (s *Supervisor) spawn() (*Process, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("create a connection to the %s process: %w", s.cfg.Command, err)
	}
	parent, child := os.NewFile(uintptr(pair[0]), s.cfg.Command), os.NewFile(uintptr(pair[1]), "daemon")
	defer func() { _, _ = parent.Close(), child.Close() }() // the connection and the process have their own copies
	cmd := exec.Command(s.cfg.Program, s.cfg.Command, s.cfg.Dir)
	cmd.Args[0] = "shoald"
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.ExtraFiles = "/", []string{}, os.Stderr, []*os.File{child}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	start := cmd.Start
	if s.cfg.Start != nil {
		start = func() error { return s.cfg.Start(cmd.Start) }
	}
	if err := start(); err != nil {
		return nil, fmt.Errorf("start the %s process: %w", s.cfg.Command, err)
	}
	go func() { _ = cmd.Wait() }() // reaps the child while this daemon runs
	conn, err := net.FileConn(parent)
	if err != nil {
		return nil, fmt.Errorf("create a connection to the %s process: %w", s.cfg.Command, err)
	}
	p, err := s.greet(Conn{conn.(*net.UnixConn)}, cmd.Process.Pid)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start the %s process: %w", s.cfg.Command, err), cmd.Process.Kill())
	}
	s.cfg.Logger.Info("started the helper process", "pid", p.Pid)
	return p, nil
}
