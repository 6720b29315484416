package containers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/node/runtime"
)

func TestPrivilegesOf(t *testing.T) {
	for option, want := range map[string]swarm.Privileges{
		"no-new-privileges": {NoNewPrivileges: true}, "no-new-privileges:true": {NoNewPrivileges: true},
		"seccomp=unconfined":  {Seccomp: &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}},
		"apparmor=unconfined": {AppArmor: &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}},
	} {
		got, err := privilegesOf([]string{option})
		if err != nil || got.NoNewPrivileges != want.NoNewPrivileges || (got.Seccomp == nil) != (want.Seccomp == nil) ||
			(got.AppArmor == nil) != (want.AppArmor == nil) {
			t.Errorf("%s: %+v %v", option, got, err)
		}
	}
	for _, option := range []string{"seccomp=", "apparmor=mine", "label=level:s0", "odd"} {
		if _, err := privilegesOf([]string{option}); api.KindOf(err) != api.Invalid {
			t.Errorf("%s: %v", option, err)
		}
	}
}

// A standalone container is never protected or restricted, so it must not appear to have a policy.
func TestPolicyLabelsAreRejected(t *testing.T) {
	for label, want := range map[string]string{
		labels.AllowFrom: "set it on a service", labels.AllowTo: "set it on a service",
		labels.AllowMode: "set it on a service", "SHOAL.ALLOW.FROM": "misspelled", "shaol.allow.to": "misspelled",
	} {
		w := Request{Config: &container.Config{Labels: map[string]string{label: "none"}}}
		err := w.ApplyImage(runtime.Image{})
		if api.KindOf(err) != api.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", label, err, want)
		}
	}
}

// TestImageLabels: a label of Shoal that the container has from its image is nothing that a client asks for.
func TestImageLabels(t *testing.T) {
	image := map[string]string{labels.Ready: "started", "a": "1"}
	for _, c := range []struct{ labels, own map[string]string }{
		{map[string]string{labels.Ready: "started", "b": "2"}, map[string]string{"b": "2"}},
		{map[string]string{labels.Ready: "never", "a": "1"}, map[string]string{labels.Ready: "never"}},
	} {
		if got := ownLabels(c.labels, image); fmt.Sprint(got) != fmt.Sprint(c.own) {
			t.Errorf("%v: %v", c.labels, got)
		}
	}
}
