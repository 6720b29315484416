package logs

import (
	"bufio"
	"cmp"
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

// batchSize is how much output a Writer collects before it writes to the connection, in bytes.
const batchSize = 64 << 10

// Writer sends log entries to a client of the Docker API.
type Writer struct {
	Options
	response *http.ResponseController
	batch    *bufio.Writer
	frames   *wire.Frames // nil for the output of a terminal
	line     []byte       // reused for each entry
}

// NewWriter sends the head of the answer. The output of a terminal has no frames. An error means that the client has
// gone.
func NewWriter(w http.ResponseWriter, r *http.Request, o Options, tty bool) (*Writer, error) {
	w.Header().Set("Content-Type", wire.StreamType(wire.VersionOf(r), tty))
	w.WriteHeader(http.StatusOK)
	out := &Writer{Options: o, response: http.NewResponseController(w), batch: bufio.NewWriterSize(w, batchSize)}
	if !tty {
		out.frames = wire.NewFrames(out.batch)
	}
	return out, out.response.Flush()
}

// Write sends an entry immediately. See Add.
func (w *Writer) Write(e logfile.Entry, details string) error {
	if err := w.Add(e, details); err != nil {
		return err
	}
	return w.Flush()
}

// Add adds an entry to the response if the client wants its stream and time. The client may not receive the entry until
// Flush is called. details are attributes that the entry itself does not have, as key=value with commas between them.
func (w *Writer) Add(e logfile.Entry, details string) error {
	if !w.wants(e) {
		return nil
	}
	w.line = w.line[:0]
	if w.Timestamps {
		w.line = append(e.Time.UTC().AppendFormat(w.line, timeForm), ' ')
	}
	if w.Details {
		w.line = append(append(w.line, attributes(details, e.Attrs)...), ' ')
	}
	w.line = append(w.line, e.Log...)
	if e.Stream == stderr {
		return w.add(wire.Stderr, w.line)
	}
	return w.add(wire.Stdout, w.line)
}

// Flush sends the entries that were added.
func (w *Writer) Flush() error {
	if err := w.batch.Flush(); err != nil {
		return err
	}
	return w.response.Flush()
}

// Fail tells the client that something is missing. The stock CLI then ends with exit code 1. The output of a
// terminal has no frame for errors, so Fail then returns err, with which the handler aborts the response.
func (w *Writer) Fail(err error) error {
	writeErr := cmp.Or(w.add(wire.SystemErr, []byte("Error grabbing logs: "+err.Error()+"\n")), w.Flush())
	if w.frames == nil {
		return err
	}
	return writeErr
}

// add uses one frame for each entry, because clients treat a frame as a line.
func (w *Writer) add(s wire.Stream, text []byte) error {
	if w.frames != nil {
		return w.frames.Write(s, text)
	}
	_, err := w.batch.Write(text)
	return err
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
