package containers

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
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
