package stackfile

import (
	"fmt"
	"strings"
	"testing"
)

// A preview shows that a variable has changed, but neither its old value nor its new value.
func TestPreviewHidesVariables(t *testing.T) {
	from := checkoutWith(t, "")
	for _, keys := range []string{"environment: {A: $PW}}", "environment: [PW]}", "env_file: .env}",
		"env_file: [{path: .env, format: raw}]}", "environment: ['URL=db://u:${PW}@db']}", "command: run -p$PW}",
		"entrypoint: [run, $PW]}", "healthcheck: {test: ping $PW}}", "labels: {a: $PW}}", "extends: {file: b.yaml, " +
			"service: b}}", "deploy: {labels: [a=$PW]}}", "logging: {options: {token: $PW}}}", "}\ninclude: [b.yaml]",
		"configs: [c]}\nconfigs: {c: {environment: PW}}", "configs: [c]}\nconfigs: {c: {content: \"a\\nb $PW\\n\"}}",
		"volumes: ['nas:/v']}\nvolumes: {nas: {driver_opts: {o: password=$PW}}}"} {
		for _, form := range []string{"QQ%d", "longQQpassword%d", `'QQ$x "QQ" {{QQ%d'`, `"QQ\nQQ%d"`} {
			m := newManagers()
			for step, password := range []int{1, 1, 2, 0} {
				text := fmt.Sprintf("services:\n  a: {image: 'x:${TAG}', %s", keys)
				if password == 0 {
					text = "services: {a: {image: 'x:${TAG}'}}"
				}
				putFiles(t, from, map[string]string{"compose.yaml": text,
					"b.yaml": "services: {b: {image: x, command: [$PW]}}",
					".env":   fmt.Sprintf("TAG=v%d\nPW="+form, step, password)})
				s, err := Load(t.Context(), from)
				if err != nil {
					t.Fatal(err)
				}
				plan, err := s.Plan(t.Context(), m, Options{ResolveImage: ResolveNever})
				got := fmt.Sprint(plan)
				if err != nil || strings.Contains(got, "QQ") || !strings.Contains(got, fmt.Sprint("x:v", step)) ||
					step == 2 && strings.Count(got, "{- ") < 2 {
					t.Errorf("%s with %s, step %d: %v\n%s", keys, form, step, err, got)
				}
				m.deploy(t, s, ResolveNever)
			}
		}
	}
}

func TestPreviewShowsLiteralValues(t *testing.T) {
	t.Setenv("PW", "hunter2")
	const file = "services: {a: {image: x, environment: {A: $PW, B: red}}}"
	m := newManagers()
	m.deploy(t, loadText(t, file), ResolveNever)
	got := m.plan(t, strings.Replace(file, "red", "blue", 1), Options{ResolveImage: ResolveNever})
	if !strings.Contains(got, "+B: blue") || strings.Contains(got, "A:") {
		t.Error(got)
	}
	m.plan(t, "services: {a: {image: x}}", Options{ResolveImage: ResolveNever})
}
