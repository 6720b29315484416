package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"text/template"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	"github.com/docker/cli/cli/command/inspect"
	"github.com/docker/cli/templates"
	"github.com/moby/moby/api/types/events"
	"github.com/spf13/cobra"
)

// templateError is Docker's exit code for an invalid template.
const templateError = 64

// keepReleasedOutput restores the released JSON and template fields that docker/cli 29 removes or changes.
func keepReleasedOutput(docker *command.DockerCli, root *cobra.Command) {
	o := releasedOutput{docker}
	wrapCommands(root, o.inspect, "inspect", "container inspect", "image inspect", "network inspect", "service inspect",
		"node inspect", "volume inspect")
	wrapCommands(root, o.version, "version")
	wrapCommands(root, o.events, "events", "system events")
	wrapCommands(root, o.info, "info", "system info")
	wrapCommands(root, o.virtualSize, "images", "image ls", "system df")
	wrapCommands(root, o.images, "images", "image ls")
}

// releasedOutput wraps commands of docker/cli. A wrapped command prints JSON, and the wrapper applies the template.
type releasedOutput struct{ docker *command.DockerCli }

// eachLine runs next with a format, and passes each line of its output to show.
func (o releasedOutput) eachLine(cmd *cobra.Command, args []string, next runFunc, format string,
	show func(out io.Writer, line []byte) error,
) error {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	defer cmd.SetContext(cmd.Context())
	cmd.SetContext(ctx)
	w := &lineFilter{out: o.docker.Out(), show: show, cancel: cancel}
	if err := errors.Join(cmd.Flags().Set("format", format), command.WithOutputStream(w)(o.docker)); err != nil {
		return err
	}
	err := next(cmd, args)
	if restoreErr := command.WithOutputStream(w.out)(o.docker); restoreErr != nil {
		return restoreErr
	}
	if len(w.pending) > 0 && w.err == nil {
		w.err = show(w.out, w.pending)
	}
	if errors.Is(err, context.Canceled) {
		return cmp.Or(w.err, err)
	}
	return errors.Join(err, w.err)
}

// lineFilter passes complete lines to show. It records the first error, because docker/cli ignores most write errors.
type lineFilter struct {
	out     io.Writer
	show    func(io.Writer, []byte) error
	cancel  func() // ends a stream after an error
	pending []byte
	err     error
}

// Write implements io.Writer.
func (w *lineFilter) Write(p []byte) (int, error) {
	for part := range strings.Lines(string(p)) {
		w.pending = append(w.pending, part...)
		if w.err == nil && strings.HasSuffix(part, "\n") {
			w.err, w.pending = w.show(w.out, w.pending), nil
		}
	}
	if w.err != nil {
		w.cancel()
	}
	return len(p), nil
}

// templateOf returns the value of --format, with "json" as a template.
func templateOf(cmd *cobra.Command) string {
	if format := cmd.Flag("format").Value.String(); format != "json" {
		return format
	}
	return formatter.JSONFormat
}

func (o releasedOutput) inspect(_ *cobra.Command, next runFunc) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		format := cmd.Flag("format").Value.String()
		tmpl, err := templates.Parse(format)
		if err != nil || !strings.Contains(format, "{{") {
			return next(cmd, args)
		}
		return o.eachLine(cmd, args, next, "json", func(out io.Writer, line []byte) error {
			var objects []json.RawMessage
			failures := json.Unmarshal(line, &objects)
			inspector := inspect.NewTemplateInspector(out, tmpl)
			for _, raw := range objects {
				var object any
				t, err := objectType(raw)
				if err == nil {
					object, err = decodeReleased(raw, t, tmpl)
				}
				if err == nil {
					err = inspector.Inspect(object, raw)
				}
				failures = errors.Join(failures, err)
			}
			return errors.Join(failures, inspector.Flush())
		})
	}
}

// decodeReleased decodes JSON of type t for a template. A map would not suffice, because templates use Go's field
// names, such as ID for "Id", and fields that the JSON omits. A template can also print a whole struct, so the struct
// has the newer fields only if the template needs them or prints JSON.
func decodeReleased(raw []byte, t reflect.Type, tmpl *template.Template) (object any, err error) {
	printsJSON := tmpl.Tree != nil && strings.Contains(tmpl.Root.String(), "json")
	for _, newer := range []bool{printsJSON, !printsJSON} {
		decoded := reflect.New(releasedType(t, newer))
		err = json.Unmarshal(raw, decoded.Interface())
		object = decoded.Elem().Interface()
		if err != nil || tmpl.Execute(io.Discard, object) == nil {
			break
		}
	}
	return object, err
}

// releasedEvent is an event of API 1.51.
type releasedEvent struct {
	Status string `json:"status,omitempty"`
	ID     string `json:"id,omitempty"`
	From   string `json:"from,omitempty"`
	events.Message
}

// String returns the text of the template {{.}}, in which the fields of Message are not nested.
func (e releasedEvent) String() string {
	return fmt.Sprintf("{%s %s %s %s", e.Status, e.ID, e.From, fmt.Sprint(e.Message)[1:])
}

func (o releasedOutput) events(_ *cobra.Command, next runFunc) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		if templateOf(cmd) == "" {
			return next(cmd, args)
		}
		tmpl, err := templates.Parse(templateOf(cmd) + "{{println}}")
		if err == nil {
			err = tmpl.Execute(io.Discard, releasedEvent{})
		}
		if err != nil {
			return cli.StatusError{StatusCode: templateError, Status: fmt.Sprintf("Error parsing format: %v", err)}
		}
		return o.eachLine(cmd, args, next, "json", func(out io.Writer, line []byte) error {
			var e releasedEvent
			if err := json.Unmarshal(line, &e); err != nil {
				return err
			}
			if e.Type == events.ContainerEventType || e.Type == events.ImageEventType {
				e.Status, e.ID, e.From = string(e.Action), e.Actor.ID, e.Actor.Attributes["image"]
			}
			return tmpl.Execute(out, e)
		})
	}
}
