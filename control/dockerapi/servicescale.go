package dockerapi

import (
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// askedReplicas returns the replicas that a request names, nil if it names none.
func askedReplicas(spec *swarm.ServiceSpec) *uint64 {
	if spec.Mode.Replicated == nil {
		return nil
	}
	return spec.Mode.Replicated.Replicas
}

// scaleByHand gives s, the update of old, the replicas that the user has asked for, if both scale by their load. A
// request always has the whole specification, so a number counts only if it is new: `docker service update` repeats
// the number that it has read, and `docker stack deploy` that of the file. scaleByHand returns warnings for the user.
func scaleByHand(now time.Time, s, old *api.Service, asked *uint64) (warnings []string, err error) {
	if s.Scaled == nil || asked == nil {
		return nil, nil
	}
	written, p := askedReplicas(&old.Spec), api.ScaleOf(s.Spec.Labels)
	label := api.LabelScale + "=" + s.Spec.Labels[api.LabelScale]
	switch {
	case *asked == old.Replicas():
		s.Spec.Mode.Replicated.Replicas = written
	case written != nil && *asked == *written:
		return []string{fmt.Sprintf("%s keeps its %d replicas: it scales by its load (%s)", s.Spec.Name, s.Replicas(),
			label)}, nil
	case p.Clamp(*asked) != *asked:
		return nil, api.Errorf(api.Invalid, "service %s scales by its load (%s), so it cannot have %d replicas: "+
			"change that label, or remove it", s.Spec.Name, label, *asked)
	default:
		s.Scaled = &api.Scaled{Replicas: *asked, At: now,
			Reason: fmt.Sprintf("scaled from %d to %d: a user has asked for it", old.Replicas(), *asked)}
	}
	return nil, nil
}

// reasonShown is for how long `docker service ps` says why a service has scaled.
const reasonShown = 15 * time.Minute

// scaleNote returns what `docker service ps` says of the scaling of a service, "" for nothing.
func scaleNote(now time.Time, s *api.Service) string {
	switch {
	case s.Scaled == nil:
		return ""
	case s.Scaled.Problem != "":
		return s.Scaled.Problem
	case s.Asleep() && s.Scaled.Reason == "":
		return "starts with the first connection"
	case s.Asleep():
		return "starts with the first connection; " + s.Scaled.Reason
	case now.Sub(s.Scaled.At) < reasonShown:
		return s.Scaled.Reason
	}
	return ""
}
