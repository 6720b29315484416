package engineapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/events"

	"shoal/internal/durable"
)

// eventRecord is the file that keeps events while the daemon is away: one JSON message a line, the newest last. What
// happened just before a power cut may be missing.
type eventRecord struct {
	path string
	// appended counts the events that were added since the file was rewritten. size is in bytes.
	appended, size int
}

// recordMax bounds the file, in bytes. Events are 300 bytes long, those of containers with many labels longer.
const recordMax = 32 << 20

// classBytesMax bounds the events of one class in a rewritten file. Half of the file remains for new events.
const classBytesMax = recordMax / 2 / int(eventClasses)

// OpenEvents returns Events with those that the file at path keeps. Save must run for later ones to be kept.
func OpenEvents(path string, log *slog.Logger) *Events {
	e := NewEvents()
	e.record = &eventRecord{path: path}
	past, err := e.record.read()
	if err != nil {
		log.Warn("failed to load saved events, so docker events shows none from before the daemon started",
			"error", err)
	}
	e.past = trimmed(past)
	for _, m := range e.past {
		if m.Scope != localScope {
			e.newSince = max(e.newSince, m.TimeNano+1)
		}
	}
	return e
}

// Save writes new events to the file until ctx ends.
func (e *Events) Save(ctx context.Context, log *slog.Logger) {
	complained := false
	for done := false; !done; {
		select {
		case <-e.unsavedSome:
		case <-ctx.Done():
			done = true
		}
		e.mu.Lock()
		past, unsaved := e.past, e.unsaved
		e.unsaved = 0
		e.mu.Unlock()
		err := e.record.add(past, unsaved)
		if err != nil && !complained {
			log.Warn("failed to save events", "error", err)
		}
		complained = err != nil
	}
}

// read returns the events of the file. It skips lines that are damaged.
func (r *eventRecord) read() (past []events.Message, err error) {
	file, err := os.Open(r.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	r.appended = pastEvents // the next event begins a new file, since the last line may be half a one
	lines := bufio.NewScanner(io.LimitReader(file, recordMax))
	lines.Buffer(nil, recordMax)
	for lines.Scan() {
		var m events.Message
		if json.Unmarshal(lines.Bytes(), &m) == nil && m.TimeNano > 0 {
			past = append(past, m)
		}
	}
	return past, lines.Err()
}

// add adds the newest of all events. If the file becomes too long, it begins anew.
func (r *eventRecord) add(all []events.Message, newest int) error {
	if newest == 0 {
		return nil
	}
	if r.appended+newest <= pastEvents { // trimming never removes any of the newest pastEvents
		text, err := encodeEvents(all[len(all)-newest:])
		if err != nil {
			return err
		}
		if r.size+len(text) <= recordMax {
			r.appended, r.size = r.appended+newest, r.size+len(text)
			return r.append(text)
		}
	}
	text, err := encodeEvents(trimmed(all))
	if err != nil {
		return err
	}
	r.appended, r.size = 0, len(text)
	return durable.WritePlain(r.path, text, 0o600)
}

func (r *eventRecord) append(text []byte) error {
	if err := durable.MkdirAll(filepath.Dir(r.path), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(r.path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(text)
	return errors.Join(err, file.Close())
}

// encodeEvents returns the lines of the newest events of each class that fit in classBytesMax.
func encodeEvents(list []events.Message) ([]byte, error) {
	var all [][]byte
	var sizes [eventClasses]int
	for _, m := range slices.Backward(list) {
		line, err := json.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("encode an event: %w", err)
		}
		class := classOf(m)
		sizes[class] += len(line) + 1
		if sizes[class] <= classBytesMax {
			all = append(all, append(line, '\n'))
		}
	}
	slices.Reverse(all)
	return bytes.Join(all, nil), nil
}
