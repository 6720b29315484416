package rpc

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// ErrTooLong means that a line is longer than a stream may carry.
var ErrTooLong = errors.New("exceeds the maximum line length of a stream")

// LineWriter writes the answer of a route as a stream of JSON lines.
type LineWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

// NewLineWriter begins the stream, on which the client's call of Stream returns.
func NewLineWriter(w http.ResponseWriter) (*LineWriter, error) {
	l := &LineWriter{w: w, control: http.NewResponseController(w)}
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.WriteHeader(http.StatusOK)
	if err := l.control.Flush(); err != nil {
		return nil, fmt.Errorf("start stream: %w", err)
	}
	return l, nil
}

// Write sends one line at once. It fails if the peer does not accept the line within ten seconds.
func (l *LineWriter) Write(v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode line %T: %w", v, err)
	}
	return l.WriteRaw(raw)
}

// WriteRaw is Write for a line that is JSON already.
func (l *LineWriter) WriteRaw(raw []byte) error {
	if len(raw) >= maxBody {
		return fmt.Errorf("line of %d bytes: %w", len(raw), ErrTooLong)
	}
	if err := l.control.SetWriteDeadline(time.Now().Add(lineTimeout)); err != nil {
		return fmt.Errorf("write line: %w", err)
	}
	if _, err := l.w.Write(append(raw, '\n')); err != nil {
		return fmt.Errorf("write line: %w", err)
	}
	if err := l.control.Flush(); err != nil {
		return fmt.Errorf("write line: %w", err)
	}
	return l.control.SetWriteDeadline(time.Time{})
}

// Stream reads the lines that LineWriter wrote. It is for one reader.
type Stream struct {
	what string
	body io.ReadCloser
	scan *bufio.Scanner
}

func newStream(what string, body io.ReadCloser) *Stream {
	s := &Stream{what: what, body: body, scan: bufio.NewScanner(body)}
	s.scan.Buffer(nil, maxBody)
	return s
}

// Next decodes the next line into v. The error is io.EOF if the other side ended the stream, and api.Unavailable if
// the connection broke.
func (s *Stream) Next(v any) error {
	line, err := s.NextRaw()
	if err != nil {
		return err
	}
	if err := json.Unmarshal(line, v); err != nil {
		return fmt.Errorf("%s: decode line: %w", s.what, err)
	}
	return nil
}

// NextRaw is Next without decoding. The line is valid until the next call.
func (s *Stream) NextRaw() ([]byte, error) {
	if s.scan.Scan() {
		return s.scan.Bytes(), nil
	}
	switch err := s.scan.Err(); {
	case err == nil:
		return nil, io.EOF
	case errors.Is(err, bufio.ErrTooLong):
		return nil, fmt.Errorf("%s: line is longer than %d bytes", s.what, maxBody)
	default:
		return nil, unavailable(s.what, err)
	}
}

// Close ends the stream.
func (s *Stream) Close() error { return s.body.Close() }
