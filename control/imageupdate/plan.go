package imageupdate

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/orchestrate"
)

// A rate limit lasts for defaultRateLimit if the registry names no time, and never longer than maxRateLimit.
const (
	defaultRateLimit = 15 * time.Minute
	maxRateLimit     = 24 * time.Hour
)

// updating reports whether an update or a rollback has not ended. A paused update counts, because another update would
// discard the last working version.
func updating(s *api.Service) bool { return s.Updating() || s.AwaitsUpdate() || orchestrate.Paused(s) }

// rateLimitEnd returns when the registry accepts requests again, or zero if err is not a rate limit.
func rateLimitEnd(now time.Time, err error) time.Time {
	limit, limited := errors.AsType[*api.RateLimitError](err)
	if !limited {
		return time.Time{}
	}
	return now.Add(min(cmp.Or(max(limit.RetryAfter, 0), defaultRateLimit), maxRateLimit))
}

// plan returns the service after a check that found a digest or failed. It returns nil if nothing changes.
func plan(now time.Time, s *api.Service, digest string, err error) *api.Service {
	_, current := s.TagAndDigest()
	check, needless := s.CurrentImageCheck(), -1
	switch {
	case err != nil:
		check.Image, check.Error = s.PinnedImage(), validate.SanitizeMessage(err.Error())
		check.Failures = min(check.Failures+1, api.ImageCheckFailuresMax)
		check.FailingSince, check.RetryAt = cmp.Or(check.FailingSince, now), rateLimitEnd(now, err)
	case digest == current:
		check, needless = api.ImageCheck{}, s.NeedlessSkip()
	case !labels.OnlyNotifies(s.Spec.Labels) && !slices.Contains(s.RolledBackDigests, digest):
		return withDigest(s, digest)
	case digest == check.Available:
		check = api.ImageCheck{Image: check.Image, Available: digest, AvailableSince: check.AvailableSince}
	default:
		check = api.ImageCheck{Image: s.PinnedImage(), Available: digest, AvailableSince: now}
	}
	if check == s.ImageCheck && needless < 0 {
		return nil
	}
	next := s.Copy()
	next.ImageCheck = check
	if needless >= 0 {
		next.RolledBackDigests = slices.Delete(next.RolledBackDigests, needless, needless+1)
	}
	return next
}

// withDigest returns a new version of the service. A spec without a digest stays unchanged, because clients compare it
// with what they sent.
func withDigest(s *api.Service, digest string) *api.Service {
	next := s.Copy()
	next.SetSpec(s.Copy().Spec)
	next.ImageCheck = api.ImageCheck{}
	tag, _ := s.TagAndDigest()
	if container := next.Spec.TaskTemplate.ContainerSpec; container.Image == tag {
		next.ImageDigests = api.ImageDigests{api.AnyArchitecture: digest}
	} else {
		container.Image = tag + "@" + digest
	}
	if s.IsJob() { // a cron job has no rolling update
		next.UpdateStatus = s.UpdateStatus
	}
	return next
}
