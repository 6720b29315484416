package raftnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"shoal/internal/wait"
)

// raftLogger returns a logger for the Raft library that passes its messages on to slog.
func raftLogger(to *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off})
	l.RegisterSink(&logSink{to: to, repeats: wait.Repeats{Period: repeatPeriod, Keys: repeatKeys}})
	return l
}

// logSink is an hclog.SinkAdapter.
type logSink struct {
	to      *slog.Logger
	repeats wait.Repeats
}

// While a peer is away, Raft warns of it many times a second. A repeated warning is logged at debug level for
// repeatPeriod. repeatKeys is how many different warnings are remembered.
const (
	repeatPeriod = 10 * time.Second
	repeatKeys   = 256
)

var levels = map[hclog.Level]slog.Level{
	hclog.Trace: slog.LevelDebug - 4, hclog.Debug: slog.LevelDebug, hclog.Info: slog.LevelInfo,
	hclog.Warn: slog.LevelWarn, hclog.Error: slog.LevelError,
}

// Accept writes a message with key-value pairs. Warnings are the same if their text and their first pair are, which
// names the peer.
func (s *logSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to, ok := levels[level]
	if ok && isRoutine(msg, args) {
		to = slog.LevelDebug
	} else if ok && isPeerFailure(msg, args) {
		to = slog.LevelWarn
	}
	if ok && to >= slog.LevelWarn && !s.repeats.First(msg+fmt.Sprint(args[:min(2, len(args))]...), time.Now()) {
		to = slog.LevelDebug
	}
	if ok && s.to.Enabled(context.Background(), to) {
		s.to.Log(context.Background(), to, "raft: "+msg, formatted(args)...)
	}
}

// peerFailures are the library's errors for a manager that does not respond. Every restart of a manager causes them,
// and `netctl status` reports a manager that stays unreachable.
var peerFailures = []string{
	"failed to appendEntries to", "failed to heartbeat to", "failed to make requestVote RPC",
	"failed to pipeline appendEntries", "failed to start pipeline replication to",
	"failed to send snapshot to",
}

// isPeerFailure also covers a snapshot that the peer did not accept. The recipient logs the same text without a peer.
func isPeerFailure(msg string, args []any) bool {
	return slices.Contains(peerFailures, msg) ||
		msg == "failed to install snapshot" && len(args) > 0 && args[0] == "peer"
}

// isRoutine reports whether a warning or error of the library describes normal operation.
func isRoutine(msg string, args []any) bool {
	var err error
	if i := slices.Index(args, any("error")); i >= 0 && i+1 < len(args) {
		err, _ = args[i+1].(error)
	}
	switch msg {
	case "failed to decode incoming command", "failed to flush response": // the sender reports any real failure
		return isClosedConnection(err) || errors.Is(err, raft.ErrTransportShutdown)
	case "failed to get previous log", // a new manager has an empty log, and the leader looks for its end
		"failed to get log": // the leader has compacted its log, so it sends a snapshot instead
		return errors.Is(err, raft.ErrLogNotFound)
	case "appendEntries rejected, sending older logs": // the leader looks for the end of a manager's log
		return true
	case "failed to take snapshot": // a manager is stopping or still catching up, and the next interval repeats it
		return errors.Is(err, raft.ErrNothingNewToSnapshot) || errors.Is(err, raft.ErrRaftShutdown) ||
			err != nil && strings.HasPrefix(err.Error(), "cannot take snapshot now")
	case "peer has newer term, stopping replication": // a leader that stops has transferred its leadership
		return true
	}
	return false
}

// formatted returns the pairs with values of the type hclog.Format, a format and its arguments, as text.
func formatted(args []any) []any {
	args = slices.Clone(args)
	for i, arg := range args {
		if f, ok := arg.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	return args
}
