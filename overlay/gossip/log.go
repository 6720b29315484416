package gossip

import (
	"bytes"
	"context"
	"log"
	"log/slog"
	"time"

	"shoal/internal/wait"
)

// logAdapter converts the log lines of memberlist and Serf, "[LEVEL] component: text", to structured ones.
type logAdapter struct {
	to      *slog.Logger
	repeats *wait.Repeats
}

// lateProbe is in memberlist's warning about blocked UDP. Every probe of a very distant member also causes the warning,
// so it is logged once per hour and member.
const lateProbe = "over TCP but UDP probes failed"

func newLogAdapter(to *slog.Logger) *log.Logger {
	return log.New(logAdapter{to, &wait.Repeats{Period: time.Hour, Keys: answersMax}}, "", 0)
}

// Write logs one line. It never fails.
func (a logAdapter) Write(line []byte) (int, error) {
	n := len(line)
	level, text := splitLevel(bytes.TrimSpace(line))
	if bytes.Contains(text, []byte(lateProbe)) {
		first := a.repeats.First(string(text), time.Now())
		if !first {
			return n, nil
		}
	}
	a.to.Log(context.Background(), level, string(text))
	return n, nil
}

// splitLevel returns a line's text and a level one step lower. These libraries log an error or a warning for each
// peer that does not answer, which is normal.
func splitLevel(line []byte) (slog.Level, []byte) {
	for prefix, level := range map[string]slog.Level{
		"[ERR] ": slog.LevelInfo, "[WARN] ": slog.LevelInfo, "[INFO] ": slog.LevelDebug,
		"[DEBUG] ": slog.LevelDebug - 4,
	} {
		if rest, ok := bytes.CutPrefix(line, []byte(prefix)); ok {
			return level, rest
		}
	}
	return slog.LevelDebug, line
}
