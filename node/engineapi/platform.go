package engineapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/control/api"
	"shoal/node/runtime"
)

// requestedPlatforms parses the platforms in a request's query. Clients send them as text or as JSON.
func requestedPlatforms(r *http.Request) (all []ocispec.Platform, err error) {
	for _, text := range append(r.URL.Query()["platform"], r.URL.Query()["platforms"]...) {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		var p ocispec.Platform
		if json.Unmarshal([]byte(text), &p) != nil {
			if p, err = platforms.Parse(text); err != nil {
				return nil, api.Errorf(api.Invalid, "invalid platform %q: use a value such as %s/%s: %w",
					text, goOS, goArch, err)
			}
		}
		if p = platforms.Normalize(withDefaults(p)); p.OS != goOS {
			return nil, api.Errorf(api.Invalid, "platform %s is not supported: use a Linux platform",
				platforms.Format(p))
		}
		all = append(all, p)
	}
	return all, nil
}

// platformContext returns the request's context, with the platform if the request selects one. imageFor has already
// rejected an invalid platform.
func platformContext(r *http.Request) context.Context {
	if wanted, err := requestedPlatforms(r); err == nil && len(wanted) > 0 {
		return runtime.WithPlatform(r.Context(), wanted[0])
	}
	return r.Context()
}

// withDefaults fills in the node's operating system and architecture.
func withDefaults(p ocispec.Platform) ocispec.Platform {
	p.OS, p.Architecture = cmp.Or(p.OS, goOS), cmp.Or(p.Architecture, goArch)
	return p
}

// checkPlatform rejects a request that selects another architecture than the node's.
func checkPlatform(r *http.Request) error {
	wanted, err := requestedPlatforms(r)
	for _, p := range wanted {
		if p.Architecture != goArch {
			return api.Errorf(api.Invalid, "platform %s is not supported, because load and import can select only "+
				"%s/%s: remove --platform", platforms.Format(p), goOS, goArch)
		}
	}
	return err
}

// imageFor returns an image if it satisfies every platform in the request. Otherwise the error is NotFound, on which
// docker run pulls the image for the platform.
func (a *API) imageFor(r *http.Request, ref string) (runtime.Image, error) {
	wanted, err := requestedPlatforms(r)
	if err != nil {
		return runtime.Image{}, err
	}
	image, err := a.cfg.Runtime.Image(r.Context(), ref)
	if err != nil {
		return image, err
	}
	have := withDefaults(image.Platform)
	if at := slices.IndexFunc(wanted, func(p ocispec.Platform) bool { return !runtime.Satisfies(have, p) }); at >= 0 {
		return image, api.Errorf(api.NotFound, "image with reference %s was found but its platform (%s) does not "+
			"match the specified platform (%s)", ref, platforms.Format(have), platforms.Format(wanted[at]))
	}
	return image, nil
}

// platformWarnings warns if a container uses an image that needs emulation, and the client did not request that.
func platformWarnings(r *http.Request, image runtime.Image) []string {
	have := withDefaults(image.Platform)
	if r.URL.Query().Get("platform") != "" || have.Architecture == goArch || platforms.Default().Match(have) {
		return nil
	}
	return []string{fmt.Sprintf("The image is for %s and this node is %s/%s. The container needs an emulator that is "+
		"registered with binfmt_misc.", platforms.Format(have), goOS, goArch)}
}
