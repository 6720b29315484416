package stackfile

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/moby/moby/api/types/swarm"
)

func repeated(n int, format string) (text string) {
	for i := range n {
		text += fmt.Sprintf(format, i, i+1)
	}
	return text
}

func TestLimits(t *testing.T) {
	web := func(keys string) string { return "services: {web: {image: web, " + keys + "}}\n" }
	large := strings.Repeat("#", smallBytesMax+1)
	for _, c := range []struct{ file, other, want string }{
		{"x-0: &a0 [a]\n" + repeated(40, "x-%[2]d: &a%[2]d [*a%[1]d, *a%[1]d]\n"), "", "aliases more than 5000 times"},
		{"x-a: &a {<<: *a}", "", "an alias contains itself"},
		{"x-b: &b '" + large + "'\nx-c: [" + strings.Repeat("*b,", 70) + "]", "", "64 MiB"},
		{"x-a: &a [" + strings.Repeat("a,", 1000) + "]\nx-b: [" + strings.Repeat("*a,", 600) + "]", "",
			"500000 values"},
		{"include: [sub/other]", "include: [../compose.yml]", "circular or nested more than 20 levels deep"},
		{"services:\n" + repeated(30, "  s%d: {extends: s%d}\n"), "", "more than 20 levels deep"},
		{"include: [" + strings.Repeat("sub/other,", 40) + "]", "include: [" + strings.Repeat("none,", 40) + "]",
			"more than 1000 times"},
		{"x-a:\n" + repeated(entriesMax+1, "  k%d: %d\n"), "", "at line 2 has more than 5000 entries"},
		{"include: [/dev/zero]", "", "/dev/zero is a pipe or a device"},
		{"include: [{path: sub/other, project_directory: /dev}]", web("env_file: zero"), "/dev/zero is a pipe"},
		{"include: [{path: sub/other, env_file: /dev/zero}]", "", "/dev/zero is a pipe"},
		{web("extends: {file: '${UNSET:-sub}/other', service: web}"), web("label_file: /dev/zero"), "is a pipe"},
		{"x-a: &a {env_file: sub/other}\n" + web("<<: *a"), large, "other is larger than 1 MiB"},
		{web("env_file: sub/other"), "A0=a\n" + repeated(60, "A%[2]d=$A%[1]d$A%[1]d\n"), "inserts more than 1 MiB"},
		{web("secrets: [a]") + "secrets: {a: {file: /dev/zero}}", "", "secrets.a: /dev/zero is larger than 1 MiB"},
		{web("network_mode: host, networks: [default]") + "configs: {a: {file: sub/other}}", large,
			"larger than 1 MiB"},
		{web("ports: ['1-65535:1-65535']"), "", "it publishes 65535 ports, and the limit is 1000"},
		{web("ports: ['${P:-1-65535}/udp']"), "", "it publishes 65535 ports"},
		{web("extends: {file: sub/other, service: b}"), web("ports: ['1-65535']"), "it publishes 65535 ports"},
		{web("extends: {file: sub/other, service: web}"), web("") + "jobs: {web: {ports: ['1-65535']}}",
			"it publishes 65535 ports"},
		{"services:\n" + repeated(11, "  s%d: {image: a%d, ports: ['1-1000']}\n"), "", "more than 10000 ports"},
		{web("user: '" + strings.Repeat("${A:-", 5000) + strings.Repeat("}", 5000) + "'"), "", "in one line"},
		{web("user: '" + strings.Repeat("${A:-a}", 5000) + "'"), "", "in one line"},
		{web("env_file: sub/other"), "B=" + strings.Repeat("${A:-", 5000) + strings.Repeat("}", 5000), "in one line"},
		{web("extends: {file: [a], service: web}"), "", "extends.web.file must be a string"},
		{web("") + "jobs: {a: {image: a, extends: {file: /dev/zero, job: a}}}", "", "jobs is not supported"},
		{"include: [sub/other]", "jobs: {a: {image: a, env_file: /dev/zero}}", "jobs is not supported"},
		{web("pre_start: [{command: a, env_file: /dev/zero}]"), "", "pre_start is not supported"},
		{web("extends: {file: sub/other, service: web}"), web("pre_start: [{command: a, label_file: /dev/zero}]"),
			"pre_start is not supported"},
		{"services: {my.web: {image: web}, my-web: {image: web}}", "", "would both be named my-web"},
		{"services:\n\tweb: {}", "", "line 2 of compose.yml is indented with a tab"},
		{"```yaml\nservices: {}\n```", "", "line 1 of compose.yml is a Markdown code fence"},
		{"include: [sub/other]", "services:\n  web:\n  \u00a0\u00a0image: a", "line 3 of other has a no-break space"},
		{web("env_file: sub/other"), "# caf\xe9\nA=caf\xe9", "other: line 2 is not valid UTF-8"},
		{"include: [sub/other]", inUTF16(web(""))[2:], "other contains NUL bytes"},
		{"include: [{path: none, env_file: sub/other}]", inUTF16("A=b"), "other is in UTF-16"},
	} {
		_, err := Load(t.Context(), saved(t, map[string]string{"compose.yml": c.file, "sub/other": c.other}))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.80q: want %q, got %.300v", c.file, c.want, err)
		}
	}
}

func inUTF16(text string) string {
	raw := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		raw = append(raw, byte(unit), byte(unit>>8))
	}
	return string(raw)
}

func TestAllFilesAsSaved(t *testing.T) {
	for _, save := range []func(string) string{
		func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
		func(text string) string { return inUTF16(strings.ReplaceAll(text, "\n", "\r\n")) },
		func(text string) string { return strings.ReplaceAll(text, "\n", "\r") },
	} {
		s, err := Load(t.Context(), saved(t, map[string]string{
			"compose.yml": save("include:\n- sub/web.yml\n"), ".env": save("TAG=7\nOTHER=8\n"),
			"sub/web.yml":  save("services:\n  web:\n    extends: {file: base.yml, service: a}\n    env_file: env\n"),
			"sub/base.yml": save("services:\n  a:\n    image: web:$TAG\n    user: |\n      é\n      b\n"),
			"sub/env":      save("A=é\nB='1\n2'\nOTHER"),
		}))
		if err != nil {
			t.Fatal(err)
		}
		got := requests(t, s)
		if !strings.Contains(got, `"Image":"web:7"`) ||
			!strings.Contains(got, `["A=é","B=1\n2","OTHER=8"],"User":"é\nb\n"`) {
			t.Errorf("%q: %s", save("\n"), got)
		}
	}
}

func TestPlatformSurvivesTheRegistry(t *testing.T) {
	s, err := Load(t.Context(), saved(t, map[string]string{
		"compose.yml": "services: {web: {image: web, platform: linux/arm64, ports: ['127.0.0.1:1:1', '[f::1]:1:1']}}"}))
	if err != nil {
		t.Fatal(err)
	}
	m := newManagers()
	m.deploy(t, s, "always")
	spec := as[swarm.ServiceSpec](t, m.services["shop_web"])
	task := spec.TaskTemplate
	if len(task.Placement.Platforms) != 1 || task.ContainerSpec.Image != "web:latest@"+digest ||
		len(spec.EndpointSpec.Ports) != 1 {
		t.Errorf("%s", m.services["shop_web"])
	}
}

// TestMerge: the result is deployed as the files are, and docker stack deploy takes it if it takes them.
func TestMerge(t *testing.T) {
	from := saved(t, map[string]string{".env": "TAG=7\nWORD=sesame", "compose.yml": `
version: "3.8"
services:
  db: {image: db, volumes: ["./a:/a", {type: tmpfs, target: /b, tmpfs: {size: 1024}}], extra_hosts: ["a:10.0.0.1"]}
  web:
    image: web:$TAG
    command: echo $$TAG
    links: [db]
    ports: ["80:80", "127.0.0.1:81:81"]
    deploy: {resources: {limits: {cpus: "0.5", memory: 1g}}}
`, "new.yml": "services: {web: {image: web:$TAG, secrets: [a]}}\nsecrets: {a: {environment: WORD}}"})
	want, err := Load(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	file, _, err := Merge(t.Context(), from, true)
	if err != nil {
		t.Fatal(err)
	}
	f, err := saved(t, map[string]string{"compose.yml": string(file)}).read()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := f.load(t.Context()); err != nil || requests(t, got) != requests(t, want) {
		t.Errorf("%v\n%s", err, file)
	}
	if _, err := loadOld(f.details); err != nil {
		t.Errorf("%v\n%s", err, file)
	}
	for _, name := range []string{"compose.yml", "new.yml"} {
		from.Files[0] = filepath.Join(filepath.Dir(from.Files[0]), name)
		file, _, err := Merge(t.Context(), from, false)
		if err != nil || !strings.Contains(string(file), "web:$TAG") || strings.Contains(string(file), "sesame") {
			t.Errorf("%v\n%s", err, file)
		}
	}
}
