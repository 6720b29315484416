package transfer

import (
	"archive/tar"
	"bytes"
	"io"
	"maps"
	"strings"
	"testing"
)

func TestRewriteImage(t *testing.T) {
	config := `c.json={"own":12345678901234567890,"rootfs":{"diff_ids":["sha256:1"]}}`
	var out bytes.Buffer
	err := rewriteImage(&out, archive(t, `manifest.json=[{"Config":"c.json","Layers":["l"]}]`, "index.json={}",
		"l=layer", config), "box:1", []string{"/etc/motd"})
	if err != nil {
		t.Fatal(err)
	}
	got := unpack(t, &out)
	for name, want := range map[string]string{
		"manifest.json": `[{"Config":"adopted.json","Layers":["l","adopted.tar"],"RepoTags":["box:1"]}]`,
		"adopted.json": `{"own":12345678901234567890,"rootfs":{"diff_ids":["sha256:1","` +
			DigestOf([]byte(got["adopted.tar"])) + `"]}}`,
		"l": "layer", "index.json": "",
	} {
		if got[name] != want {
			t.Errorf("%s is %q, want %q", name, got[name], want)
		}
	}
	layer := unpack(t, strings.NewReader(got["adopted.tar"]))
	if !maps.Equal(layer, map[string]string{"etc/.wh.motd": ""}) {
		t.Errorf("the layer has %v", layer)
	}
	for _, manifest := range []string{"", "[]", "[null]", `[{"Config":"missing"}]`} {
		if rewriteImage(io.Discard, archive(t, "manifest.json="+manifest), "box:1", []string{"/f"}) == nil {
			t.Errorf("the manifest %q is accepted", manifest)
		}
	}
}

// archive has a directory for each name that ends in a slash, and a file for every other: NAME or NAME=CONTENT.
func archive(t *testing.T, entries ...string) *bytes.Buffer {
	var b bytes.Buffer
	out := tar.NewWriter(&b)
	for _, e := range entries {
		name, content, _ := strings.Cut(e, "=")
		if err := addFile(out, name, []byte(content)); err != nil {
			t.Fatal(err)
		}
	}
	if err := out.Close(); err != nil {
		t.Fatal(err)
	}
	return &b
}

func unpack(t *testing.T, r io.Reader) map[string]string {
	files := map[string]string{}
	for in := tar.NewReader(r); ; {
		h, err := in.Next()
		if err != nil {
			return files
		}
		content, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		files[h.Name] = string(content)
	}
}
