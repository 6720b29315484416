package apiauth

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"

	"shoal/control/access"
)

// serveMasked serves a request, and masks the credentials in a JSON response. The response is not buffered as a whole:
// each element of a list and each message of a stream is passed on when it is complete.
func serveMasked(next http.Handler, w http.ResponseWriter, r *http.Request) {
	masking := &maskingWriter{ResponseWriter: w}
	defer func() {
		if masking.close() != nil {
			panic(http.ErrAbortHandler) // the client must not take a partial response for a complete one
		}
	}()
	next.ServeHTTP(masking, r)
}

// maskingWriter sends a JSON body through a pipe to a goroutine that masks it. It passes other bodies on unchanged.
type maskingWriter struct {
	http.ResponseWriter
	started bool
	pipe    *io.PipeWriter
	done    chan error
	// writing serializes the goroutine's writes with the handler's flushes.
	writing sync.Mutex
	// streams is set by the first flush. From then on, every write is flushed.
	streams bool
}

// WriteHeader implements http.ResponseWriter.
func (w *maskingWriter) WriteHeader(code int) {
	if w.started {
		return
	}
	w.started = code >= http.StatusOK
	if w.started && strings.Contains(w.Header().Get("Content-Type"), "json") {
		w.Header().Del("Content-Length")
		var body *io.PipeReader
		body, w.pipe = io.Pipe()
		w.done = make(chan error, 1)
		go func() {
			err := maskJSON(bufio.NewReader(body), w.send)
			body.CloseWithError(err)
			w.done <- err
		}()
	}
	w.ResponseWriter.WriteHeader(code)
}

// Write implements io.Writer.
func (w *maskingWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	if w.pipe == nil {
		return w.ResponseWriter.Write(p)
	}
	return w.pipe.Write(p)
}

// FlushError is what http.ResponseController calls to flush.
func (w *maskingWriter) FlushError() error {
	w.WriteHeader(http.StatusOK)
	w.writing.Lock()
	defer w.writing.Unlock()
	w.streams = true
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap lets http.ResponseController set deadlines.
func (w *maskingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *maskingWriter) send(text string) error {
	w.writing.Lock()
	defer w.writing.Unlock()
	if _, err := io.WriteString(w.ResponseWriter, text); err != nil || !w.streams {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// close waits until the rest of the body is sent.
func (w *maskingWriter) close() error {
	if w.pipe == nil {
		return nil
	}
	return errors.Join(w.pipe.Close(), <-w.done)
}

// maskJSON sends a masked copy of a body, which is either one list or a sequence of other values.
func maskJSON(body *bufio.Reader, send func(string) error) error {
	decoder := json.NewDecoder(body)
	decoder.UseNumber()
	if first, err := body.Peek(1); err == nil && first[0] == '[' {
		return maskList(decoder, send)
	}
	for {
		text, err := maskNext(decoder)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = send(text + "\n")
		}
		if err != nil {
			return err
		}
	}
}

func maskList(decoder *json.Decoder, send func(string) error) error {
	if _, err := decoder.Token(); err != nil {
		return err
	}
	err := send("[")
	for separator := ""; err == nil && decoder.More(); separator = "," {
		var text string
		if text, err = maskNext(decoder); err == nil {
			err = send(separator + text)
		}
	}
	if err != nil {
		return err
	}
	if _, err := decoder.Token(); err != nil {
		return err
	}
	if decoder.More() { // it also reads the final newline, so that the handler's write succeeds
		return errors.New("the response continues after its list")
	}
	return send("]\n")
}

// maskNext returns the next value as masked JSON.
func maskNext(decoder *json.Decoder) (string, error) {
	var value any
	if err := decoder.Decode(&value); err != nil {
		return "", err
	}
	access.MaskCredentials(value)
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return strings.TrimSuffix(text.String(), "\n"), err
}
