package overview

import (
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
)

// imageUpdate reports registry checks that keep failing, and a new image that the leader does not apply.
func (c *serviceCheck) imageUpdate() {
	check := c.s.CurrentImageCheck()
	if check.Failures >= api.ImageCheckFailuresMax {
		c.add("", Problem{Code: problem.ImageCheckFailed, Reason: check.Error, Since: check.FailingSince}, nil)
	}
	if check.Available == "" {
		return
	}
	tag, _ := c.s.TagAndDigest()
	p := Problem{Reason: "the tag " + tag + " now refers to " + check.Available, Since: check.AvailableSince}
	args := problem.Args{"image": tag + "@" + check.Available}
	switch {
	case slices.Contains(c.s.RolledBackDigests, check.Available):
		p.Code = problem.ImageUpdateSkipped
		c.add("/skipped", p, args)
	case labels.OnlyNotifies(c.s.Spec.Labels):
		p.Code = problem.ImageUpdateAvailable
		c.add("/"+check.Available, p, args) // each ID causes one notification
	}
}
