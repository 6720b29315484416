package engineapi

import (
	"errors"
	"io"
	"net/http"
	"time"

	"shoal/node/logs"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// logPoll is the pause between two reads of a followed log.
const logPoll = 100 * time.Millisecond

// writerPatience bounds the wait for the last output of a container that has ended.
const writerPatience = 2 * time.Second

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
	if c.State == runtime.Exited {
		logfile.AwaitWriter(c.LogPath, writerPatience)
	}
	log := logfile.NewReader(c.LogPath)
	defer log.Close()
	if options.Tail >= 0 {
		if err := log.Tail(options.Tail); err != nil {
			return err
		}
	}
	out, err := logs.NewWriter(w, r, options, c.TTY)
	if err != nil || sendNew(log, out) != nil || !options.Follow {
		return nil //nolint:nilerr // the client or the log has gone, or all is sent
	}
	return a.followLog(r, c, log, out)
}

func (a *API) followLog(r *http.Request, c runtime.Status, log *logfile.Reader, out *logs.Writer) error {
	tick := time.NewTicker(logPoll)
	defer tick.Stop()
	for {
		select {
		case <-r.Context().Done():
			return nil
		case <-tick.C:
		}
		now, err := a.cfg.Runtime.Get(r.Context(), c.ID)
		ended := err != nil || now.State == runtime.Exited
		if ended {
			logfile.AwaitWriter(c.LogPath, writerPatience)
		}
		if sendNew(log, out) != nil || out.Over() || ended {
			return nil // the log, the client or the container has gone
		}
	}
}

// sendNew sends the entries from the reader's position to the present end of the log.
func sendNew(log *logfile.Reader, out *logs.Writer) error {
	for {
		e, err := log.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = out.Write(e, "")
		}
		if err != nil {
			return err
		}
	}
}
