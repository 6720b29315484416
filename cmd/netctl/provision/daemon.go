package provision

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"shoal/internal/wait"
)

// maxRestarts is the number of exits after which a daemon counts as broken.
const maxRestarts = 2

var errCrashing = errors.New("shoald keeps exiting")

// install installs cached packages and starts the daemon. It then waits until check succeeds, or the daemon crashes.
func (s *server) install(ctx context.Context, files []string, timeout time.Duration,
	check func(context.Context) error) error {
	if err := s.runPackageManager(ctx, append([]string{"install"}, files...)...); err != nil {
		return fmt.Errorf("the installation failed:\n    %w", err)
	}
	s.transport.CloseIdleConnections()
	watched, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() { stop(s.watchRestarts(watched)) }()
	err := poll(watched, timeout, func() error { return check(watched) })
	if err == nil {
		return nil
	}
	if errors.Is(context.Cause(watched), errCrashing) {
		err = errCrashing
	}
	journal, journalErr := s.run(ctx, "journal")
	if journalErr != nil {
		return err
	}
	return fmt.Errorf("%w. The log of shoald ends with:%s", err, indent("\n"+journal))
}

// watchRestarts returns errCrashing when systemd has restarted the daemon repeatedly, or nil at the end of ctx.
func (s *server) watchRestarts(ctx context.Context) error {
	first := -1
	for wait.Sleep(ctx, 2*time.Second) == nil {
		out, runErr := s.run(ctx, "restarts")
		count, err := strconv.Atoi(out)
		switch {
		case runErr != nil || err != nil: // the health check reports a broken connection
		case first < 0:
			first = count
		case count-first >= maxRestarts:
			return errCrashing
		}
	}
	return nil
}
