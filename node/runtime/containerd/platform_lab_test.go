//go:build lab

package containerd

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"

	"shoal/node/runtime"
)

func TestPullPlatforms(t *testing.T) {
	b, h := newBench(t), newHub(t)
	pull := func(ref, platform string) (runtime.Image, error) {
		return b.r.Pull(runtime.WithPlatform(b.ctx(), platforms.MustParse(platform)), ref, "", io.Discard)
	}
	index := h.index(formats["oci-gzip"], "base", hubPlatforms...)
	ref := h.tag("1", index)
	pinned := ref + "@" + index.Digest.String()
	_, err := pull(ref, platforms.DefaultString())
	b.must(err)
	for _, platform := range hubPlatforms {
		_, err := pull(ref, platform)
		b.must(err)
		b.expectLayer(ref, platforms.MustParse(platform).Architecture)
		b.expectLayer(pinned, native.Architecture)
	}
	b.roundTrip(ref, "s390x")
	single := h.tag("single", h.image(formats["docker"], "linux/s390x", "single"))
	_, err = pull(single, "linux/s390x")
	b.must(err)
	// amd64 can run 386, but 386 is not what the user requested.
	only386 := h.tag("386", h.index(formats["docker"], "base", "linux/386"))
	for ref, platform := range map[string]string{ref: "linux/riscv64", single: "linux/arm64", only386: "linux/amd64"} {
		if _, err := pull(ref, platform); !errdefs.IsNotFound(err) ||
			!strings.Contains(err.Error(), "no matching manifest for "+platform) {
			t.Errorf("%s for %s: %v", ref, platform, err)
		}
	}
	if _, err := pull(pinned, "linux/s390x"); !errdefs.IsInvalidArgument(err) {
		t.Errorf("another platform by the digest of the index: %v", err)
	}
}

func TestPullProgress(t *testing.T) {
	b, h, own := newBench(t), newHub(t), platforms.DefaultString()
	_, err := b.r.Pull(b.ctx(), h.tag("base", h.image(formats["oci-tar"], own, "base")), "", io.Discard)
	b.must(err)
	var out bytes.Buffer
	ref := h.tag("1", h.image(formats["oci-tar"], own, "base", strings.Repeat("x", 4<<20)))
	image, err := b.r.Pull(b.ctx(), ref, "", &out)
	b.must(err)
	statuses, counts := map[string][]string{}, []int64{}
	for lines := json.NewDecoder(&out); lines.More(); {
		var line progressLine
		b.must(lines.Decode(&line))
		if line.Detail != nil {
			statuses[line.ID] = slices.Compact(append(statuses[line.ID], line.Status))
		}
		if line.Status == "Downloading" && line.Detail.Total == image.Layers[1].Size {
			counts = append(counts, line.Detail.Current)
		}
	}
	for n, want := range []string{"Already exists", "Pulling fs layer, Downloading, Download complete, Pull complete"} {
		id := strings.TrimPrefix(image.Layers[n].DiffID, "sha256:")[:12]
		if got := strings.Join(statuses[id], ", "); got != want {
			t.Errorf("layer %d: %s, want %s", n, got, want)
		}
	}
	if len(counts) < 2 || !slices.IsSorted(counts) || counts[len(counts)-1] != image.Layers[1].Size {
		t.Errorf("downloaded bytes: %v of %d", counts, image.Layers[1].Size)
	}
}
