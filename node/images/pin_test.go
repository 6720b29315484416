package images

import (
	"context"
	"io"
	"maps"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"shoal/control/api"
	"shoal/node/runtime"
)

// TestPinnedTagIsTheSameImageOnEveryNode rebuilds a tag on a manager and on a worker, while another node keeps an old
// image under that tag.
func TestPinnedTagIsTheSameImageOnEveryNode(t *testing.T) {
	const tag = "app:latest"
	for name, c := range map[string]struct{ builder, stale int }{
		"built on the manager": {0, 2}, "built on a worker": {1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newCluster(t, 3).nodes
			nodes[c.stale].load(tag, "stale", 0)
			var digests api.ImageDigests
			for _, version := range []string{"first", "second"} {
				want := nodes[c.builder].load(tag, version, 0)
				var err error
				if digests, _, err = nodes[0].Pin(t.Context(), tag, "", digests); err != nil {
					t.Fatal(err)
				}
				for _, n := range nodes {
					got, err := n.EnsureImage(t.Context(), digests.Ref(tag, "x86_64"), "")
					if err != nil || got.Digest != want {
						t.Errorf("%s version on %s: got %s, %v, want %s", version, n.id, got.Digest, err, want)
					}
				}
			}
		})
	}
}

func TestPinPrefersTheRegistryAndSurvivesItsOutage(t *testing.T) {
	const tag = "r.example/app:1"
	n := newCluster(t, 1, tag).nodes[0]
	stale := n.load(tag, "stale", 0)
	digests, warnings, err := n.Pin(t.Context(), tag, "", nil)
	if err != nil || len(warnings) > 0 || len(digests) != 1 || digests[api.AnyArchitecture] == stale {
		t.Fatalf("got %v, %q, %v, want the registry's digest", digests, warnings, err)
	}
	if _, err := n.EnsureImage(t.Context(), digests.Ref(tag, "amd64"), ""); err != nil {
		t.Fatal(err)
	}
	if err := n.RemoveImage(t.Context(), stale); err != nil {
		t.Fatal(err)
	}
	n.runtime.SlowDown()
	kept, warnings, err := n.Pin(t.Context(), tag, "", digests)
	if err != nil || !maps.Equal(kept, digests) || len(warnings) != 1 {
		t.Errorf("during an outage: got %v, %q, %v, want %v and a warning", kept, warnings, err, digests)
	}
	for _, fixed := range []string{tag + "@" + stale, stale} {
		if got, warnings, err := n.Pin(t.Context(), fixed, "", nil); got != nil || warnings != nil || err != nil {
			t.Errorf("%s needs no pin: got %v, %q, %v", fixed, got, warnings, err)
		}
	}
}

// restarting is a cluster whose nodes fail their first requests.
type restarting struct {
	Cluster
	failures atomic.Int32
}

func (r *restarting) Open(ctx context.Context, nodeID, path string, query url.Values) (io.ReadCloser, error) {
	if r.failures.Add(-1) >= 0 {
		return nil, api.Errorf(api.Unavailable, "node %s is restarting", nodeID)
	}
	return r.Cluster.Open(ctx, nodeID, path, query)
}

func TestPinnedImageOutlastsARestartOfItsOnlyNode(t *testing.T) {
	nodes := newCluster(t, 2).nodes
	ref := "app@" + nodes[0].load("app", "only copy", 0)
	peers := &restarting{Cluster: nodes[1]}
	peers.failures.Store(2)
	nodes[1].cfg.Cluster = func() Cluster { return peers }
	if _, err := nodes[1].EnsureImage(t.Context(), ref, ""); err != nil {
		t.Error(err)
	}
}

func TestPinWithoutRegistry(t *testing.T) {
	// An image's name is also its digest. Its length is the day on which it was built.
	built := func(host, image, architecture string) offer {
		o := offer{peer: Peer{ID: host, Hostname: host}, ID: image, Created: time.Time{}.AddDate(0, 0, len(image))}
		o.Target.Digest, o.Platform.Architecture = digest.Digest(image), architecture
		return o
	}
	pulled := func(host, image string) offer {
		o := built(host, image, "amd64")
		o.Pulled = true
		return o
	}
	const here, old, current, newer = "", "old", "current", "newer than that"
	all := func(image string) api.ImageDigests { return api.ImageDigests{api.AnyArchitecture: image} }
	denied, down := runtime.PullDenied("app"), runtime.RegistryDown("app", "r.example")
	running := []offer{pulled("h2", current)}
	for name, c := range map[string]struct {
		registry        error
		copies, running []offer
		want            api.ImageDigests
		message         string
	}{
		"nowhere": {denied, nil, nil, nil, "could not be pinned"},
		"this node wins": {denied, []offer{built(here, newer, "amd64"), built("h2", old, "amd64")}, nil,
			all(newer), ""},
		"this node wins over a newer image": {denied, []offer{built(here, old, "amd64"), built("h2", newer, "amd64")},
			nil, all(old), "a newer image has that tag on h2"},
		"other nodes differ": {denied, []offer{built("h2", old, "amd64"), built("h3", newer, "amd64")}, nil,
			nil, "differs between nodes"},
		"built for each architecture": {denied, []offer{built(here, old, "amd64"), built("h2", newer, "arm64")}, nil,
			api.ImageDigests{api.AnyArchitecture: old, "arm64": newer}, ""},
		"one index on two architectures": {denied, []offer{built("h2", old, "arm64"), built("h3", old, "amd64")}, nil,
			all(old), ""},
		"an outage keeps the image":    {down, nil, running, all(current), "keeps its current image"},
		"an outage does not downgrade": {down, []offer{pulled(here, old)}, running, all(current), "keeps its current"},
		"a denial does not downgrade": {
			denied, []offer{pulled(here, old)}, running, all(current), "keeps its current",
		},
		"pulled by hand, unchanged":     {denied, []offer{pulled(here, current)}, running, all(current), ""},
		"pulled by hand, newer":         {denied, []offer{pulled(here, newer)}, running, all(newer), ""},
		"an outage at creation":         {down, []offer{pulled(here, old)}, nil, all(old), "may be outdated"},
		"only workers reach a registry": {down, []offer{pulled("h2", old)}, nil, nil, "could not be pinned"},
	} {
		t.Run(name, func(t *testing.T) {
			got, warnings, err := pinWithoutRegistry("docker.io/library/app:latest", c.registry, c.copies,
				all(current), c.running)
			message := strings.Join(warnings, "\n")
			if err != nil {
				message = err.Error()
			}
			if !maps.Equal(got, c.want) || !strings.Contains(message, c.message) || c.message == "" && message != "" {
				t.Errorf("got %v, %q, %v, want %v, %q", got, warnings, err, c.want, c.message)
			}
		})
	}
}

// emptyPeers is a cluster that counts the requests to its nodes, none of which has an image.
type emptyPeers struct {
	Cluster
	requests atomic.Int32
}

func (s *emptyPeers) Open(context.Context, string, string, url.Values) (io.ReadCloser, error) {
	s.requests.Add(1)
	return nil, api.Errorf(api.NotFound, "no such image")
}

func TestImageInARegistryCostsFewPeerRequests(t *testing.T) {
	ref := "app@sha256:" + strings.Repeat("a", 64)
	n := newCluster(t, 40, ref).nodes[39]
	peers := &emptyPeers{Cluster: n}
	n.cfg.Cluster = func() Cluster { return peers }
	_, err := n.EnsureImage(t.Context(), ref, "")
	if requests := peers.requests.Load(); err != nil || requests == 0 || requests > 8 {
		t.Errorf("the pull sent %d requests to peers, want 1 to 8: %v", requests, err)
	}
}

// busyManager is a cluster whose manager lets its first requests time out. It records the nodes that were queried.
type busyManager struct {
	Cluster
	timeouts atomic.Int32
	queried  sync.Map
}

func (b *busyManager) Open(ctx context.Context, nodeID, path string, query url.Values) (io.ReadCloser, error) {
	b.queried.Store(nodeID, true)
	if nodeID == "h1" && b.timeouts.Add(-1) >= 0 {
		return nil, context.DeadlineExceeded
	}
	return b.Cluster.Open(ctx, nodeID, path, query)
}

func TestBusySourceCausesNoSearchOfAllNodes(t *testing.T) {
	nodes := newCluster(t, 40).nodes
	ref := "app@" + nodes[0].load("app", "only copy", 0)
	peers := &busyManager{Cluster: nodes[1]}
	peers.timeouts.Store(2)
	nodes[1].cfg.Cluster = func() Cluster { return peers }
	_, err := nodes[1].EnsureImage(t.Context(), ref, "")
	queried := 0
	for range peers.queried.Range {
		queried++
	}
	if err != nil || queried > 8 {
		t.Errorf("%d nodes were queried, want at most 8: %v", queried, err)
	}
}
