package logs

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"shoal/control/dockerapi/wire"
	"shoal/node/runtime/logfile"
)

// stderr is how log files name the stream.
const stderr = "stderr"

// timeForm is the form of times before lines. Unlike time.RFC3339Nano it always has nine digits behind the point.
const timeForm = "2006-01-02T15:04:05.000000000Z07:00"

// Writer sends log entries to a client of the Docker API.
type Writer struct {
	Options
	frames *wire.Frames
	raw    func([]byte) error // nil if the output is sent in frames
}

// NewWriter sends the head of the answer. The output of a terminal has no frames. An error means that the client has
// gone.
func NewWriter(w http.ResponseWriter, r *http.Request, o Options, tty bool) (*Writer, error) {
	w.Header().Set("Content-Type", wire.StreamType(wire.VersionOf(r), tty))
	w.WriteHeader(http.StatusOK)
	out := &Writer{Options: o, frames: wire.NewFrames(w)}
	flush := http.NewResponseController(w).Flush
	if tty {
		out.raw = func(p []byte) error {
			if _, err := w.Write(p); err != nil {
				return err
			}
			return flush()
		}
	}
	return out, flush()
}

// Write sends an entry if the client wants its stream and time. details are attributes that the entry itself does not
// have, as key=value with commas between them.
func (w *Writer) Write(e logfile.Entry, details string) error {
	if !w.wants(e) {
		return nil
	}
	text := e.Log
	if w.Details {
		text = attributes(details, e.Attrs) + " " + text
	}
	if w.Timestamps {
		text = e.Time.UTC().Format(timeForm) + " " + text
	}
	if e.Stream == stderr {
		return w.write(wire.Stderr, text)
	}
	return w.write(wire.Stdout, text)
}

// Fail tells the client that something is missing. The stock CLI then ends with exit code 1. The output of a
// terminal has no frame for errors, so Fail then returns err, with which the handler aborts the response.
func (w *Writer) Fail(err error) error {
	writeErr := w.write(wire.SystemErr, "Error grabbing logs: "+err.Error()+"\n")
	if w.raw != nil {
		return err
	}
	return writeErr
}

func (w *Writer) write(s wire.Stream, text string) error {
	if w.raw != nil {
		return w.raw([]byte(text))
	}
	return w.frames.Write(s, []byte(text))
}

// attributes adds those of an entry to others, in the form in which the stock CLI reads them.
func attributes(others string, own map[string]string) string {
	if len(own) == 0 {
		return others
	}
	var all []string
	if others != "" {
		all = append(all, others)
	}
	for _, name := range slices.Sorted(maps.Keys(own)) {
		all = append(all, url.QueryEscape(name)+"="+url.QueryEscape(own[name]))
	}
	return strings.Join(all, ",")
}
