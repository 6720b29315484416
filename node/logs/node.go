package logs

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"slices"
	"time"

	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

const (
	// poll is the pause between two reads of followed logs.
	poll = 100 * time.Millisecond
	// alivePause is how long a node may be silent while it sends logs.
	alivePause = time.Second
)

// Selection says whose output is wanted: that of one task if Task is set, otherwise that of all tasks of a service.
// Both are ids.
type Selection struct{ Service, Task string }

func (s Selection) has(c runtime.Status) bool {
	if s.Task != "" {
		return c.Labels[runtime.LabelTask] == s.Task
	}
	return s.Service != "" && c.Labels[runtime.LabelServiceID] == s.Service
}

// Node reads the output of the tasks of this node.
type Node struct {
	// Containers returns the node's containers, with those of ended tasks whose output is still there.
	Containers func(context.Context) ([]runtime.Status, error)
	// Logger gets a line for each request of another node.
	Logger *slog.Logger
}

// Send writes the output of the selected tasks as JSON, a Line each, in the order of their times. With Follow it goes
// on until ctx ends, or until the one task that is selected has ended.
func (n *Node) Send(ctx context.Context, sel Selection, o Options, w io.Writer, flush func() error) error {
	s := &sending{Node: n, Selection: sel, Options: o, out: json.NewEncoder(w), flush: flush,
		open: map[string]*output{}}
	defer func() {
		for _, out := range s.open {
			out.reader.Close()
		}
	}()
	return s.run(ctx)
}

// sending is one call of Send.
type sending struct {
	*Node
	Selection
	Options
	out   *json.Encoder
	flush func() error
	sent  time.Time          // when the last line was written
	open  map[string]*output // by container id
}

func (s *sending) run(ctx context.Context) error {
	endedBefore := false
	for first := true; ; first = false {
		ended, err := s.update(ctx, first)
		if err != nil {
			return err
		}
		if err := merge(slices.Collect(maps.Values(s.open)), s.send); err != nil {
			return err
		}
		last := s.Over() || ended && endedBefore // the log's writer may end a moment after the container
		if first || last || time.Since(s.sent) > alivePause {
			if err := s.write(Line{Entry: logfile.Entry{Stream: streamPresent}}); err != nil {
				return err
			}
		}
		if err := s.flush(); err != nil || last {
			return err
		}
		endedBefore = ended
		if err := wait.Sleep(ctx, poll); err != nil {
			return err
		}
	}
}

// update opens the logs of new containers and closes those of removed ones. It reports whether a single task was
// selected and has ended. Tail concerns only the containers that are there at first.
func (s *sending) update(ctx context.Context, first bool) (ended bool, err error) {
	list, err := s.Containers(ctx)
	if err != nil {
		return false, err
	}
	here := map[string]bool{}
	ended = s.Task != ""
	for _, c := range list {
		if !s.has(c) || c.LogPath == "" {
			continue
		}
		here[c.ID] = true
		ended = ended && c.State == runtime.Exited
		if s.open[c.ID] != nil {
			continue
		}
		out := &output{task: c.Labels[runtime.LabelTask], reader: logfile.NewReader(c.LogPath)}
		s.open[c.ID] = out
		if first && s.Tail >= 0 {
			if err := out.reader.Tail(s.Tail); err != nil {
				return false, err
			}
		}
	}
	for id, out := range s.open {
		if !here[id] {
			out.reader.Close()
			delete(s.open, id)
		}
	}
	return ended, nil
}

// send writes a line if it is wanted. While none is, it tells the receiver now and then that the node is at work.
func (s *sending) send(l Line) error {
	if s.wants(l.Entry) {
		return s.write(l)
	}
	if time.Since(s.sent) > alivePause {
		return errors.Join(s.write(Line{Entry: logfile.Entry{Stream: streamAlive}}), s.flush())
	}
	return nil
}

func (s *sending) write(l Line) error {
	s.sent = time.Now()
	return s.out.Encode(l)
}

// output is the log of one container while it is read.
type output struct {
	task   string
	reader *logfile.Reader
	next   *Line
}

func (o *output) peek() (*Line, error) {
	if o.next != nil {
		return o.next, nil
	}
	e, err := o.reader.Next()
	if errors.Is(err, io.EOF) {
		return nil, nil
	}
	if err == nil {
		o.next = &Line{Task: o.task, Entry: e}
	}
	return o.next, err
}

func (o *output) take() { o.next = nil }
