package containerd

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/node/runtime/logfile"
	"shoal/node/runtime/logwriter"
)

// installProgram replaces a program as a package manager does.
func installProgram(t *testing.T, path string, content []byte) {
	t.Helper()
	syscall.ForkLock.RLock() // a child that inherits the open file would make its execution fail with ETXTBSY
	defer syscall.ForkLock.RUnlock()
	if err := errors.Join(os.WriteFile(path+".new", content, 0o755), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
}

func TestLogWriterCommand(t *testing.T) {
	dir := t.TempDir()
	shoald, small := filepath.Join(dir, "shoald"), filepath.Join(dir, smallWriterName)
	r := &Runtime{cfg: Config{LogBinary: shoald}, log: slog.New(slog.DiscardHandler)}
	const compatible = "#!/bin/sh\necho " + logwriter.Protocol
	options := map[string]string{"tag": "{{.Name}}"}
	for _, step := range []struct {
		name, install string // "" removes shoal-log
		driver        *swarm.Driver
		want, wantTag string
	}{
		{name: "missing", want: shoald},
		{name: "installed", install: compatible, want: small},
		{"attributes", compatible, &swarm.Driver{Name: "json-file", Options: options}, small, "web"},
		{"forwarding", compatible, &swarm.Driver{Name: "syslog", Options: options}, shoald, ""},
		{name: "another protocol", install: "#!/bin/sh\necho 1000", want: shoald},
		{name: "damaged", install: "\x7fELF", want: shoald},
		{name: "repaired", install: compatible, want: small},
		{name: "removed", want: shoald},
	} {
		if step.install != "" {
			installProgram(t, small, []byte(step.install))
		} else if err := os.RemoveAll(small); err != nil {
			t.Fatal(err)
		}
		var rec record
		rec.Spec.Name, rec.Spec.LogPath, rec.Spec.LogLimits.Driver = "web", filepath.Join(dir, "log"), step.driver
		program, argument, err := r.logWriterCommand(&rec)
		if err != nil || program != step.want {
			t.Fatalf("%s: got %s, %v, want %s", step.name, program, err, step.want)
		}
		if target, err := logfile.ParseTarget(argument); err != nil || target.Attributes["tag"] != step.wantTag {
			t.Errorf("%s: got the attributes %v, %v", step.name, target.Attributes, err)
		}
	}
}
