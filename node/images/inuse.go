package images

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

// neededAtOnce is about how many images one request asks a manager.
const neededAtOnce = 20

// Key returns what Cluster.Needs calls the image that a reference stands for: its digest, else its short id or its
// whole name. It returns "" for what is no reference.
func Key(ref string) string {
	if hex, ok := runtime.ImageID(ref); ok {
		return hex[:min(len(hex), 12)]
	}
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return ""
	}
	if pinned := pinnedDigest(name); pinned != "" {
		return pinned.String()
	}
	return name
}

// NeededImages returns the ids of those images that containers of this node were made from, or that a service of the
// cluster needs: for its tasks, or to go back to its previous specification. It returns an error while no manager can
// say that.
func (e *Exchange) NeededImages(ctx context.Context, all []runtime.Image) (map[string]bool, error) {
	needed, err := e.Runtime.NeededImages(ctx, all)
	if err != nil || !e.cfg.Member() {
		return needed, err
	}
	for some := range slices.Chunk(all, neededAtOnce) {
		var keys []string
		for _, i := range some {
			keys = append(keys, keysOf(i)...)
		}
		used, err := e.usedInCluster(ctx, keys)
		if err != nil {
			return nil, err
		}
		for _, i := range some {
			if slices.ContainsFunc(keysOf(i), func(key string) bool { return slices.Contains(used, key) }) {
				needed[i.ID] = true
			}
		}
	}
	return needed, nil
}

// keysOf returns what services may call an image with one of its names.
func keysOf(i runtime.Image) []string {
	keys := []string{i.Digest, Key(i.ID), Key(i.Digest)}
	if i.HasTag() {
		keys = append(keys, i.Name)
	}
	return keys
}

// usedInCluster asks the managers, this node first, which of the images services need.
func (e *Exchange) usedInCluster(ctx context.Context, keys []string) (used []string, err error) {
	if cluster := e.cfg.Cluster(); cluster != nil {
		if used, known := cluster.Needs(keys); known {
			return used, nil
		}
		for _, p := range cluster.Peers() {
			if p.Manager && askNeeds(ctx, cluster, p, keys, &used) == nil {
				return used, nil
			}
		}
	}
	return nil, api.Errorf(api.Unavailable, "no images were removed, because no manager reported which images the "+
		"services need: try again when docker info shows this node as active, the swarm has a leader, and all "+
		"managers run this version")
}

func askNeeds(ctx context.Context, cluster Cluster, manager Peer, keys []string, used *[]string) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return get(ctx, cluster, manager, pathNeeds, url.Values{"image": keys}, used)
}

func (e *Exchange) serveNeeds(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	cluster := e.cfg.Cluster()
	if cluster == nil {
		return api.Errorf(api.Unavailable, "this node is not part of a swarm")
	}
	used, known := cluster.Needs(r.URL.Query()["image"])
	if !known {
		return api.Errorf(api.Unavailable, "this node is not a manager, or its cluster state is out of date")
	}
	return wire.WriteJSON(w, http.StatusOK, used)
}
