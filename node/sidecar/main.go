package sidecar

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// parentFD is the file descriptor of the connection to the daemon that started the process.
const parentFD = 3

// Helper does the work of a helper process. Its methods are called concurrently.
type Helper interface {
	// Handle receives one request and sends the reply. quit is true after OpQuit.
	Handle(Conn) (quit bool, err error)
	// Check does periodic work.
	Check()
	// Release finishes the work in progress before the process exits. Another process may have taken over.
	Release()
}

// Lingerer is a Helper whose Release can take long. The daemon starts another process in the meantime.
type Lingerer interface {
	// Retire stops accepting work. Every later reply to OpHello and OpWatch must have Retiring set.
	Retire()
}

// Main runs a process that a Supervisor has started, until it receives OpQuit or SIGTERM, or its socket in dir is
// deleted. An idle Idler notices the deletion only after the next request or disconnection.
func Main(dir string, h Helper, logger *slog.Logger) error {
	control, err := Listen(dir)
	if err != nil {
		return err
	}
	return control.Serve(h, logger)
}

// Control is the control socket of a helper process. A process that drops its privileges calls Listen before that, and
// Serve afterwards.
type Control struct {
	path     string
	listener *net.UnixListener
	// user is the daemon's user.
	user int
}

// Listen creates the process's control socket in dir.
func Listen(dir string) (*Control, error) {
	path := socketPath(dir, os.Getpid())
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("remove the stale control socket: %w", err)
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("create the control socket: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return &Control{path, listener, os.Geteuid()}, nil
}

// Serve is the rest of Main.
func (c *Control) Serve(h Helper, logger *slog.Logger) error {
	defer func() { _ = c.listener.Close() }() // also removes the socket; a Supervisor removes one that stays
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGPIPE)
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ctx, quit := context.WithCancel(terminated)
	defer quit()
	// The end of this context closes the daemon's connections, which makes it look for a process that is not retiring.
	adopted, disown := context.WithCancel(context.Background())
	defer disown()
	var retirement sync.Mutex // a daemon that has seen Retiring must keep its next connection
	checks := newCheckTimer(h)
	serve := func(conn Conn) {
		defer checks.connected()()
		retirement.Lock()
		if adopted.Err() == nil {
			defer context.AfterFunc(adopted, conn.close)()
		}
		retirement.Unlock()
		c.serve(conn, h, checks, quit, logger)
	}
	inherited := os.NewFile(parentFD, "the daemon")
	if parent, err := net.FileConn(inherited); err == nil {
		_ = inherited.Close() // this copy would keep the connection open after disown
		go serve(Conn{parent.(*net.UnixConn)})
	}
	go func() {
		for {
			conn, err := c.listener.AcceptUnix()
			if err != nil {
				return // the process is exiting
			}
			go serve(Conn{conn})
		}
	}()
	for {
		select {
		case <-ctx.Done():
			if l, lingers := h.(Lingerer); lingers && terminated.Err() != nil {
				retirement.Lock()
				l.Retire()
				disown()
				retirement.Unlock()
			}
			stop() // a second SIGTERM ends a long Release
			h.Release()
			return nil
		case <-checks.C:
			if _, err := os.Lstat(c.path); errors.Is(err, os.ErrNotExist) {
				logger.Info("the helper process is exiting because its control socket was deleted")
				return nil
			}
			h.Check()
			checks.next()
		}
	}
}

// serve handles the daemon's requests on one connection. It rejects connections of other users.
func (c *Control) serve(conn Conn, h Helper, checks *checkTimer, quit func(), logger *slog.Logger) {
	defer conn.close()
	if who, err := conn.peer(); err != nil || int(who.Uid) != c.user {
		logger.Error("rejected a connection to the helper process from another Linux user", "user", who, "error", err)
		return
	}
	for {
		done, err := h.Handle(conn)
		checks.resume()
		if done {
			quit()
		}
		if err == nil || errors.Is(err, syscall.EPIPE) { // after a disconnect, the next read ends the loop
			continue
		}
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, net.ErrClosed) {
			logger.Warn("failed to handle a request from the daemon", "error", err)
		}
		return
	}
}
