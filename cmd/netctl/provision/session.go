// Package provision installs, upgrades, reboots and uninstalls Shoal's servers, through the user's own ssh command. It
// runs the steps in server.sh as root, and calls each server's API through the same connection, so that join tokens and
// unlock keys never appear on a command line.
//
// The package keeps no progress on this computer. Each run reads the state of the servers and does what is missing. It
// never changes a firewall, and never deletes a volume.
package provision

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"

	"golang.org/x/sync/errgroup"
)

// concurrency limits the servers that run a step at the same time.
const concurrency = 10

// Config is what all operations need.
type Config struct {
	// Directories are searched for packages.
	Directories []string
	// Out receives the progress.
	Out io.Writer
	// Password asks the user for the sudo password of an SSH destination.
	Password func(ctx context.Context, destination string) (string, error)
}

// session is one run of a command.
type session struct {
	Config
	servers []*server
	// sockets is the directory for ssh's control sockets. It is empty on Windows, whose ssh has none.
	sockets string
	// connections counts the logins, and names their control sockets.
	connections int
	// password is the sudo password that worked last.
	password string
	outMu    sync.Mutex
}

// withSession runs an operation, and then closes all SSH connections.
func withSession(ctx context.Context, config Config, operation func(*session) error) (err error) {
	s := &session{Config: config}
	if runtime.GOOS != "windows" {
		// The default temporary directory of macOS is too long for the path of a socket.
		if s.sockets, err = os.MkdirTemp("/tmp", "netctl"); err != nil {
			return err
		}
	}
	err = operation(s)
	if err != nil && ctx.Err() != nil {
		err = errors.New("interrupted: run the same command again to continue")
	}
	for _, srv := range s.servers {
		srv.close()
	}
	return errors.Join(err, os.RemoveAll(s.sockets))
}

func (s *session) printf(format string, args ...any) {
	s.outMu.Lock()
	defer s.outMu.Unlock()
	fmt.Fprintf(s.Out, format+"\n", args...)
}

// each calls step for all servers concurrently, and returns all errors, so that the user can fix them together.
func each(servers []*server, step func(*server) error) error {
	var group errgroup.Group
	group.SetLimit(concurrency)
	errs := make([]error, len(servers))
	for i, srv := range servers {
		group.Go(func() error {
			if err := step(srv); err != nil {
				errs[i] = fmt.Errorf("%s: %w", srv, err)
			}
			return nil
		})
	}
	return errors.Join(group.Wait(), errors.Join(errs...))
}
