package dockerapi

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

// imagePin resolves the image tag of one request to create or update a service.
type imagePin struct {
	resolved bool
	digests  api.ImageDigests
	warnings []string
}

// pinImage sets the digests that the tasks of s run. old is the stored service, nil for a new service, and sent has the
// request's credentials. A change that replaces no task, such as scaling, keeps the digests.
//
// Resolving a tag can take seconds. pinImage therefore returns OutOfSequence afterwards, so that change validates the
// request again on a fresh view. The next call reuses the result.
func (a *API) pinImage(
	ctx context.Context, v *store.View, pin *imagePin, s, old *api.Service, sent registryAuth,
) error {
	if a.cfg.PinImage == nil || v.Cluster().AgreedVersion().Managers < api.ImageDigestVersion ||
		old != nil && !s.IsJob() && !orchestrate.ReplacesTasks(old.Spec.TaskTemplate, copySpec(s.Spec).TaskTemplate) {
		return nil
	}
	if pin.resolved {
		s.ImageDigests = pin.digests
		return nil
	}
	image, op := s.Spec.TaskTemplate.ContainerSpec.Image, api.Create(s)
	var current api.ImageDigests
	if old != nil {
		op = api.Update(s)
		if old.Spec.TaskTemplate.ContainerSpec.Image == image {
			current = old.ImageDigests
		}
	}
	if access.CallerOf(ctx).CheckOps(v, []api.Op{op}) != nil {
		return nil //nolint:nilerr // The proposer rejects and records the request. No registry is queried for it.
	}
	var err error
	if pin.digests, pin.warnings, err = a.cfg.PinImage(ctx, image, sent.header(v, s), current); err != nil {
		return err
	}
	if older := api.OlderNodes(v.Nodes(), api.ImageDigestVersion, false); older != "" && len(pin.digests) > 0 {
		pin.warnings = append(pin.warnings, fmt.Sprintf("nodes with an older Shoal protocol resolve the tag %s "+
			"themselves and may run a different image (%s): upgrade them, or specify a digest", image, older))
	}
	pin.resolved = true
	return errOutOfSequence()
}

// rolledBackImageWarnings warns if a user's update deploys an image that automatic updates skip. The update is not
// rejected, because it may fix the cause of the failure.
func rolledBackImageWarnings(s, old *api.Service) []string {
	_, digest := s.TagAndDigest()
	if s.PinnedImage() == old.PinnedImage() || !slices.Contains(s.RolledBackDigests, digest) {
		return nil
	}
	return []string{fmt.Sprintf("the update deploys the image %s, which was rolled back earlier: to undo the update, "+
		"run docker service rollback %s", s.PinnedImage(), s.Spec.Name)}
}

// skipReplacedImage keeps automatic updates from undoing a user's update to another digest.
func skipReplacedImage(v *store.View, s *api.Service) {
	if strings.Contains(s.Spec.TaskTemplate.ContainerSpec.Image, "@") {
		s.SkipImageOf(v.Service(s.ID))
	}
}

// header returns the credentials that assign has given to the service, "" if it has none.
func (a registryAuth) header(v *store.View, s *api.Service) string {
	if a.object != nil {
		return a.object.Auth
	}
	if stored := store.Get[*api.RegistryAuth](v, s.RegistryAuth); stored != nil {
		return stored.Auth
	}
	return ""
}
