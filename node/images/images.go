// Package images transfers container images between the nodes of a cluster, so that a cluster does not require a
// registry. A node queries its peers only when it needs an image. It downloads from several nodes concurrently, and the
// runtime verifies each blob by its digest. An image that was pulled with registry credentials is sent only to a node
// for which a manager confirms a task that uses the image. A Collector removes unused images.
//
// For a digest or a pinned tag, a node uses its own copy, then up to eight other nodes, then the registry, and then the
// remaining nodes. For a tag that is not pinned, it tries the registry first. If one source fails, the remaining
// sources send the missing parts. If no node offers a digest and a node does not respond, the search waits up to 15
// seconds for that node, which may be restarting, or two minutes if the node is only too busy to respond.
//
// If any node has the image, a pull gives up on the registry after 3 seconds without a connection, or 15 seconds
// without a response. Otherwise it waits 30 seconds for the connection and indefinitely for responses, as Docker does.
//
// The Collector checks the free space every minute. It removes images every hour, or every five minutes while space is
// low, and logs a warning if space stays low. It keeps all copies of the current and previous images that a deployment
// has built, and treats older builds like pulled images. Every ten minutes, it replaces a lost second copy of a build.
//
// Large project files are stored as images too, and are treated like builds.
//
// The package never opens a socket. The caller transports the requests and authenticates both sides.
package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"golang.org/x/sync/singleflight"

	"shoal/node/runtime"
)

// Peer is another node.
type Peer struct {
	ID, Hostname string
	Manager      bool
}

// Cluster is what an Exchange needs of the node's cluster.
type Cluster interface {
	// Peers returns the other nodes that are alive.
	Peers() []Peer
	// Open asks a node with GET and returns the body of its answer.
	Open(ctx context.Context, nodeID, path string, query url.Values) (io.ReadCloser, error)
	// Uses reports, on a manager, whether a task of the node uses the image with this normalized name. known is false
	// on a worker.
	Uses(nodeID, image string) (uses, known bool)
	// Needs returns, on a manager, which of the images a task, a service or its previous specification names. Each is
	// as Key returns it. known is false on a worker, and on a manager whose state may be outdated.
	Needs(images []string) (needed []string, known bool)
}

// Config of an Exchange.
type Config struct {
	Runtime runtime.Runtime
	// Cluster returns nil while the node is in no cluster.
	Cluster func() Cluster
	// Member reports whether the node belongs to a cluster, also while it cannot speak to it.
	Member func() bool
	// Changed is called when the result of Conditions may have changed. It may be nil.
	Changed func()
	Logger  *slog.Logger
}

// Exchange is the node's runtime, which also gets images from other nodes, and gives them images.
type Exchange struct {
	runtime.Runtime
	cfg      Config
	fetches  singleflight.Group
	granted  grants
	used     uses
	declared declaredVolumes
	// resolveErrors holds what ResolveError returns.
	resolveErrors resolveErrors
	// transfers has a slot for every part of an image that is being sent.
	transfers chan struct{}
	// singleCopy is the name of a built image that no other node has accepted, or nil.
	singleCopy atomic.Pointer[string]
	// replicaFailed is set when the copy of a new build has failed.
	replicaFailed atomic.Bool
}

// New returns an Exchange.
func New(cfg Config) *Exchange {
	return &Exchange{Runtime: cfg.Runtime, cfg: cfg, transfers: make(chan struct{}, transfersMax)}
}

// EnsureImage returns an image, and gets it first if it is not present. If the reference is a digest or id, the
// other nodes are asked before the registry: whoever has the image has the right one. Otherwise they are asked only if
// the registry does not give it. A registry that is slow to answer gets more time once nobody else has the image.
func (e *Exchange) EnsureImage(ctx context.Context, ref, auth string) (runtime.Image, error) {
	image, err := e.ensureImage(ctx, ref, auth)
	if err == nil {
		e.used.add(image.ID)
	}
	return image, err
}

func (e *Exchange) ensureImage(ctx context.Context, ref, auth string) (runtime.Image, error) {
	cluster := e.cfg.Cluster()
	if cluster == nil {
		return e.Runtime.EnsureImage(ctx, ref, auth)
	}
	near, far := inOrder(cluster.Peers())
	all := append(near, far...)
	var peerErr error // why nodes that have the image did not send it
	if _, isID := runtime.ImageID(ref); isID || runtime.Pinned(ref) {
		if have, err := e.Runtime.Image(ctx, ref); err == nil {
			return have, nil
		}
		got, err := e.fetchOnce(ctx, cluster, near, ref)
		if err == nil || ctx.Err() != nil {
			return got, err
		}
		peerErr = err
	} else {
		far = all
	}
	image, err := e.Runtime.EnsureImage(runtime.InHurry(ctx), ref, auth)
	if err == nil || !errdefs.IsNotFound(err) || ctx.Err() != nil {
		return image, err
	}
	// If the source was only too busy to respond, a search of all nodes by all nodes would keep it busy.
	if len(far) > nearMax {
		if _, found := awaitHolder(ctx, cluster, near, ref); found {
			if image, peerErr = e.fetchOnce(ctx, cluster, near, ref); peerErr == nil {
				return image, nil
			}
		}
	}
	image, also := e.fetchOnce(ctx, cluster, far, ref)
	switch {
	case also == nil:
		return image, nil
	case !errdefs.IsNotFound(also):
		peerErr = also
	}
	if runtime.TimedOut(err) {
		if image, err = e.Runtime.EnsureImage(ctx, ref, auth); err == nil || ctx.Err() != nil {
			return image, err
		}
	}
	if peerErr == nil || errdefs.IsNotFound(peerErr) {
		if holder, found := awaitHolder(ctx, cluster, all[:min(len(all), awaitedMax)], ref); found {
			return e.fetchOnce(ctx, cluster, []Peer{holder}, ref)
		}
		return runtime.Image{}, fmt.Errorf("%w, and no other node has it", err)
	}
	return runtime.Image{}, fmt.Errorf("%w; %w", err, peerErr)
}

// Pull pulls an image from its registry. If the registry does not give it soon, and the node had none of that name
// when the pull started, Pull gets it from the other nodes.
func (e *Exchange) Pull(ctx context.Context, ref, auth string, progress io.Writer) (runtime.Image, error) {
	_, missing := e.Runtime.Image(ctx, ref)
	image, err := e.Runtime.Pull(runtime.InHurry(ctx), ref, auth, progress)
	if err == nil || ctx.Err() != nil || errdefs.IsInvalidArgument(err) {
		return image, err
	}
	peerErr := runtime.NoSuchImage(ref)
	// Other nodes serve the platform that they use, so a request for another platform needs the registry.
	p, requested := runtime.RequestedPlatform(ctx)
	native := !requested || runtime.Satisfies(p, platforms.DefaultSpec())
	if cluster := e.cfg.Cluster(); cluster != nil && errdefs.IsNotFound(missing) && native {
		report := func(result string) error {
			status := "Status: " + runtime.FamiliarRef(ref) + " " + result
			return json.NewEncoder(progress).Encode(map[string]string{"status": status})
		}
		got, stillMissing := e.Runtime.Image(ctx, ref)
		if stillMissing == nil {
			return got, report("was added to this node by a concurrent request")
		}
		near, far := inOrder(cluster.Peers())
		if got, peerErr = e.fetchOnce(ctx, cluster, append(near, far...), ref); peerErr == nil {
			return got, report("was fetched from other nodes of the cluster")
		}
	}
	switch {
	case !errdefs.IsNotFound(peerErr):
		return image, fmt.Errorf("%w; %w", err, peerErr)
	case runtime.TimedOut(err):
		return e.Runtime.Pull(ctx, ref, auth, progress)
	}
	return image, err
}

// fetchOnce gets an image from the peers. Tasks that need the same image at the same time wait for one transfer.
func (e *Exchange) fetchOnce(ctx context.Context, cluster Cluster, peers []Peer, ref string) (runtime.Image, error) {
	for {
		fetched := e.fetches.DoChan(ref, func() (any, error) { return e.fetch(ctx, cluster, peers, ref) })
		select {
		case result := <-fetched:
			if errors.Is(result.Err, context.Canceled) && ctx.Err() == nil {
				continue // the caller that began the transfer has given up
			}
			image, _ := result.Val.(runtime.Image)
			return image, result.Err
		case <-ctx.Done():
			return runtime.Image{}, fmt.Errorf("fetch image %s: %w", runtime.FamiliarRef(ref), ctx.Err())
		}
	}
}

const (
	// fetchTries bounds how often a fetch begins anew, and fetchTimeout how long it may take in all.
	fetchTries   = 5
	fetchTimeout = 30 * time.Minute
)

// fetch gets an image from those of the peers that have it: first from several together, and if that fails from one
// alone, then from another. So a node that sends wrong content holds up nobody for long.
func (e *Exchange) fetch(
	ctx context.Context, cluster Cluster, peers []Peer, ref string,
) (image runtime.Image, err error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return image, err
	}
	for try := range fetchTries {
		sources, missing := choose(name, find(ctx, cluster, peers, name))
		if missing != nil {
			return image, cmp.Or(err, missing)
		}
		if try > 0 {
			sources = sources[:1]
		}
		image, err = e.fetchFrom(ctx, cluster, name, sources)
		if err == nil {
			return image, nil
		}
		if ctx.Err() != nil {
			return image, fmt.Errorf("fetch image %s: %w", runtime.FamiliarRef(ref), ctx.Err())
		}
		if len(sources) == 1 {
			peers = slices.DeleteFunc(slices.Clone(peers), func(p Peer) bool { return p.ID == sources[0].peer.ID })
		}
	}
	return image, err
}

func (e *Exchange) fetchFrom(
	ctx context.Context, cluster Cluster, name string, sources []offer,
) (runtime.Image, error) {
	t := newTransfer(cluster, name, sources)
	private := slices.ContainsFunc(sources, func(o offer) bool { return o.Private })
	image, err := e.Runtime.Fetch(ctx, name, runtime.Source{Target: sources[0].Target, Private: private, Open: t.open})
	switch {
	case err == nil:
		e.cfg.Logger.Info("image fetched from other nodes", "image", name, "nodes", t.nodes())
	case ctx.Err() == nil:
		e.cfg.Logger.Warn("failed to fetch an image from other nodes", "image", name, "nodes", t.nodes(),
			"error", err)
	}
	return image, err
}
