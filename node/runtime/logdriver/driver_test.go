package logdriver

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"shoal/node/runtime/logfile"
	"shoal/node/runtime/logwriter"
)

// run writes output as a container does, and returns once the writer has ended.
func run(t *testing.T, target logfile.Target, text string) {
	t.Helper()
	out, err := logwriter.Open(target, Drivers{})
	if err != nil {
		t.Fatal(err)
	}
	if err := out.Copy(logfile.Stdout, strings.NewReader(text)); err != nil {
		t.Error(err)
	}
	if err := out.Close(); err != nil {
		t.Error(err)
	}
}

// kept returns what the node has of the output.
func kept(t *testing.T, path string) (entries []logfile.Entry) {
	t.Helper()
	r := logfile.NewReader(path)
	defer r.Close()
	for {
		e, err := r.Next()
		if errors.Is(err, io.EOF) {
			return entries
		}
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, e)
	}
}

// TestAttributes: the options of json-file say what is noted with each line.
func TestAttributes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	run(t, logfile.Target{
		Path: path, Limits: logfile.Limits{Driver: &logfile.Driver{Name: "json-file", Options: map[string]string{
			"labels": "team,none", "labels-regex": "^tier$", "env-regex": "^APP", "tag": "{{.Name}}/{{.ID}}",
		}}},
		Container: logfile.Container{
			ID: strings.Repeat("0123", 16), Name: "web.1", Env: []string{"APP_MODE=fast", "PASSWORD=sesame"},
			Labels: map[string]string{"team": "blue", "tier": "front", "other": "x"},
		},
	}, "hello\n")
	got := kept(t, path)
	if len(got) != 1 || len(got[0].Attrs) != 4 || got[0].Attrs["team"] != "blue" || got[0].Attrs["tier"] != "front" ||
		got[0].Attrs["APP_MODE"] != "fast" || got[0].Attrs["tag"] != "web.1/012301230123" {
		t.Errorf("entries %+v", got)
	}
}
