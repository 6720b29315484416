package engineapi

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/image"

	"shoal/node/runtime"
)

// send sends a request with a body and returns the status and the answer.
func (h *host) send(method, path string, body io.Reader) (int, []byte) {
	h.t.Helper()
	req, err := http.NewRequestWithContext(h.t.Context(), method, h.url+path, body)
	if err != nil {
		h.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		h.t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		h.t.Fatal(err)
	}
	return resp.StatusCode, raw
}

// rootFS returns a compressed tar archive with one file.
func rootFS(t *testing.T) *bytes.Buffer {
	t.Helper()
	var raw bytes.Buffer
	packed := gzip.NewWriter(&raw)
	w := tar.NewWriter(packed)
	err := w.WriteHeader(&tar.Header{Name: "etc/motd", Size: 2, Mode: 0o644})
	if err == nil {
		_, err = w.Write([]byte("hi"))
	}
	if err != nil || w.Close() != nil || packed.Close() != nil {
		t.Fatal(err)
	}
	return &raw
}

// TestImportAndSave: a file system becomes an image with the settings that were asked for, and what is saved of it can
// be loaded again.
func TestImportAndSave(t *testing.T) {
	h := newHost(t)
	q := url.Values{"fromSrc": {"-"}, "repo": {"base"}, "tag": {"1"}, "changes": {
		`CMD ["/bin/sh"]`, "ENV A=b", "EXPOSE 80", "USER web", `LABEL tier="front"`, "WORKDIR /srv"}}
	if code, text := h.send("POST", "/images/create?"+q.Encode(), rootFS(t)); code != http.StatusOK {
		t.Fatalf("%d %s", code, text)
	}
	check := func(name string) {
		t.Helper()
		i, err := h.runtime.Image(t.Context(), name)
		if err != nil || !slices.Equal(i.Cmd, []string{"/bin/sh"}) || !slices.Equal(i.Env, []string{"A=b"}) ||
			!slices.Equal(i.ExposedPorts, []string{"80/tcp"}) || i.User != "web" || i.WorkingDir != "/srv" ||
			i.Labels["tier"] != "front" {
			t.Errorf("%s: %+v %v", name, i, err)
		}
	}
	check("base:1")
	code, saved := h.send("GET", "/images/get?names=base", nil)
	if code != http.StatusOK {
		t.Fatalf("%d %s", code, saved)
	}
	if code, text := h.send("DELETE", "/images/base:1", nil); code != http.StatusOK ||
		!strings.Contains(string(text), `"Untagged":"base:1"`) ||
		!strings.Contains(string(text), `"Deleted":"sha256:`) {
		t.Errorf("%d %s", code, text)
	}
	if code, text := h.send("POST", "/images/load", bytes.NewReader(saved)); code != http.StatusOK {
		t.Errorf("%d %s", code, text)
	}
	check("base:1")
	for query, want := range map[string]string{
		"fromSrc=http://x.test/y.tar": "download the file", "fromSrc=-&changes=RUN+x": "not a valid change command",
	} {
		code, text := h.send("POST", "/images/create?"+query, rootFS(t))
		if code < 400 || !strings.Contains(string(text), want) {
			t.Errorf("%s: %d %s", query, code, text)
		}
	}
}

// TestPruneImages: without --all only images without a name go, and never one that a container uses.
func TestPruneImages(t *testing.T) {
	h := newHost(t)
	h.container("c1", "one", nil) // of web:1
	names := func() (all []string) {
		images, err := h.runtime.Images(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range images {
			all = append(all, runtime.FamiliarRef(i.Name))
		}
		slices.Sort(all)
		return all
	}
	for _, step := range []struct {
		query string
		want  []string
	}{
		{"", []string{"db:1", "web:1", "web:2"}},
		{filter("dangling", "true"), []string{"db:1", "web:1", "web:2"}},
		{filter("dangling", "false", "until", "24h"), []string{"db:1", "web:1", "web:2"}},
		{filter("dangling", "false", "label", "a"), []string{"db:1", "web:1", "web:2"}},
		{filter("dangling", "false"), []string{"web:1"}},
	} {
		code, text := h.send("POST", "/images/prune?"+step.query, nil)
		if got := names(); code != http.StatusOK || !slices.Equal(got, step.want) {
			t.Errorf("%s: %d %s, left %q", step.query, code, text, got)
		}
	}
	if code, text := h.send("POST", "/images/prune?"+filter("until", "yesterday"), nil); code != http.StatusBadRequest {
		t.Errorf("%d %s", code, text)
	}
}

// TestMovedTag: an image whose tag has gone to another one is shown without a tag, and stays while a container needs
// it.
func TestMovedTag(t *testing.T) {
	h := newHost(t)
	h.container("c1", "one", nil) // of web:1
	old, err := h.runtime.Image(t.Context(), "web:1")
	if err != nil {
		t.Fatal(err)
	}
	if code, text := h.send("POST", "/images/web:2/tag?repo=web&tag=1", nil); code != http.StatusCreated {
		t.Fatalf("%d %s", code, text)
	}
	ids := func(query string) (all []string) {
		t.Helper()
		var list []image.Summary
		if code, text := h.call("GET", "/images/json?"+query, &list); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		for _, s := range list {
			all = append(all, s.ID)
			if s.ID == old.ID && (len(s.RepoTags) > 0 || !slices.Equal(s.RepoDigests, []string{"web@" + old.Digest})) {
				t.Errorf("the names of the old image are %q %q", s.RepoTags, s.RepoDigests)
			}
		}
		return all
	}
	if got := ids(filter("dangling", "true")); !slices.Equal(got, []string{old.ID}) {
		t.Errorf("without a tag are %q, want %s", got, old.ID)
	}
	if got := ids(filter("dangling", "false")); len(got) != 2 || slices.Contains(got, old.ID) {
		t.Errorf("with a tag are %q", got)
	}
	var shown image.InspectResponse
	if code, text := h.call("GET", "/images/"+old.ID+"/json", &shown); code != http.StatusOK || shown.ID != old.ID {
		t.Errorf("%d %s", code, text)
	}
	for _, needed := range []bool{true, false} {
		if !needed {
			if err := h.runtime.Remove(t.Context(), "c1"); err != nil {
				t.Fatal(err)
			}
		}
		if code, text := h.send("POST", "/images/prune", nil); code != http.StatusOK {
			t.Errorf("%d %s", code, text)
		}
		if got := ids(""); slices.Contains(got, old.ID) != needed || len(got) < 2 {
			t.Errorf("left are %q, while a container needs %s: %t", got, old.ID, needed)
		}
	}
}

func TestPushAndHistory(t *testing.T) {
	h := newHost(t)
	if code, text := h.send("POST", "/images/web/push?tag=1", nil); code != http.StatusOK {
		t.Errorf("%d %s", code, text)
	}
	if code, text := h.send("POST", "/images/nope/push?tag=1", nil); code != http.StatusNotFound {
		t.Errorf("%d %s", code, text)
	}
	var steps []image.HistoryResponseItem
	if code, text := h.call("GET", "/images/web:1/history", &steps); code != http.StatusOK || len(steps) != 1 ||
		!slices.Equal(steps[0].Tags, []string{"web:1"}) {
		t.Errorf("%d %s %+v", code, text, steps)
	}
}

// TestDiskUsage: old clients get lists, new ones sums.
func TestDiskUsage(t *testing.T) {
	h := newHost(t)
	h.container("c1", "one", nil)
	for path, want := range map[string][]string{
		"/v1.47/system/df": {`"LayersSize":3145728`, `"Containers":[{`, `"Images":[{`},
		"/v1.52/system/df": {`"ImageUsage":{"ActiveCount":1,"Reclaimable":2097152,"TotalCount":3`,
			`"LayersSize":3145728`, `"Containers":[{`},
		"/v1.52/system/df?verbose=1":   {`"Items":[{`},
		"/v1.51/system/df":             {`"Volumes":[]`, `"BuildCache":[]`},
		"/v1.47/system/df?type=volume": {`{"Volumes":[]}`},
		"/v1.52/system/df?type=volume": {`{"VolumeUsage":{},"Volumes":[]}`},
	} {
		code, text := h.send("GET", path, nil)
		for _, part := range want {
			if code != http.StatusOK || !json.Valid(text) || !strings.Contains(string(text), part) {
				t.Errorf("%s: %d %s lacks %s", path, code, text, part)
			}
		}
	}
}
