package images

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
)

// A client waits for Pin, so these timeouts bound its query of the registry and each query of the other nodes.
const (
	pinRegistryTimeout = 10 * time.Second
	pinPeersTimeout    = 2 * askTimeout
)

// Pin resolves the tag in a new version of a service, and returns the digests that all its tasks must run, with
// warnings for the user. It prefers the registry, then this node, then the other nodes. current has the digests of the
// version before, if that has the same tag. The result is empty if the reference is not a tag or cannot be resolved.
// Pin fails if this node lacks the tag and the other nodes have different images under it.
func (e *Exchange) Pin(ctx context.Context, ref, auth string, current api.ImageDigests,
) (api.ImageDigests, []string, error) {
	if _, isID := runtime.ImageID(ref); isID || runtime.Pinned(ref) {
		return nil, nil, nil
	}
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return nil, nil, err
	}
	bounded, cancel := context.WithTimeout(ctx, pinRegistryTimeout)
	defer cancel()
	found, err := e.Runtime.Resolve(runtime.InHurry(bounded), ref, auth)
	if err == nil {
		return api.ImageDigests{api.AnyArchitecture: found.Descriptor.Digest.String()}, nil, nil
	}
	copies, copiesErr := e.copies(ctx, name)
	if copiesErr != nil {
		return nil, nil, copiesErr
	}
	var running []offer
	if len(current) > 0 && !slices.ContainsFunc(copies, func(o offer) bool { return !o.Pulled }) {
		if running, copiesErr = e.copies(ctx, current.Ref(name, api.AnyArchitecture)); copiesErr != nil {
			return nil, nil, copiesErr
		}
	}
	return pinWithoutRegistry(name, err, copies, current, running)
}

// copies returns the images that the nodes have under a normalized name. This node's image is first, and has no peer.
func (e *Exchange) copies(ctx context.Context, ref string) ([]offer, error) {
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return nil, err
	}
	var copies []offer
	switch own, err := e.awaitImage(ctx, name); {
	case err == nil:
		copies = append(copies, offerOf(own))
	case !errdefs.IsNotFound(err):
		return nil, api.Errorf(api.Unavailable, "look up image %s on this node: %w", runtime.FamiliarRef(ref), err)
	}
	if cluster := e.cfg.Cluster(); cluster != nil {
		bounded, cancel := context.WithTimeout(ctx, pinPeersTimeout)
		defer cancel()
		near, far := inOrder(cluster.Peers())
		copies = append(copies, askAll(bounded, cluster, append(near, far...), name, askedAtOnce, nil)...)
	}
	return copies, ctx.Err()
}

// awaitImage returns an image of this node. It waits if containerd is restarting.
func (e *Exchange) awaitImage(ctx context.Context, name string) (runtime.Image, error) {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	for {
		image, err := e.Runtime.Image(ctx, name)
		if !errdefs.IsUnavailable(err) || wait.Sleep(ctx, retryBackoff.Min) != nil {
			return image, err
		}
	}
}

func (o offer) isLocal() bool { return o.peer.ID == "" }

// pinWithoutRegistry chooses among the nodes' copies of a tag that the registry did not resolve. running has the copies
// of the current digest, unless a node has built or loaded the tag.
func pinWithoutRegistry(name string, registryErr error, copies []offer, current api.ImageDigests, running []offer,
) (api.ImageDigests, []string, error) {
	image, unreachable := runtime.FamiliarRef(name), !errdefs.IsNotFound(registryErr)
	if len(running) > 0 {
		if slices.ContainsFunc(copies, func(o offer) bool { return o.isLocal() && o.ID == running[0].ID }) &&
			!unreachable {
			return current, nil, nil
		}
		// Tasks pull by digest, so a tag that a node pulled earlier may be older than the image that the service runs.
		copies = slices.DeleteFunc(copies, func(o offer) bool { return !o.Created.After(running[0].Created) })
		if len(copies) == 0 {
			return current, []string{fmt.Sprintf("the service keeps its current image, because the tag %s could not "+
				"be resolved: %v", image, registryErr)}, nil
		}
	}
	// Nodes that pulled the tag may reach a registry that this node cannot reach.
	onlyPulledByOthers := !slices.ContainsFunc(copies, func(o offer) bool { return o.isLocal() || !o.Pulled })
	if len(copies) == 0 || unreachable && onlyPulledByOthers {
		return nil, []string{fmt.Sprintf("image %s could not be pinned to a digest, so nodes may run different "+
			"images: when the image is available, run docker service update --force", image)}, nil
	}
	digests, warnings, err := pinCopies(name, copies)
	if err == nil && unreachable && copies[0].Pulled {
		warnings = append(warnings, fmt.Sprintf("the service uses a copy of %s that was pulled earlier and may be "+
			"outdated: %v", image, registryErr))
	}
	return digests, warnings, err
}

// pinCopies chooses one of the copies for each CPU architecture. This node's copy is the default.
func pinCopies(name string, copies []offer) (digests api.ImageDigests, warnings []string, err error) {
	byArchitecture := map[string][]offer{}
	for _, o := range copies {
		byArchitecture[o.Platform.Architecture] = append(byArchitecture[o.Platform.Architecture], o)
	}
	digests = api.ImageDigests{}
	if own := copies[0]; own.isLocal() {
		digests[api.AnyArchitecture] = own.Target.Digest.String()
		warnings = warnAboutNewer(name, own, byArchitecture[own.Platform.Architecture])
		delete(byArchitecture, own.Platform.Architecture)
	}
	for _, architecture := range slices.Sorted(maps.Keys(byArchitecture)) {
		chosen, err := choose(name, byArchitecture[architecture])
		if err != nil {
			return nil, nil, err
		}
		switch digest := chosen[0].Target.Digest.String(); {
		case len(digests) == 0:
			digests[api.AnyArchitecture] = digest
		case digest != digests[api.AnyArchitecture] && isArchitecture(architecture):
			digests[architecture] = digest
		}
	}
	return digests, warnings, nil
}

// isArchitecture reports whether Shoal runs on the CPU architecture. It bounds what other nodes can add to a service.
func isArchitecture(name string) bool {
	return slices.Contains([]string{"amd64", "arm64", "arm", "386", "ppc64le", "riscv64", "s390x"}, name)
}

// warnAboutNewer returns a warning if other nodes have a newer image under the tag than this node has.
func warnAboutNewer(name string, own offer, copies []offer) []string {
	var hosts []string
	for _, o := range copies {
		if o.ID != own.ID && o.Created.After(own.Created) {
			hosts = append(hosts, o.peer.Hostname)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	slices.Sort(hosts)
	return []string{fmt.Sprintf("the service uses this node's image %s, although a newer image has that tag on %s: to "+
		"use the newer image, specify its digest or remove the tag from this node",
		runtime.FamiliarRef(name), strings.Join(hosts[:min(len(hosts), namedMax)], ", "))}
}
