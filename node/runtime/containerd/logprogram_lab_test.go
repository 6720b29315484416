//go:build lab

package containerd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/procfs"

	shoal "shoal/node/runtime"
	"shoal/node/runtime/logfile"
)

// TestLogsSurviveUpgrade replaces the programs and restarts the runtime while containers write numbered lines.
func TestLogsSurviveUpgrade(t *testing.T) {
	b := newBench(t)
	self, err := os.ReadFile("/proc/self/exe")
	b.must(err)
	shoald, small := filepath.Join(b.d.dir, "shoald"), filepath.Join(b.d.dir, smallWriterName)
	var all []shoal.Container
	start := func(stdin bool, wantWriter string) {
		t.Helper()
		b.r.cfg.LogBinary = shoald
		c := b.spec("chatter")
		c.OpenStdin = stdin // the runtime starts the writer instead of the shim
		b.start(c)
		if got := b.logWriterOf(c); got != wantWriter {
			t.Errorf("the log writer is %q, want %s", got, wantWriter)
		}
		all = append(all, c)
	}
	awaitMoreLines := func() {
		t.Helper()
		for _, c := range all {
			waitLog(b, c, fmt.Sprintf(`"line %d\n"`, b.countNumberedLines(c)+20))
		}
	}

	installProgram(t, shoald, self)
	start(false, shoald)
	installProgram(t, small, self)
	start(false, small)
	start(true, small)

	b.must(b.r.Close())
	installProgram(t, shoald, self)
	installProgram(t, small, []byte("#!/bin/sh\necho 1000"))
	awaitMoreLines()
	b.r = b.d.open(t)
	start(false, shoald)
	awaitMoreLines()
	for _, c := range all {
		b.must(b.r.Stop(b.ctx(), c.ID, "", 0))
		b.countNumberedLines(c)
	}
}

// logWriterOf returns the program of the container's log writer.
func (b *bench) logWriterOf(c shoal.Container) string {
	b.Helper()
	all, err := procfs.AllProcs()
	b.must(err)
	for _, p := range all {
		args, _ := p.CmdLine() // fails for a process that has exited
		if len(args) == 3 && args[1] == LogCommand && strings.Contains(args[2], c.LogPath) {
			return args[0]
		}
	}
	return ""
}

// countNumberedLines returns the number of lines that chatter has logged. It fails if a line is missing or repeated.
func (b *bench) countNumberedLines(c shoal.Container) int {
	b.Helper()
	log := logfile.NewReader(c.LogPath)
	defer log.Close()
	for n := 0; ; n++ {
		e, err := log.Next()
		if errors.Is(err, io.EOF) {
			return n
		}
		if want := fmt.Sprintf("line %d\n", n); err != nil || e.Log != want {
			b.Fatalf("got %q, %v, want %q", e.Log, err, want)
		}
	}
}
