package images

import (
	"context"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/node/runtime"
)

const (
	// volumesPeersTimeout is short, because a client waits and the registry is queried next.
	volumesPeersTimeout = 5 * time.Second
	// declaredMax is the number of images whose volumes are cached.
	declaredMax = 1024
)

// declaredVolumes caches the volumes of images by their pinned names.
type declaredVolumes struct {
	mu     sync.Mutex
	byName map[string][]string
}

// Volumes returns the paths that an image declares as volumes, without downloading its layers. It queries other nodes
// and the registry only for a pinned reference.
func (e *Exchange) Volumes(ctx context.Context, ref, auth string) ([]string, error) {
	if !runtime.Pinned(ref) {
		image, err := e.awaitImage(ctx, ref)
		return image.Volumes, err
	}
	cache := &e.declared
	cache.mu.Lock()
	volumes, cached := cache.byName[ref]
	cache.mu.Unlock()
	if cached {
		return volumes, nil
	}
	volumes, err := e.findVolumes(ctx, ref, auth)
	if err != nil {
		return nil, err
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if cache.byName == nil || len(cache.byName) >= declaredMax {
		cache.byName = map[string][]string{}
	}
	cache.byName[ref] = volumes
	return volumes, nil
}

// findVolumes prefers the nodes, because a registry may count the query against a rate limit.
func (e *Exchange) findVolumes(ctx context.Context, ref, auth string) ([]string, error) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return nil, err
	}
	image, err := e.awaitImage(ctx, name)
	if err == nil {
		return image.Volumes, nil
	}
	if cluster := e.cfg.Cluster(); cluster != nil {
		bounded, cancel := context.WithTimeout(ctx, volumesPeersTimeout)
		defer cancel()
		near, far := inOrder(cluster.Peers())
		if offers := find(bounded, cluster, append(near, far...), name); len(offers) > 0 {
			return offers[0].Volumes, nil
		}
	}
	if api.IsProjectImage(ref) {
		return nil, err
	}
	bounded, cancel := context.WithTimeout(ctx, pinRegistryTimeout)
	defer cancel()
	return e.RegistryVolumes(bounded, ref, auth)
}
