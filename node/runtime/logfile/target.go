package logfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"shoal/internal/durable"
)

// Target is where a log writer writes and how much it keeps. The runtime passes it to the writer's process as one
// argument. A change of its format may require a new logwriter.Protocol.
type Target struct {
	Path   string
	Limits Limits
	// Container says whose output it is, if a log driver or the lines tell that.
	Container Container `json:"Container,omitzero"`
	// Environment are the variables of the node, as NAME=value, in which log drivers look for settings.
	Environment []string `json:",omitempty"`
	// Attributes are stored with each line.
	Attributes map[string]string `json:",omitempty"`
}

// Limits has the fields of logopts.Limits, which describes them. shoal-log cannot import that package, because the
// initializers of its dependencies would use memory for each container.
type Limits struct {
	MaxSize  int64   `json:",omitempty"`
	MaxFiles int     `json:",omitempty"`
	Compress bool    `json:",omitempty"`
	Discard  bool    `json:",omitempty"`
	Buffer   int64   `json:",omitempty"`
	Driver   *Driver `json:",omitempty"`
}

// Driver is a log driver with its options.
type Driver struct {
	Name    string            `json:",omitempty"`
	Options map[string]string `json:",omitempty"`
}

// Forwards reports whether a log driver sends the output to another system.
func (l *Limits) Forwards() bool { return l.Driver != nil && l.Driver.Name != "json-file" }

// Container describes a container to those who get its output.
type Container struct {
	ID, Name, Image, ImageID string
	Command, Env             []string
	Labels                   map[string]string
	Created                  time.Time
}

const (
	// targetSuffix is behind the log's path in the name of a file with its target.
	targetSuffix = ".target"
	// targetMark begins an argument that names such a file.
	targetMark = "@"
)

// Argument returns the target as text. Options of log drivers may be secret, and everybody can read the arguments of a
// process, so they go through a file that ParseTarget removes.
func (t Target) Argument() (string, error) {
	private := t.Limits.Driver != nil
	if !private {
		t.Container, t.Environment = Container{}, nil // nobody asks for them
	}
	raw, err := json.Marshal(t)
	if err != nil {
		return "", fmt.Errorf("encode the destination of the log %s: %w", t.Path, err)
	}
	if !private {
		return string(raw), nil
	}
	if err := durable.WriteCache(t.Path+targetSuffix, raw); err != nil {
		return "", fmt.Errorf("pass the log destination to the log writer: %w", err)
	}
	return targetMark + t.Path + targetSuffix, nil
}

// ParseTarget reads what Argument has returned, once. A path alone means the node's own limits.
func ParseTarget(argument string) (t Target, err error) {
	if strings.HasPrefix(argument, "/") {
		return Target{Path: argument}, nil
	}
	raw := []byte(argument)
	if path, private := strings.CutPrefix(argument, targetMark); private {
		raw, err = durable.Read(path)
		if err = errors.Join(err, os.Remove(path)); err != nil {
			return t, fmt.Errorf("read the log destination: %w", err)
		}
	}
	if err := json.Unmarshal(raw, &t); err != nil {
		return t, fmt.Errorf("decode the log destination %.100q: %w", argument, err)
	}
	return t, nil
}

// Open opens the log for appending, nil if nothing is to be kept.
func (t Target) Open() (*Writer, error) {
	size, files := t.Limits.MaxSize, t.Limits.MaxFiles
	switch {
	case t.Limits.Discard:
		return nil, nil
	case size == 0 && files == 0:
		files = MaxFiles
	case files == 0:
		files = 1
	}
	if size == 0 {
		size = MaxSize
	}
	w, err := Open(t.Path, size, files)
	w.compress, w.attrs = t.Limits.Compress, encodeAttrs(t.Attributes)
	return w, err
}
