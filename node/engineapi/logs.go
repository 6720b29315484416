package engineapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal/node/logs"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// logPoll is the pause between two reads of a followed log.
const logPoll = 100 * time.Millisecond

// writerTimeout bounds the wait for the last output of a container that has ended.
const writerTimeout = 2 * time.Second

// containerLogs sends a container's log. With follow=1 it also sends new output until the container exits.
func (a *API) containerLogs(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	options, err := logs.ParseOptions(r)
	if err != nil {
		return err
	}
	c, err := a.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	defer a.followers.add(c.ID)()
	if c.State == runtime.Exited {
		logfile.AwaitWriter(c.LogPath, writerTimeout)
	}
	log := logfile.NewReader(c.LogPath)
	defer log.Close()
	if options.Tail >= 0 {
		if err := log.Tail(options.Tail); err != nil {
			return err
		}
	}
	out, err := logs.NewWriter(w, r, options, c.TTY)
	if err != nil {
		return err
	}
	if err = sendNew(log, out); err == nil && options.Follow {
		err = a.followLog(r, c, log, out)
	}
	if err != nil {
		return out.Fail(err)
	}
	return nil
}

// followLog sends new entries until the container exits, also if it is restarted at once.
func (a *API) followLog(r *http.Request, c runtime.Status, log *logfile.Reader, out *logs.Writer) error {
	running, end := context.WithCancel(r.Context())
	defer end()
	exit, err := a.cfg.Runtime.Await(running, c.ID, container.WaitConditionNextExit)
	if now, gone := a.cfg.Runtime.Get(running, c.ID); err != nil || gone != nil || now.State == runtime.Exited {
		end()
	} else {
		go func() { _, _ = exit(running); end() }()
	}
	tick := time.NewTicker(logPoll)
	defer tick.Stop()
	for ended := false; !ended; {
		select {
		case <-running.Done():
			if ended = true; r.Context().Err() == nil {
				logfile.AwaitWriter(c.LogPath, writerTimeout)
			}
		case <-tick.C:
		}
		if err := sendNew(log, out); err != nil || out.Over() {
			return err
		}
	}
	return nil
}

// followers has the requests that follow logs. Clients such as Compose stop reading a log when they hear of the
// container's exit, so they hear of it after the last line.
type followers struct {
	mu sync.Mutex
	// done has a channel for each request, which is closed with its end.
	done map[chan struct{}]follower
}

type follower struct {
	container string
	since     time.Time
}

// add notes a request until end is called.
func (f *followers) add(containerID string) (end func()) {
	done := make(chan struct{})
	f.mu.Lock()
	defer f.mu.Unlock()
	f.done[done] = follower{containerID, time.Now()}
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.done, done)
		close(done)
	}
}

// await returns when the requests have ended that followed a container at its exit. It waits no longer than
// writerTimeout after the exit, since a client may have stopped reading.
func (f *followers) await(ctx context.Context, containerID string, exit time.Time) {
	f.mu.Lock()
	var open []chan struct{}
	for done, of := range f.done {
		if of.container == containerID && of.since.Before(exit) {
			open = append(open, done)
		}
	}
	f.mu.Unlock()
	ctx, cancel := context.WithDeadline(ctx, exit.Add(writerTimeout))
	defer cancel()
	for _, done := range open {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}

// sendNew sends the entries from the reader's position to the present end of the log.
func sendNew(log *logfile.Reader, out *logs.Writer) error {
	for {
		e, err := log.Next()
		if errors.Is(err, io.EOF) {
			return out.Flush()
		}
		if err == nil {
			err = out.Add(e, "")
		}
		if err != nil {
			return err
		}
	}
}
