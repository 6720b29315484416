package main

import (
	"context"
	"errors"
	"log/slog"
)

// cancellationHandler lowers a warning or an error to the info level if its cause is a canceled context. Work is
// canceled on purpose when the daemon stops, leaves the cluster or loses the leadership, and operators alert on errors.
type cancellationHandler struct{ slog.Handler }

func (h cancellationHandler) Handle(ctx context.Context, record slog.Record) error {
	if record.Level > slog.LevelInfo && causedByCancellation(record) {
		record.Level = slog.LevelInfo
		if !h.Enabled(ctx, record.Level) {
			return nil
		}
	}
	return h.Handler.Handle(ctx, record)
}

func (h cancellationHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return cancellationHandler{h.Handler.WithAttrs(attrs)}
}

func (h cancellationHandler) WithGroup(name string) slog.Handler {
	return cancellationHandler{h.Handler.WithGroup(name)}
}

func causedByCancellation(record slog.Record) bool {
	for attr := range record.Attrs {
		if attr.Key == "error" {
			err, _ := attr.Value.Any().(error)
			return errors.Is(err, context.Canceled)
		}
	}
	return false
}
