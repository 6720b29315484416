package containers

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/node/runtime"
)

func labelError(t *testing.T, set map[string]string) string {
	t.Helper()
	w := Request{Config: &container.Config{Labels: set}}
	err := w.ApplyImage(runtime.Image{})
	if api.KindOf(err) != api.Invalid {
		t.Fatalf("%v: got %v, want an error of the kind Invalid", set, err)
	}
	return err.Error()
}

func TestServiceLabelErrorsNameTheCommands(t *testing.T) {
	for _, label := range append(labels.Names(labels.Service), labels.HTTPHost+".3000", labels.Publish+".80/tcp") {
		run := labelError(t, map[string]string{label: "x"})
		compose := labelError(t, map[string]string{label: "x", "com.docker.compose.project": "shop"})
		for _, want := range []string{label, "`netctl swarm init`", "`netctl stack deploy", "deploy.labels"} {
			if !strings.Contains(run, want) || !strings.Contains(compose, want) {
				t.Errorf("both errors must contain %q:\n%s\n%s", want, run, compose)
			}
		}
		if !strings.Contains(compose, "ignores deploy.labels") || strings.Contains(run, "compose") {
			t.Errorf("only Compose must be told that it ignores deploy.labels:\n%s\n%s", run, compose)
		}
	}
}

func TestLabelErrorsNameTheAlternative(t *testing.T) {
	for label, want := range map[string]string{
		labels.Devices: "replace it with --device", labels.Publish + ".80": "replace it with -p",
		"shoal.http.hots": labels.HTTPHost, labels.Drain: "is not a service label",
	} {
		if got := labelError(t, map[string]string{label: "x"}); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
