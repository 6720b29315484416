package images

import (
	"encoding/base64"
	"errors"
	"io"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"

	"shoal/control/api"
	"shoal/node/runtime"
)

const (
	web  = "docker.io/shop/web:1"
	some = 3*pieceSize + 100 // four pieces
)

// TestImageOfAnotherNode: a node gets an image that only another one has, by name, by digest, and with docker pull.
func TestImageOfAnotherNode(t *testing.T) {
	c := newCluster(t, 3)
	digest := c.nodes[2].load("shop/web:1", "a", some)
	pinned := "docker.io/shop/web@" + digest
	for i, name := range []string{web, pinned} {
		n := c.nodes[i]
		got, err := n.EnsureImage(t.Context(), name, "")
		if err != nil || got.Digest != digest || got.Labels["text"] != "a" {
			t.Errorf("%s fetches %s: %s %v", n.id, name, got.Digest, err)
		}
		if _, err := n.runtime.Image(t.Context(), name); err != nil {
			t.Errorf("then it is there: %v", err)
		}
	}
	var progress strings.Builder
	if _, err := c.nodes[1].Pull(t.Context(), "shop/web:1", "", &progress); err != nil ||
		!strings.Contains(progress.String(), "shop/web:1 was fetched from other nodes of the cluster") {
		t.Errorf("pull: %q %v", progress.String(), err)
	}
	_, err := c.nodes[0].EnsureImage(t.Context(), "shop/none:1", "")
	if !errdefs.IsNotFound(err) || !strings.HasPrefix(err.Error(), "No such image: shop/none:1: ") ||
		!strings.HasSuffix(err.Error(), ", and no other node has it") {
		t.Errorf("an image that nobody has: %v", err)
	}
}

// TestPrivateImageNeedsATask: an image that was pulled with credentials goes only to nodes that have a task for it,
// also from nodes that got it from others.
func TestPrivateImageNeedsATask(t *testing.T) {
	c := newCluster(t, 3, "shop/web:1")
	login := base64.URLEncoding.EncodeToString([]byte(`{"username": "anna", "password": "secret"}`))
	if _, err := c.nodes[2].EnsureImage(t.Context(), web, login); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes[:2] {
		if _, err := n.EnsureImage(t.Context(), web, ""); err == nil ||
			!strings.Contains(err.Error(), "node "+n.id+" has no task that uses image "+web) {
			t.Errorf("%s without a task: %v", n.id, err)
		}
		n.use(web)
		if got, err := n.EnsureImage(t.Context(), web, ""); err != nil || !got.Private {
			t.Errorf("%s with a task: private %t, %v", n.id, got.Private, err)
		}
		c.nodes[2].down = true // the second node asks the first
	}
}

// TestRegistryComesFirstForNames: a name without a digest means what the registry says.
func TestRegistryComesFirstForNames(t *testing.T) {
	c := newCluster(t, 2, "shop/web:1")
	local := c.nodes[0].load("shop/web:1", "a", 10)
	got, err := c.nodes[1].EnsureImage(t.Context(), "shop/web:1", "")
	if err != nil || got.Digest == local {
		t.Errorf("got %s, the registry has another: %v", got.Digest, err)
	}
}

// TestSlowRegistry: a registry that is slow to answer holds up nobody whose image another node has, and gets the time
// it needs if none has it.
func TestSlowRegistry(t *testing.T) {
	c := newCluster(t, 2, "shop/web:1", "shop/web:2")
	local := c.nodes[0].load("shop/web:1", "a", 10)
	asker := c.nodes[1]
	asker.runtime.SlowDown()
	for name, near := range map[string]bool{"shop/web:1": true, "shop/web:2": false} {
		told, err := asker.Resolve(t.Context(), name, "")
		if err != nil || (told.Descriptor.Digest.String() == local) != near {
			t.Errorf("%s stands for %s, %v", name, told.Descriptor.Digest, err)
		}
		got, err := asker.EnsureImage(t.Context(), name, "")
		if err != nil || (got.Digest == local) != near {
			t.Errorf("%s is %s, %v", name, got.Digest, err)
		}
	}
}

// TestOneTransferForManyTasks: tasks that need an image at the same time wait for one transfer.
func TestOneTransferForManyTasks(t *testing.T) {
	c := newCluster(t, 2)
	pinned := "docker.io/shop/web@" + c.nodes[0].load("shop/web:1", "a", some)
	var tasks sync.WaitGroup
	for range 20 {
		tasks.Go(func() {
			if _, err := c.nodes[1].EnsureImage(t.Context(), pinned, ""); err != nil {
				t.Error(err)
			}
		})
	}
	tasks.Wait()
	if got := c.nodes[0].blobs; got != 4 {
		t.Errorf("%d pieces were asked for, the image has 4", got)
	}
}

// TestSourceDies: what a source does not send comes from the others.
func TestSourceDies(t *testing.T) {
	c := newCluster(t, 4)
	var pinned string
	for _, n := range c.nodes[:3] {
		pinned = "docker.io/shop/web@" + n.load("shop/web:1", "a", some)
	}
	c.nodes[0].spoil = func([]byte) ([]byte, error) {
		return nil, api.Errorf(api.Unavailable, "killed in the middle")
	}
	c.nodes[1].spoil = func(raw []byte) ([]byte, error) { return raw[:len(raw)/2], nil }
	if _, err := c.nodes[3].EnsureImage(t.Context(), pinned, ""); err != nil {
		t.Error(err)
	}
}

// TestWrongBytes: a node that sends wrong content is no source, and what it sends never becomes an image.
func TestWrongBytes(t *testing.T) {
	c := newCluster(t, 3)
	pinned := "docker.io/shop/web@" + c.nodes[0].load("shop/web:1", "a", some)
	c.nodes[0].spoil = func(raw []byte) ([]byte, error) { raw[len(raw)/2]++; return raw, nil }
	if _, err := c.nodes[2].EnsureImage(t.Context(), pinned, ""); err == nil {
		t.Error("the wrong content is an image")
	}
	if _, err := c.nodes[2].runtime.Image(t.Context(), pinned); !errdefs.IsNotFound(err) {
		t.Errorf("the wrong content is there: %v", err)
	}
	c.nodes[1].load("shop/web:1", "a", some)
	if _, err := c.nodes[2].EnsureImage(t.Context(), pinned, ""); err != nil {
		t.Errorf("with an honest node: %v", err)
	}
}

// TestNodesDiffer: if a name stands for different images, the error names the nodes.
func TestNodesDiffer(t *testing.T) {
	c := newCluster(t, 3)
	a, b := c.nodes[0].load("shop/web:1", "a", 1), c.nodes[1].load("shop/web:1", "b", 1)
	_, err := c.nodes[2].EnsureImage(t.Context(), web, "")
	for _, words := range []string{
		"No such image: shop/web:1", "differs between nodes", a + " on h1", b + " on h2"} {
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("error %v lacks %q", err, words)
		}
	}
}

// TestNeededImages: a manager says which images services need, and in doubt all are.
func TestNeededImages(t *testing.T) {
	c := newCluster(t, 2)
	manager, worker := c.nodes[0], c.nodes[1]
	pinned := worker.load("shop/web:1", "a", 1)
	worker.load("shop/web:2", "b", 1)
	worker.load("shop/web:3", "c", 1)
	manager.use(pinned)
	manager.use("docker.io/shop/web:2")
	all, err := worker.Images(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		needed, err := n.NeededImages(t.Context(), all)
		for _, i := range all {
			if want := i.Name != "docker.io/shop/web:3"; needed[i.ID] != want || err != nil {
				t.Errorf("%s: %s is needed: %t, %v", n.id, i.Name, needed[i.ID], err)
			}
		}
	}
	manager.down = true
	if needed, err := worker.NeededImages(t.Context(), all); api.KindOf(err) != api.Unavailable {
		t.Errorf("without a manager: %v, %v", needed, err)
	}
}

// TestByID: a service may name an image by its id. Other nodes get it, and it counts as needed.
func TestByID(t *testing.T) {
	c := newCluster(t, 4)
	manager := c.nodes[0]
	digest := manager.load("shop/web:1", "a", 1)
	image, err := manager.Image(t.Context(), digest)
	if err != nil {
		t.Fatal(err)
	}
	short := image.ID[7:19] + ":latest"
	for _, ref := range []string{image.ID, digest, short} {
		if told, err := manager.Resolve(t.Context(), ref, ""); err != nil || told.Descriptor.Digest.String() != digest {
			t.Errorf("%s stands for %v: %v", ref, told.Descriptor.Digest, err)
		}
	}
	for n, ref := range []string{image.ID + "@" + digest, short + "@" + digest, image.ID} {
		worker := c.nodes[n+1]
		got, err := worker.EnsureImage(t.Context(), ref, "")
		if err != nil || got.ID != image.ID || got.Name != "" {
			t.Errorf("%s: %+v, %v", ref, got, err)
		}
		manager.tasks = map[string]bool{Key(ref): true}
		if needed, err := worker.NeededImages(t.Context(), []runtime.Image{got}); err != nil || !needed[image.ID] {
			t.Errorf("%s is not needed: %v", ref, err)
		}
	}
}

// TestAlone: outside a cluster, the runtime alone decides.
func TestAlone(t *testing.T) {
	c := newCluster(t, 1, "shop/web:1")
	e := New(Config{Runtime: c.nodes[0].runtime, Cluster: func() Cluster { return nil }})
	if _, err := e.EnsureImage(t.Context(), "shop/web:1", ""); err != nil {
		t.Error(err)
	}
	if _, err := e.EnsureImage(t.Context(), "shop/web:2", ""); err == nil || errors.Is(err, errdefs.ErrDataLoss) {
		t.Errorf("an image that is nowhere: %v", err)
	}
}

// TestResolve: a name stands for what its registry says, else for the image of the node that is asked, else for the
// only one in the cluster. If there are several, the client's next request is refused with their nodes.
func TestResolve(t *testing.T) {
	c := newCluster(t, 3, "shop/web:1")
	digest := func(n *node, name string) (string, error) {
		t.Helper()
		found, err := n.Resolve(t.Context(), name, "")
		return found.Descriptor.Digest.String(), err
	}
	if _, err := digest(c.nodes[0], "shop/web:1"); !errdefs.IsNotFound(err) {
		t.Errorf("an image that nobody has: %v", err)
	}
	a := c.nodes[0].load("shop/web:1", "a", 1)
	for _, n := range c.nodes[:2] {
		if got, err := digest(n, "shop/web:1"); got != a || err != nil {
			t.Errorf("%s says %s %v, h1 has %s", n.id, got, err, a)
		}
	}
	if got, err := digest(c.nodes[2], "shop/web:1"); got == a || err != nil {
		t.Errorf("the registry is passed over: %s %v", got, err)
	}
	b := c.nodes[2].load("shop/web:1", "b", 1)
	if got, err := digest(c.nodes[0], "shop/web:1"); got != a || err != nil {
		t.Errorf("h1 says %s %v, and has %s", got, err, a)
	}
	_, err := digest(c.nodes[1], "shop/web:1")
	if err == nil || !strings.Contains(err.Error(), a) || !strings.Contains(err.Error(), b) {
		t.Errorf("there are two: %v", err)
	}
	if refused := c.nodes[1].ResolveError("shop/web:1"); refused == nil || refused.Error() != err.Error() {
		t.Errorf("the next request: %v", refused)
	}
	if again := c.nodes[1].ResolveError("shop/web:1"); again != nil {
		t.Errorf("the one after it: %v", again)
	}
}

// TestRefusedParts: a node sends only parts of blobs that belong to the image, and only as much as it says.
func TestRefusedParts(t *testing.T) {
	c := newCluster(t, 2)
	digest := c.nodes[0].load("shop/web:1", "a", some)
	whole := map[string]string{"image": web, "target": digest, "blob": digest, "offset": "0", "length": "10"}
	other := "sha256:" + strings.Repeat("0", 64)
	for _, tt := range []struct {
		field, value string
		want         api.ErrorKind
	}{
		{"offset", "0", ""}, {"offset", "-1", api.Invalid}, {"offset", "99999999", api.Invalid},
		{"offset", "9223372036854775807", api.Invalid}, {"length", "0", api.Invalid},
		{"length", "1048577", api.Invalid},
		{"blob", other, api.NotFound}, {"target", other, api.NotFound},
		{"image", "docker.io/shop/none:1", api.NotFound},
		{"image", "UPPER CASE", api.Invalid},
	} {
		query := url.Values{}
		for field, value := range whole {
			query.Set(field, value)
		}
		query.Set(tt.field, tt.value)
		body, err := c.nodes[1].Open(t.Context(), "h1", pathBlob, query)
		if tt.want == "" {
			if err != nil {
				t.Errorf("refused: %v", err)
			} else if raw, err := io.ReadAll(body); len(raw) != 10 || err != nil {
				t.Errorf("%d bytes, %v", len(raw), err)
			}
			continue
		}
		if err == nil || api.KindOf(err) != tt.want {
			t.Errorf("%s=%s: %v, want %s", tt.field, tt.value, err, tt.want)
		}
	}
}
