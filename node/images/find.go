package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
	"shoal/internal/fanout"
	"shoal/internal/wait"
	"shoal/node/runtime"
)

const (
	// nearMax is how many nodes are asked for a pinned image before its registry is. awaitedMax is how many nodes
	// awaitHolder asks.
	nearMax, awaitedMax = 8, 32
	// searchedAtOnce bounds the concurrent requests of a search that ends with the first source. Each request may need
	// a TLS handshake, and all nodes search at the same time. askedAtOnce applies if every response is needed.
	searchedAtOnce, askedAtOnce = sourcesMax, 16
	// askTimeout bounds the wait for one node. It is long, because giving up on a busy source causes more requests.
	askTimeout = 10 * time.Second
	// sourcesMax is from how many nodes an image is read at once. Once one node has answered that it has the image,
	// the others have sourcesWait to say so too.
	sourcesMax  = 4
	sourcesWait = 100 * time.Millisecond
	// manifestMax bounds the size of an index or manifest, as registries do, and answerMax that of an answer; in bytes.
	manifestMax = 4 << 20
	answerMax   = 64 << 10
)

// inOrder returns the peers in the order in which they are asked for images: managers first, since an image is mostly
// loaded where the cluster is managed, and the others in random order. near are the first nearMax.
func inOrder(peers []Peer) (near, far []Peer) {
	peers = slices.Clone(peers)
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	slices.SortStableFunc(peers, func(a, b Peer) int { return trueFirst(a.Manager, b.Manager) })
	first := min(len(peers), nearMax)
	return peers[:first:first], peers[first:]
}

// offer is a node's answer that it has an image.
type offer struct {
	peer Peer
	// ID is the digest of the image's configuration. Images with the same ID run the same way.
	ID string
	// Target describes the image's index or manifest.
	Target   ocispec.Descriptor
	Platform ocispec.Platform
	// Private images are only for nodes that have a task for them.
	Private bool
	// Pulled and Created are as in runtime.Image. Nodes older than api.ImageDigestVersion send neither.
	Pulled  bool      `json:",omitempty"`
	Created time.Time `json:",omitzero"`
	// Volumes is as in runtime.Image. Nodes older than labels.LossVersion do not send it.
	Volumes []string `json:",omitempty"`
}

func offerOf(i runtime.Image) offer {
	return offer{
		ID: i.ID, Target: i.Target, Platform: i.Platform, Private: i.Private, Pulled: i.Pulled, Created: i.Created,
		Volumes: i.Volumes,
	}
}

// find asks the peers for an image, by its normalized name, and returns their answers. Once one has it, the others have
// sourcesWait to answer, and sourcesMax answers are enough.
func find(ctx context.Context, cluster Cluster, peers []Peer, name string) []offer {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	return askAll(ctx, cluster, peers, name, searchedAtOnce, func(found int) {
		if found == 1 {
			time.AfterFunc(sourcesWait, stop)
		}
		if found == sourcesMax {
			stop()
		}
	})
}

// askAll asks every peer for an image until ctx ends. It calls found, if that is not nil, with the number of answers
// after each node that has the image.
func askAll(ctx context.Context, cluster Cluster, peers []Peer, name string, atOnce int, found func(int)) []offer {
	var mu sync.Mutex
	var offers []offer
	// A node that fails is not a source. The offers are in the order of their arrival, so the fastest node is first.
	fanout.Query(ctx, peers, fanout.Limits{Concurrent: atOnce}, func(ctx context.Context, p Peer) (offer, error) {
		if err := ctx.Err(); err != nil {
			return offer{}, err
		}
		o, err := ask(ctx, cluster, p, name)
		if err != nil {
			return o, err
		}
		mu.Lock()
		defer mu.Unlock()
		offers = append(offers, o)
		if found != nil {
			found(len(offers))
		}
		return o, nil
	})
	return offers
}

// restartTimeout bounds the wait for a node whose shoald or containerd restarts. busyTimeout applies instead while
// requests to a node time out.
const restartTimeout, busyTimeout = 15 * time.Second, 2 * time.Minute

// retryBackoff spaces the requests to a node that fails or is busy, because each request can cost it a TLS handshake.
var retryBackoff = wait.Backoff{Min: 250 * time.Millisecond, Max: 4 * time.Second}

// awaitHolder waits for a peer that has a pinned image, as long as some peers cannot say whether they have it. The only
// node with the image may be restarting, and that must not fail the task.
func awaitHolder(ctx context.Context, cluster Cluster, peers []Peer, ref string) (holder Peer, found bool) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil || pinnedDigest(name) == "" {
		return Peer{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, busyTimeout)
	defer cancel()
	began := time.Now()
	for pause := retryBackoff.Min; ; pause = retryBackoff.Next(pause) {
		var silent []Peer
		for _, p := range peers {
			switch _, err := ask(ctx, cluster, p, name); {
			case err == nil:
				return p, true
			case errors.Is(err, context.DeadlineExceeded),
				api.KindOf(err) != api.NotFound && time.Since(began) < restartTimeout:
				silent = append(silent, p)
			}
		}
		if len(silent) == 0 || wait.Sleep(ctx, pause) != nil {
			return Peer{}, false
		}
		peers = silent
	}
}

// ask asks one node for an image.
func ask(ctx context.Context, cluster Cluster, p Peer, name string) (offer, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	o := offer{peer: p}
	if err := get(ctx, cluster, p, pathFind, url.Values{"image": {name}}, &o); err != nil {
		return o, err
	}
	if err := o.Target.Digest.Validate(); err != nil {
		return o, fmt.Errorf("node %s returned the invalid digest %q: %w", p.Hostname, o.Target.Digest, err)
	}
	if o.Target.Size <= 0 || o.Target.Size > manifestMax {
		return o, fmt.Errorf("node %s returned an invalid manifest size of %d bytes", p.Hostname, o.Target.Size)
	}
	if pinned := pinnedDigest(name); pinned != "" && pinned != o.Target.Digest {
		return o, fmt.Errorf("node %s returned the digest %s instead of %s", p.Hostname, o.Target.Digest, pinned)
	}
	return o, nil
}

// get decodes a node's answer into out.
func get(ctx context.Context, cluster Cluster, p Peer, path string, query url.Values, out any) error {
	body, err := cluster.Open(ctx, p.ID, path, query)
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, answerMax)).Decode(out); err != nil {
		return fmt.Errorf("invalid response from node %s: %w", p.Hostname, err)
	}
	return nil
}

// pinnedDigest returns the digest in a normalized name, "" if it has none.
func pinnedDigest(name string) digest.Digest {
	_, pinned, _ := strings.Cut(name, "@")
	return digest.Digest(pinned)
}

// choose returns the offers of the image that a name stands for in the cluster. If it stands for different images, the
// error names the nodes and what they have. If nobody has one, the error is ErrNotFound.
func choose(name string, offers []offer) ([]offer, error) {
	if len(offers) == 0 {
		return nil, runtime.NoSuchImage(runtime.FamiliarRef(name))
	}
	if pinnedDigest(name) != "" {
		return offers, nil
	}
	slices.SortFunc(offers, func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.Target.Digest, b.Target.Digest), cmp.Compare(a.peer.Hostname, b.peer.Hostname))
	})
	first := offers[0]
	if slices.ContainsFunc(offers, func(o offer) bool { return o.ID != first.ID }) {
		return nil, differ(name, offers)
	}
	return slices.DeleteFunc(offers, func(o offer) bool { return o.Target.Digest != first.Target.Digest }), nil
}

// namedMax is how many nodes an error names for each image.
const namedMax = 3

// differ returns the error for a name that stands for different images. offers are sorted by digest.
func differ(name string, offers []offer) error {
	var parts []string
	for len(offers) > 0 {
		d := offers[0].Target.Digest
		var hosts []string
		for len(offers) > 0 && offers[0].Target.Digest == d {
			hosts = append(hosts, offers[0].peer.Hostname)
			offers = offers[1:]
		}
		if more := len(hosts) - namedMax; more > 0 {
			hosts = append(hosts[:namedMax], fmt.Sprintf("%d more", more))
		}
		parts = append(parts, fmt.Sprintf("%s on %s", d, strings.Join(hosts, ", ")))
	}
	return api.Errorf(api.Conflict, "image %s differs between nodes: %s. Specify a digest, as in NAME@sha256:…, or "+
		"load the image on this node", runtime.FamiliarRef(name), strings.Join(parts, "; "))
}
