package raftnode

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestWarningsAreNotRepeated(t *testing.T) {
	var out bytes.Buffer
	l := raftLogger(slog.New(slog.NewTextHandler(&out, nil)))
	for range 5 {
		l.Error("failed to heartbeat to", "peer", "h2", "backoff time", time.Now())
		l.With("peer", "h3").Error("failed to heartbeat to")
		l.Info("entering follower state")
		l.Debug("votes needed")
	}
	for text, want := range map[string]int{"peer=h2": 1, "peer=h3": 1, "follower": 5, "votes": 0} {
		if got := strings.Count(out.String(), text); got != want {
			t.Errorf("%q stands %d times in the log, want %d", text, got, want)
		}
	}
}

func TestFormattedValues(t *testing.T) {
	var out bytes.Buffer
	l := raftLogger(slog.New(slog.NewTextHandler(&out, nil)))
	l.Info("configuration", "servers", hclog.Fmt("%d of %s", 3, "h1"))
	if !strings.Contains(out.String(), `servers="3 of h1"`) {
		t.Error(out.String())
	}
}

func TestSnapshotErrors(t *testing.T) {
	const early = "cannot take snapshot now, wait until the configuration entry at 8502 has been applied"
	var out bytes.Buffer
	for _, test := range []struct {
		level, msg string
		args       []any
	}{
		{"", "failed to take snapshot", []any{"error", errors.New(early)}},
		{"", "failed to take snapshot", []any{"error", raft.ErrNothingNewToSnapshot}},
		{"", "failed to take snapshot", []any{"error", raft.ErrRaftShutdown}},
		{"ERROR", "failed to take snapshot", []any{"error", syscall.ENOSPC}},
		{"WARN", "failed to install snapshot", []any{"peer", "h2", "error", syscall.ECONNRESET}},
		{"ERROR", "failed to install snapshot", []any{"error", syscall.ENOSPC}},
	} {
		out.Reset()
		raftLogger(slog.New(slog.NewTextHandler(&out, nil))).Error(test.msg, test.args...)
		_, rest, _ := strings.Cut(out.String(), "level=")
		if level, _, _ := strings.Cut(rest, " "); level != test.level {
			t.Errorf("%s %v has the level %q, want %q", test.msg, test.args, level, test.level)
		}
	}
}

func TestRestartOfManagerLogsNoError(t *testing.T) {
	var out bytes.Buffer
	l := raftLogger(slog.New(slog.NewTextHandler(&out, nil)))
	l.Error("peer has newer term, stopping replication", "peer", "h2")
	l.Error("failed to decode incoming command", "error", raft.ErrTransportShutdown)
	l.Error("failed to heartbeat to", "peer", "h1", "error", syscall.ECONNREFUSED)
	l.Error("failed to get log", "index", 1, "error", raft.ErrLogNotFound)
	l.Error("failed to append to logs", "error", syscall.ENOSPC)
	if text := out.String(); strings.Count(text, "level=WARN") != 1 || strings.Count(text, "level=ERROR") != 1 {
		t.Errorf("want a warning for the heartbeat and an error for the log, got:\n%s", text)
	}
}
