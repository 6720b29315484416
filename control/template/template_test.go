package template

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/validate"
)

func TestExpand(t *testing.T) {
	v := Values{
		Service: Service{"svc", "web", map[string]string{"tier": "front", "com.example.x": "1"}},
		Node:    Node{"n1", "host1", swarm.Platform{OS: "linux", Architecture: "x86_64"}},
		Task:    Task{"t1", "web.2.t1", "2"},
	}
	for text, want := range map[string]string{
		"plain": "plain",
		"{{.Service.Name}}-{{.Task.Slot}} {{.Task.Name}}":   "web-2 web.2.t1",
		`{{index .Service.Labels "com.example.x"}}`:         "1",
		`{{.Service.Labels.tier}} {{.Node.Platform.OS}}`:    "front linux",
		`{{printf "%03s" .Task.Slot}}`:                      "002",
		`{{join "-" .Node.Hostname .Task.Slot}}`:            "host1-2",
		`{{if eq .Task.Slot "1"}}first{{else}}other{{end}}`: "other",
	} {
		if got, err := v.Expand(text); err != nil || got != want {
			t.Errorf("%s gives %q %v, want %q", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"{{":                                    `template "{{": `,
		"{{.Nobody}}":                           "can't evaluate field Nobody",
		"{{.Service.Labels.no}}":                `map has no entry for key "no"`,
		"{{range 1000000000000}}{{end}}":        "range, template and block are not supported",
		`{{with 1}}{{template ""}}{{end}}`:      "range, template and block are not supported",
		`{{if 1}}{{block "x" .}}{{end}}{{end}}`: "range, template and block are not supported",
		`{{printf "%200000d" 1}}`: "the template output is 200000 bytes, but the maximum " +
			"is 131071 bytes",
		`{{printf "` + strings.Repeat("%d", 30) + `"}}`:       "printf: more than 20 values",
		`{{$a := printf "%99999d" 1}}{{print $a $a}}`:         "the template output is 199998 bytes",
		`{{$a := printf "%99999d" 1}}{{join $a "a" "b" "c"}}`: "the template output is 300000 bytes",
	} {
		if got, err := v.Expand(text); api.KindOf(err) != api.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%s gives %q %v, want an error about %s", text, got, err, want)
		}
	}
}

// TestCheck: a service is refused for what no task could evaluate, wherever it has it.
func TestCheck(t *testing.T) {
	for _, place := range []func(c *swarm.ContainerSpec, text string){
		func(c *swarm.ContainerSpec, text string) { c.Hostname = text },
		func(c *swarm.ContainerSpec, text string) { c.Env = []string{"A=b", "X=" + text} },
		func(c *swarm.ContainerSpec, text string) { c.Mounts = []mount.Mount{{Source: text}} },
		func(c *swarm.ContainerSpec, text string) { c.Mounts = []mount.Mount{{Target: text}} },
		func(c *swarm.ContainerSpec, text string) {
			c.Mounts = []mount.Mount{{VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{"a": text}}}}
		},
	} {
		for text, good := range map[string]bool{
			"{{.Service.Labels.tier}}": true, "{{slice .Node.Hostname 0 9}}": true, "{{.Service.Labels.none}}": false,
			"{{.Task.Slott}}": false,
		} {
			s := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web", Labels: map[string]string{"tier": "a"}}}
			s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{}
			place(s.TaskTemplate.ContainerSpec, text)
			if err := validate.Change(Rules, s); (err == nil) != good {
				t.Errorf("%s: %v", text, err)
			}
			if got := UsesLabels(s.TaskTemplate.ContainerSpec); got != strings.Contains(text, "Labels") {
				t.Errorf("%s uses labels: %v", text, got)
			}
		}
	}
	if err := validate.Change(Rules, &swarm.ServiceSpec{}); err != nil {
		t.Error(err)
	}
}
