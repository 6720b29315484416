package stackfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

// mistakes are keys of a service that compose-go rejects and docker stack deploy accepts.
var mistakes = []string{
	"depends_on: [dbb]", "depends_on: [app]", "links: [dbb]", "container_name: a, deploy: {replicas: 2}",
	"volumes: ['/a:/a'], tmpfs: [/a]", "network_mode: host, networks: [default]",
}

// TestMistakesNeverWidenAccess combines each mistake with each restriction. The stack keeps the restriction, or it is
// rejected with a message that names the restriction.
func TestMistakesNeverWidenAccess(t *testing.T) {
	for _, c := range []struct{ keys, named, sent string }{
		{`ports: ["127.0.0.1:5432:80"]`, "127.0.0.1", `"shoal.publish.addr.5432":"127.0.0.1"`},
		{`ports: ["[::1]:5432:80"]`, "::1", `"shoal.publish.addr.5432":"::1"`},
		{`ports: ["127.0.0.1::80"]`, "127.0.0.1", ""},
		{`ports: ["127.0.0.1:8000-8009:80"]`, "127.0.0.1", ""},
		{`network_mode: none`, "network_mode: none", `"Target":"none"`},
		{`network_mode: "service:app"`, "network_mode: service:app", ""},
		{`security_opt: ["no-new-privileges:true"]`, "no-new-privileges", `"NoNewPrivileges":true`},
		{`security_opt: ["seccomp:strict.json"]`, "strict.json", ""},
		{`volumes: ["/etc:/etc:readonly"]`, "readonly", ""},
	} {
		for _, mistake := range append([]string{"user: a"}, mistakes...) {
			file := fmt.Sprintf("version: '3.8'\nservices: {db: {image: db, %s}, app: {image: app, %s}}",
				c.keys, mistake)
			switch s, err := load(t, file); {
			case err != nil && !strings.Contains(err.Error(), c.named):
				t.Errorf("%s\nThe error does not name %s: %v", file, c.named, err)
			case err == nil && (c.sent == "" || !strings.Contains(requests(t, s), c.sent)):
				t.Errorf("%s\nThe restriction is lost:\n%s", file, requests(t, s))
			}
		}
	}
}

func TestDroppedKeysAreNamed(t *testing.T) {
	for _, mistake := range mistakes {
		s, err := load(t, "version: '3.8'\nservices: {db: {image: db, pid: host}, app: {image: app, "+mistake+"}}")
		if err != nil {
			t.Errorf("%s: %v", mistake, err)
		} else if notes := strings.Join(s.Notes, "\n"); !strings.Contains(notes, leftOut+"service db: pid") {
			t.Errorf("%s: the notes do not name pid:\n%s", mistake, notes)
		}
	}
}

func TestDependenciesThatCannotBeMet(t *testing.T) {
	for keys, want := range map[string]string{
		"depends_on: [dbb]": "depends_on: dbb: the stack has no such service (did you mean db?)",
		"depends_on: [web]": "dependency cycle web -> web",
	} {
		if _, err := load(t, beside(keys)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want %q, got %v", keys, want, err)
		}
	}
}

// TestDenseDependencies does not end if any step follows every path through the dependencies.
func TestDenseDependencies(t *testing.T) {
	file := "services:\n" + repeated(3, "  s%[1]d: {image: a%[2]d}\n")
	for i := 3; i < 100; i++ {
		file += fmt.Sprintf("  s%d: {image: a, depends_on: [s%d, s%d, s%d]}\n", i, i-1, i-2, i-3)
	}
	s, err := load(t, file)
	if err != nil || !strings.Contains(requests(t, s), `"shoal.depends-on":"s96,s97,s98"`) {
		t.Fatalf("the dependencies are missing: %v", err)
	}
	if _, _, err := Merge(t.Context(), saved(t, map[string]string{"compose.yml": file}), true); err != nil {
		t.Error(err)
	}
}

func TestLoadEndsWithItsContext(t *testing.T) {
	silent, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	from := Source{Name: "shop", Files: []string{"-"}, Stdin: silent}
	if _, err := Load(ctx, from); !errors.Is(err, context.Canceled) {
		t.Errorf("Load: %v", err)
	}
	if _, _, err := Merge(ctx, from, true); !errors.Is(err, context.Canceled) {
		t.Errorf("Merge: %v", err)
	}
}
