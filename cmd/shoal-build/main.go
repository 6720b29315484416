// Command shoal-build runs BuildKit and its Dockerfile frontend on the node's containerd. shoald starts it when a
// client runs docker build, and forwards the client's requests to it (see package protocol). It never creates networks
// or reads the node's settings. It requests both from shoald.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/sirupsen/logrus"

	"shoal/node/builder/protocol"
)

// endTimeout is how long builds may take to end before the program exits without them.
const endTimeout = 10 * time.Second

func main() {
	if input, err := os.Stdin.Stat(); len(os.Args) > 1 || err != nil || input.Mode()&fs.ModeNamedPipe == 0 {
		fmt.Fprintln(os.Stderr, "shoal-build is not run directly: shoald starts it for docker build")
		os.Exit(2)
	}
	// Below errors, BuildKit logs the commands of steps, which have build arguments in them.
	logrus.SetLevel(logrus.ErrorLevel)
	logrus.SetFormatter(logFormat{&logrus.TextFormatter{DisableTimestamp: true}})
	// A message to a shoald that has died must not kill this program before it has ended the steps.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// logFormat leaves out the error by which BuildKit notices that a client has closed its session, as each one does.
type logFormat struct{ logrus.Formatter }

func (f logFormat) Format(e *logrus.Entry) ([]byte, error) {
	if e.Message == "healthcheck failed fatally" {
		return nil, nil
	}
	return f.Formatter.Format(e)
}

func run() error {
	var start protocol.Start
	if err := json.NewDecoder(os.Stdin).Decode(&start); err != nil {
		return fmt.Errorf("read the startup message from shoald: %w", err)
	}
	if start.Version != protocol.Version {
		return errors.New("the versions of shoald and shoal-build differ: install the same version of both, and " +
			"restart shoald")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // however it ends
		stop()
	}()
	context.AfterFunc(ctx, func() {
		time.Sleep(endTimeout)
		fmt.Fprintln(os.Stderr, "timed out waiting for builds to finish")
		os.Exit(1)
	})
	// systemd protects shoald from the OOM killer, and builds must not inherit that. Raising it needs no privilege.
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0); err != nil && !os.IsPermission(err) {
		return err
	}
	lock, err := lockDir(start.StateDir)
	if err != nil {
		return err
	}
	defer lock.Close()
	return serve(ctx, start)
}

// lockDir waits for the shoal-build of an earlier shoald, which ends within endTimeout.
func lockDir(path string) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(dir.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), dir.Close())
	}
	return dir, nil
}

// serve answers shoald until ctx ends.
func serve(ctx context.Context, start protocol.Start) error {
	if err := sweep(start); err != nil {
		return err
	}
	e, err := newEngine(ctx, start)
	if err != nil {
		return err
	}
	listener, err := protocol.Listen(filepath.Join(start.ExecDir, protocol.BuilderSocket))
	if err != nil {
		return errors.Join(err, e.close())
	}
	server := &http.Server{Handler: e.routes(), ReadHeaderTimeout: time.Minute}
	context.AfterFunc(ctx, func() { _ = server.Close() }) // Serve returns the reason
	fmt.Print(protocol.Ready)
	if err = server.Serve(listener); errors.Is(err, http.ErrServerClosed) {
		err = nil
	}
	return errors.Join(err, e.close(), sweep(start))
}
