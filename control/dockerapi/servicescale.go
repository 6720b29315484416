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

// edits reports whether the client has read the service as it is now, and sends it back changed, as `docker service
// scale` does. `docker stack deploy` makes its request from a file, and so lacks the runtime, which showSpec adds.
func (u specUpdate) edits(old *api.Service) bool {
	return u.spec.TaskTemplate.Runtime != "" && u.version == old.Version.Index
}

// scaleByHand gives s, the update of old, the replicas that a user has asked for, if s scales by its load. The number
// in a file is only where a service begins. scaleByHand returns warnings for the user.
func (u specUpdate) scaleByHand(now time.Time, s, old *api.Service) (warnings []string, err error) {
	asked := askedReplicas(&u.spec)
	switch {
	case s.Scaled == nil && old.Asleep() && s.Replicas() == 0:
		return []string{fmt.Sprintf("%s has no replicas, and no connection wakes it any more: give it some with "+
			"docker service scale", s.Spec.Name)}, nil
	case s.Scaled == nil || asked == nil || *asked == old.Replicas():
	case !u.edits(old):
		return otherReplicas(s, asked), nil
	case api.ScaleOf(s.Spec.Labels).Clamp(*asked) != *asked:
		return nil, api.Errorf(api.Invalid, "service %s scales by its load (%s=%s), so it cannot have %d replicas: "+
			"change that label, or remove it", s.Spec.Name, api.LabelScale, s.Spec.Labels[api.LabelScale], *asked)
	default:
		s.Scaled = &api.Scaled{Replicas: *asked, At: now,
			Reason: fmt.Sprintf("scaled from %d to %d: a user has asked for it", old.Replicas(), *asked)}
	}
	return nil, nil
}

// otherReplicas returns a warning if the service does not get the replicas that were asked for.
func otherReplicas(s *api.Service, asked *uint64) []string {
	if s.Scaled == nil || asked == nil || *asked == s.Replicas() {
		return nil
	}
	return []string{fmt.Sprintf("%s has %d replicas, not %d: it scales by its load (%s=%s)", s.Spec.Name, s.Replicas(),
		*asked, api.LabelScale, s.Spec.Labels[api.LabelScale])}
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
