package standby

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// imageFetch is the state of a copy's images. They are fetched beside the rounds, because the data is useful without
// them.
type imageFetch struct {
	// images and requested are the VolumeStandby's values at the start of the last fetch.
	images    []api.MoveImage
	requested uint64
	running   bool
	ended     time.Time
	failure   string
}

// isDue reports whether to fetch the images. A fetch is repeated, because the node may have deleted an unused image.
func (f *imageFetch) isDue(s *api.VolumeStandby) bool {
	return !f.running && len(s.Images) > 0 &&
		(!slices.Equal(f.images, s.Images) || f.requested != s.Requested || time.Since(f.ended) >= retryMax)
}

func (k *Keeper) fetchImages(ctx context.Context, m *Member, c *replica, images []api.MoveImage) {
	failure := ""
	for _, image := range images {
		auth := ""
		if credentials := m.Assigned().RegistryAuths[image.RegistryAuth]; credentials != nil {
			auth = credentials.Auth
		}
		if err := m.FetchImage(ctx, image.Name, auth); err != nil && ctx.Err() == nil {
			failure = validate.SanitizeMessage(fmt.Sprintf("fetch image %s: %s", image.Name, err))
		}
	}
	k.mu.Lock()
	repeated := failure == c.fetch.failure
	c.fetch.running, c.fetch.ended, c.fetch.failure = false, time.Now(), failure
	k.mu.Unlock()
	if failure != "" && !repeated {
		k.cfg.Logger.Warn("failed to fetch an image for a standby copy", "volumes", c.Volumes, "error", failure)
	}
	k.Wake()
	k.cfg.RequestReport()
}
