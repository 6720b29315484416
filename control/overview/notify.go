package overview

import (
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
)

// deliveryTimeout is how long the requests to a notification target may fail before that is an error.
const deliveryTimeout = time.Minute

// NotifyProblemID returns the ID of the problem of a notification target.
func NotifyProblemID(t *api.NotifyTarget) string { return string(problem.KindNotify) + "/" + t.ID }

// OfNotifyTarget returns the problem of a target whose requests fail. A muted target receives no requests.
func OfNotifyTarget(now time.Time, t *api.NotifyTarget) Findings {
	f := Findings{now: now}
	if t.Status.Error == "" || !f.passed(t.MutedUntil) {
		return f
	}
	p := Problem{ID: NotifyProblemID(t), Code: problem.NotifyDelayed, Since: t.Status.FailingSince,
		Reason: t.Status.Error}
	if f.passed(api.Deadline(now, p.Since, deliveryTimeout)) {
		p.Code = problem.NotifyFailing
	}
	f.Problems = []Problem{p.described(problem.Args{"target": t.Spec.Name})}
	return f
}
