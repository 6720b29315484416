package engineapi

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/validate"
	"shoal/node/containers"
)

// TestPrivileged: its capabilities say so to the planner of networks, and a profile that it names still counts.
func TestPrivileged(t *testing.T) {
	for option, want := range map[string]swarm.SeccompMode{
		"label=disable": swarm.SeccompModeUnconfined, "seccomp=builtin": swarm.SeccompModeDefault,
		`seccomp:{"defaultAction":"SCMP_ACT_LOG"}`: swarm.SeccompModeCustom,
	} {
		w, err := containers.NewRequest("", asked(func(r *container.CreateRequest) {
			r.HostConfig.Privileged, r.HostConfig.SecurityOpt = true, []string{option}
		}))
		if err != nil {
			t.Fatal(err)
		}
		if p := w.Spec.Privileges; !slices.Contains(w.Spec.CapabilityAdd, validate.AllCapabilities) ||
			p.Seccomp.Mode != want || p.AppArmor.Mode != swarm.AppArmorModeDisabled {
			t.Errorf("%s: %q %+v", option, w.Spec.CapabilityAdd, p)
		}
	}
}

// TestPrivilege: the node knows of a privilege before the container's first start, and by an exec instance.
func TestPrivilege(t *testing.T) {
	h := withContainers(t)
	h.made("plain", func(*container.CreateRequest) {})
	id := h.made("tool", func(r *container.CreateRequest) { r.HostConfig.PidMode = "container:plain" })
	for ref, want := range map[string]string{"plain": "", "tool": "--pid"} {
		if flag, err := h.api.Privilege(t.Context(), ref, false); flag != want || err != nil {
			t.Errorf("%s: %q %v", ref, flag, err)
		}
	}
	e, err := h.api.execs.add(id, container.ExecCreateRequest{}, nil, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if flag, err := h.api.Privilege(t.Context(), e.id, true); flag != "--pid" {
		t.Errorf("by an exec instance: %q %v", flag, err)
	}
}

func TestVolumesFrom(t *testing.T) {
	h := withContainers(t)
	dir := t.TempDir()
	h.made("first", func(r *container.CreateRequest) {
		r.HostConfig.Binds = []string{"va:/both", "vb:/own", "vc:/declared", dir + ":/bind"}
		r.HostConfig.Tmpfs = map[string]string{"/tmp": ""}
	})
	h.made("second", func(r *container.CreateRequest) { r.HostConfig.Binds = []string{"vd:/both", "ve:/kept:ro"} })
	r, _ := h.api.catalog.Record(h.made("box", func(r *container.CreateRequest) {
		r.HostConfig.VolumesFrom, r.HostConfig.Binds = []string{"first:ro", "second:rw"}, []string{"vf:/own"}
		r.Volumes = map[string]struct{}{"/declared": {}, "/anonymous": {}}
	}))
	var got []string
	for _, m := range r.Request.Spec.Mounts {
		got = append(got, fmt.Sprint(m.Source, ":", m.Target, ":", m.ReadOnly))
	}
	if want := []string{"vf:/own:false", "vd:/both:false", "ve:/kept:true", "vc:/declared:true", dir + ":/bind:true",
		":/anonymous:false"}; !slices.Equal(got, want) {
		t.Errorf("mounts %q", got)
	}
	for from, want := range map[string]string{"nobody": "No such container: nobody", "first:odd": "CONTAINER:ro"} {
		code, text := h.post("/containers/create",
			asked(func(r *container.CreateRequest) { r.HostConfig.VolumesFrom = []string{from} }))
		if code != http.StatusBadRequest || !strings.Contains(text, want) {
			t.Errorf("%s: %d %s", from, code, text)
		}
	}
}

// TestUpdateKeepsDevices: a client may send what a container has, but nothing else that runc cannot change.
func TestUpdateKeepsDevices(t *testing.T) {
	h := withContainers(t)
	rules := []string{"c 1:3 r"}
	h.made("box", func(r *container.CreateRequest) { r.HostConfig.DeviceCgroupRules = rules })
	for rule, want := range map[string]int{rules[0]: http.StatusOK, "c 1:5 r": http.StatusBadRequest} {
		change := container.UpdateConfig{Resources: container.Resources{DeviceCgroupRules: []string{rule}}}
		if code, text := h.post("/containers/box/update", change); code != want {
			t.Errorf("%s: %d %s", rule, code, text)
		}
	}
}

// TestRecreateWithOptions: create accepts what inspect shows of containers whose defaults differ from the usual ones.
func TestRecreateWithOptions(t *testing.T) {
	h := withContainers(t)
	h.made("box", func(r *container.CreateRequest) { r.HostConfig.Privileged, r.HostConfig.UTSMode = true, "host" })
	if old, now := h.recreate("", "box"); old != now || !strings.Contains(now, `"MaskedPaths": null`) {
		t.Errorf("was %s, is %s", old, now)
	}
}
