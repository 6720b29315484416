package engineapi

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	dockervolume "github.com/moby/moby/api/types/volume"

	"shoal/node/containers"
	"shoal/node/volume"
)

// makeVolume creates a volume and returns it.
func (h *host) makeVolume(asked dockervolume.CreateRequest) (v dockervolume.Volume) {
	h.t.Helper()
	code, answer := h.post("/volumes/create", asked)
	if err := json.Unmarshal([]byte(answer), &v); err != nil || code != 201 {
		h.t.Fatalf("create %+v: %d %s", asked, code, answer)
	}
	return v
}

func (h *host) volumes(query string) (names []string) {
	h.t.Helper()
	var list dockervolume.ListResponse
	if status, words := h.call("GET", "/volumes"+query, &list); status != 200 {
		h.t.Fatalf("%s: %d %s", query, status, words)
	}
	for _, v := range list.Volumes {
		names = append(names, v.Name)
	}
	return names
}

func TestVolumes(t *testing.T) {
	h := newHost(t)
	if got := h.volumes(""); len(got) != 0 {
		t.Errorf("volumes %q", got)
	}
	disk := map[string]string{"type": "none", "o": "bind", "device": h.dir}
	made := h.makeVolume(dockervolume.CreateRequest{
		Name: "disk", DriverOpts: disk, Labels: map[string]string{"team": "blue"},
	})
	if made.Driver != "local" || made.Scope != "local" || made.Options["device"] != h.dir || made.CreatedAt == "" ||
		made.Mountpoint != filepath.Join(h.dir, "volumes/disk/_data") {
		t.Errorf("volume %+v", made)
	}
	unnamed := h.makeVolume(dockervolume.CreateRequest{})
	h.makeVolume(dockervolume.CreateRequest{Name: "data"})
	use := volume.Use{Spec: volume.Spec{Name: "data"}, Container: "c1", Task: "t1", Target: "/x"}
	if _, err := h.api.cfg.Volumes.Mount(t.Context(), use); err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string][]string{
		"":                                  {unnamed.Name, "data", "disk"},
		"?" + filter("name", "^d.t"):        {"data"},
		"?" + filter("label", "team=blue"):  {"disk"},
		"?" + filter("driver", "odd"):       {},
		"?" + filter("dangling", "false"):   {"data"},
		"?" + filter("dangling", "true"):    {unnamed.Name, "disk"},
		"?" + filter("label", "team=green"): {},
	} {
		got := h.volumes(query)
		slices.Sort(want)
		if !slices.Equal(got, want) && len(got)+len(want) > 0 {
			t.Errorf("%s: %q, not %q", query, got, want)
		}
	}
	var found dockervolume.Volume
	if h.call("GET", "/volumes/disk", &found); found.Labels["team"] != "blue" {
		t.Errorf("inspected %+v", found)
	}
	for path, want := range map[string]string{
		"/volumes/data": "409 remove data: volume is in use - [c1]", "/volumes/nope": "404 get nope: no such volume",
		"/volumes/nope?force=1": "204 ",
	} {
		status, words := h.call("DELETE", path, nil)
		if code, text, _ := strings.Cut(want, " "); code != statusText(status) || !strings.Contains(words, text) {
			t.Errorf("remove %s: %d %s, not %s", path, status, words, want)
		}
	}
}

func statusText(status int) string {
	raw, _ := json.Marshal(status) // a number always has a text
	return string(raw)
}

// TestVolumeLabels: a label of Shoal would do nothing on a volume.
func TestVolumeLabels(t *testing.T) {
	h := newHost(t)
	asked := dockervolume.CreateRequest{Name: "vol", Labels: map[string]string{"shoal.rotate": "true"}}
	if code, text := h.post("/volumes/create", asked); code != 400 || !strings.Contains(text, "label shoal.rotate") {
		t.Errorf("%d %s", code, text)
	}
	asked.Labels = map[string]string{"team": "blue"}
	if code, text := h.post("/volumes/create", asked); code != 201 {
		t.Errorf("%d %s", code, text)
	}
}

func TestPruneVolumes(t *testing.T) {
	h := newHost(t)
	unnamed := h.makeVolume(dockervolume.CreateRequest{})
	for _, name := range []string{"one", "two", "kept"} {
		h.makeVolume(dockervolume.CreateRequest{Name: name, Labels: map[string]string{"is": name}})
	}
	if err := os.WriteFile(filepath.Join(unnamed.Mountpoint, "file"), []byte("123"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		query string
		want  []string
		bytes uint64
	}{
		{"/volumes/prune", []string{unnamed.Name}, 3},
		{"/volumes/prune?" + filter("all", "true", "label", "is=one"), []string{"one"}, 0},
		{"/v1.41/volumes/prune?" + filter("label!", "is=kept"), []string{"two"}, 0},
	} {
		var report dockervolume.PruneReport
		h.call("POST", step.query, &report)
		if !slices.Equal(report.VolumesDeleted, step.want) || report.SpaceReclaimed != step.bytes {
			t.Errorf("%s: %+v", step.query, report)
		}
	}
	if got := h.volumes(""); !slices.Equal(got, []string{"kept"}) {
		t.Errorf("left %q", got)
	}
}

func TestMountsOfAContainer(t *testing.T) {
	w, err := containers.NewRequest("", asked(func(r *container.CreateRequest) {
		r.HostConfig.VolumeDriver = "shelf"
		r.HostConfig.Binds = []string{"data:/v:nocopy,ro", "/host:/b:cached"}
		r.HostConfig.Tmpfs = map[string]string{"/t": "size=1m,mode=1770,uid=7,exec,ro"}
		r.Volumes = map[string]struct{}{"/v": {}, "/anon": {}}
	}))
	if err != nil || len(w.Spec.Mounts) != 4 {
		t.Fatalf("mounts %+v: %v", w.Spec.Mounts, err)
	}
	data, tmpfs, anonymous := w.Spec.Mounts[0], w.Spec.Mounts[2], w.Spec.Mounts[3]
	if o := data.VolumeOptions; o == nil || !o.NoCopy || o.DriverConfig.Name != "shelf" || !data.ReadOnly {
		t.Errorf("volume %+v", data)
	}
	if o := tmpfs.TmpfsOptions; o.SizeBytes != 1<<20 || o.Mode != 0o1770 || len(o.Options) != 2 || !tmpfs.ReadOnly {
		t.Errorf("tmpfs %+v", tmpfs.TmpfsOptions)
	}
	if anonymous.Type != mount.TypeVolume || anonymous.Target != "/anon" ||
		anonymous.VolumeOptions.DriverConfig.Name != "shelf" {
		t.Errorf("anonymous volume %+v", anonymous)
	}
	for text, change := range map[string]func(*container.CreateRequest){
		`invalid tmpfs option "size=much"`: func(r *container.CreateRequest) {
			r.HostConfig.Tmpfs = map[string]string{"/t": "size=much"}
		},
		"Duplicate mount point: /v/": func(r *container.CreateRequest) {
			r.HostConfig.Binds = []string{"one:/v", "two:/v/"}
		},
		"destination can't be '/'": func(r *container.CreateRequest) {
			r.HostConfig.Mounts = []mount.Mount{{Type: mount.TypeTmpfs, Target: "/"}}
		},
	} {
		if _, err := containers.NewRequest("", asked(change)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%v, not %s", err, text)
		}
	}
}

func TestBoundVolumeIsNotUnused(t *testing.T) {
	h := newHost(t)
	for name, want := range map[string]int{boundVolume: http.StatusConflict, "spare": http.StatusNoContent} {
		h.makeVolume(dockervolume.CreateRequest{Name: name})
		if code, body := h.call("DELETE", "/volumes/"+name+"?unused=1", nil); code != want {
			t.Errorf("%s: %d %s", name, code, body)
		}
	}
	if code, body := h.call("DELETE", "/volumes/"+boundVolume, nil); code != http.StatusNoContent {
		t.Errorf("docker volume rm: %d %s", code, body)
	}
}
