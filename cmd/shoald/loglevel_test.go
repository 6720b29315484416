package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestCanceledWorkIsNotLoggedAsAnError(t *testing.T) {
	canceled := fmt.Errorf("wait for the container to exit: %w", context.Canceled)
	for _, c := range []struct {
		name    string
		minimum slog.Level
		cause   any
		want    string
	}{
		{"canceled", slog.LevelInfo, canceled, "INFO"},
		{"canceled, and only warnings are logged", slog.LevelWarn, canceled, ""},
		{"timed out", slog.LevelInfo, context.DeadlineExceeded, "ERROR"},
		{"only the text matches", slog.LevelInfo, errors.New(canceled.Error()), "ERROR"},
		{"not an error value", slog.LevelInfo, "text", "ERROR"},
	} {
		var out strings.Builder
		handler := cancellationHandler{slog.NewTextHandler(&out, &slog.HandlerOptions{Level: c.minimum})}
		slog.New(handler).With("task", "t1").WithGroup("agent").Error("failed to clean up", "error", c.cause)
		_, rest, _ := strings.Cut(out.String(), "level=")
		if level, _, _ := strings.Cut(rest, " "); level != c.want {
			t.Errorf("%s: logged %q, want the level %q", c.name, out.String(), c.want)
		}
	}
}
