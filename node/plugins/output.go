package plugins

import (
	"path/filepath"
	"slices"
	"strings"

	"shoal/control/api/logopts"
	"shoal/node/runtime/logfile"
)

// logLimits bound what is kept of a plugin's output. The log goes with the container, so a restart begins a new one.
var logLimits = logopts.Limits{MaxSize: 10 << 20, MaxFiles: 2}

func (s *Store) logPath(r *record) string { return filepath.Join(s.dir(r.ID), "log") }

// Errors quote at most outputLines lines of a plugin's output, and of each lineBytes bytes.
const outputLines, lineBytes = 3, 300

// output returns the end of what a plugin has written, on one line, for people who want to know why it failed.
func (s *Store) output(r *record) string {
	log := logfile.NewReader(s.logPath(r))
	defer log.Close()
	var last []string
	for {
		entry, err := log.Next()
		if err != nil {
			break
		}
		line := strings.TrimSpace(entry.Log)
		last = append(last, strings.ToValidUTF8(line[:min(len(line), lineBytes)], ""))
		last = slices.Delete(last, 0, max(0, len(last)-outputLines))
	}
	if len(last) == 0 {
		return "it produced no output"
	}
	return "its last output was: " + strings.Join(last, "; ")
}
