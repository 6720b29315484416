package engineapi

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"

	"shoal/node/runtime"
)

func filterQuery(t *testing.T, filter string) string {
	key, value, _ := strings.Cut(filter, "=")
	raw, err := json.Marshal(map[string][]string{key: {value}})
	if err != nil {
		t.Fatal(err)
	}
	return "filters=" + url.QueryEscape(string(raw))
}

// Every filter of docker ps selects a container by what the list shows, in every state of the container.
func TestEveryContainerFilterMatches(t *testing.T) {
	h := withContainers(t)
	created := h.made("created", func(r *container.CreateRequest) {
		r.Image, r.Labels = "db:1", map[string]string{"team": "blue"}
		r.HostConfig.NetworkMode, r.HostConfig.Binds = "none", []string{"data:/data"}
		r.HostConfig.Annotations = map[string]string{"tier": "gold"}
	})
	h.made("running", func(r *container.CreateRequest) {
		r.ExposedPorts = network.PortSet{network.MustParsePort("80/tcp"): {}}
		r.HostConfig.Annotations = map[string]string{"tier": "silver"}
	})
	exited := h.made("exited", func(*container.CreateRequest) {})
	restarting := h.made("restarting", func(r *container.CreateRequest) {
		r.HostConfig.RestartPolicy.Name = container.RestartPolicyAlways
	})
	for _, name := range []string{"running", "exited", "restarting"} {
		h.posted("/containers/"+name+"/start", nil)
	}
	for _, id := range []string{exited, restarting} {
		if err := h.runtime.Exit(id, 3); err != nil {
			t.Fatal(err)
		}
	}
	const all = "created exited restarting running"
	for filter, want := range map[string]string{
		"annotation=tier": "created running", "annotation=tier=gold": "created", "annotation=team": "",
		"status=created": "created", "status=running": "running", "status=exited": "exited",
		"status=restarting": "restarting", "exited=3": "exited", "exited=0": "",
		"volume=data": "created", "volume=/data": "created", "volume=other": "",
		"ancestor=db:1": "created", "id=" + created[:12]: "created", "label=team=blue": "created", "name=^ex": "exited",
		"network=none": "created", "expose=80": "running", "publish=80": "",
		"health=none": all, "is-task=false": all, "is-task=true": "", "isolation=default": all,
	} {
		var list []container.Summary
		code, text := h.call(http.MethodGet, "/containers/json?all=1&"+filterQuery(t, filter), &list)
		var names []string
		for _, s := range list {
			names = append(names, s.Names[0][1:])
		}
		slices.Sort(names)
		if got := strings.Join(names, " "); code != http.StatusOK || got != want {
			t.Errorf("%s selects %q, want %q: %d %s", filter, got, want, code, text)
		}
	}
}

func TestImagesWithoutLabel(t *testing.T) {
	h := newHost(t)
	var list []image.Summary
	if code, text := h.call(http.MethodGet, "/images/json?"+filterQuery(t, "label!=team"), &list); len(list) != 3 {
		t.Errorf("label! selects %d of 3 images without labels: %d %s", len(list), code, text)
	}
}

func TestIsBuiltOn(t *testing.T) {
	image := func(layers ...string) (i runtime.Image) {
		for _, id := range layers {
			i.Layers = append(i.Layers, runtime.Layer{DiffID: id})
		}
		return i
	}
	base := image("debian", "tools")
	for _, c := range []struct {
		image runtime.Image
		want  bool
	}{
		{image("debian", "tools", "app"), true},
		{image("debian", "tools"), false}, // the base itself, or another name of it
		{image("debian", "app", "tools"), false},
		{image("debian"), false},
	} {
		if got := isBuiltOn(c.image, base); got != c.want {
			t.Errorf("%v: %v, want %v", c.image.Layers, got, c.want)
		}
	}
	if isBuiltOn(base, image()) {
		t.Error("an image without layers is no base of others")
	}
}
