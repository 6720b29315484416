package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/swarm"
	dockerclient "github.com/moby/moby/client"

	"shoal/cmd/netctl/apispec"
	"shoal/cmd/netctl/client"
)

// This file decides whether a service with a build section uses an existing image instead.

// lookUp is the result of a search for a build's alias. err is nil if a registry or a node has the image.
type lookUp struct {
	err error
	// missing is set if err proves that the image does not exist. Only then may a build replace the image.
	missing bool
}

// lookUp searches the registry and the nodes for the image that the service uses without a build.
func (b *build) lookUp(ctx context.Context, c dockerclient.APIClient, o BuildOptions, have swarm.Service) lookUp {
	if have.Spec.Labels[convert.LabelImage] == b.alias {
		return lookUp{}
	}
	var options dockerclient.DistributionInspectOptions
	var err error
	if o.RegistryAuth != nil {
		if options.EncodedRegistryAuth, err = o.RegistryAuth(b.alias); err != nil {
			return lookUp{err, b.named == ""}
		}
	}
	_, err = c.DistributionInspect(ctx, apispec.Tagged(b.alias), options)
	switch {
	case b.named == "": // docker compose build stores this image only on nodes
		return lookUp{err, err != nil && !errdefs.IsConflict(err)}
	case client.IsPullDenied(err):
		// A service that runs an image from a registry may have stored credentials.
		mayPull := hasCredentials(options.EncodedRegistryAuth) ||
			have.ID != "" && builtVersionOf(&have.Spec).image == ""
		return lookUp{err, deniedMeansMissing(b.named, mayPull)}
	}
	return lookUp{err, errdefs.IsNotFound(err)}
}

func hasCredentials(header string) bool {
	auth, err := authconfig.Decode(header)
	return err != nil || cmp.Or(auth.Username, auth.Auth, auth.IdentityToken, auth.RegistryToken) != ""
}

// deniedMeansMissing interprets a denial. Docker Hub also denies access to each repository that does not exist, and has
// no private repositories without a namespace.
func deniedMeansMissing(image string, mayPull bool) bool {
	name, err := reference.ParseNormalizedNamed(image)
	return err == nil && reference.Domain(name) == "docker.io" &&
		(!mayPull || strings.HasPrefix(reference.Path(name), "library/"))
}

// skipBuild cancels an optional build that cannot run, and adds a note. It reports whether the deployment can continue.
func (s *Stack) skipBuild(b *build, cause error) bool {
	if b.optional {
		b.image = ""
		s.Notes = append(s.Notes, fmt.Sprintf("warning: service %s: the image %s is used, because the build is not "+
			"possible: %v", b.service, b.alias, cause))
	}
	return b.optional
}
