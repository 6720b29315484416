package dockerapi

import (
	"fmt"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// askedReplicas returns the replicas that a request names, nil if it names none.
func askedReplicas(spec *swarm.ServiceSpec) *uint64 {
	if spec.Mode.Replicated == nil {
		return nil
	}
	return spec.Mode.Replicated.Replicas
}

// editsReplicas reports whether the client has read the service and sends it back with another number of replicas, as
// `docker service scale` does. `docker stack deploy` builds its request from a file, and so lacks the runtime, which
// showSpec adds. `docker service update` sends back the number that it has read, which may be outdated.
func (u specUpdate) editsReplicas(shown *shownReplicas, old *api.Service, asked uint64) bool {
	read, known := old.Replicas(), true
	if u.version != old.Version.Index {
		read, known = shown.at(old.ID, u.version)
	}
	return u.spec.TaskTemplate.Runtime != "" && known && asked != read
}

// shownReplicasMax bounds each of the two maps of shownReplicas.
const shownReplicasMax = 4096

// shownReplicas records the replicas of autoscaled services in recent inspect responses. The leader writes to a service
// at any time, so the version that a client has read may no longer be in the store when its update arrives. It is safe
// for concurrent use.
type shownReplicas struct {
	mu sync.Mutex
	// recent replaces older when it is full.
	recent, older map[serviceVersion]uint64
}

type serviceVersion struct {
	id      string
	version uint64
}

func (r *shownReplicas) record(s *api.Service) {
	if s.Scaled == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.recent == nil || len(r.recent) >= shownReplicasMax {
		r.older, r.recent = r.recent, map[serviceVersion]uint64{}
	}
	r.recent[serviceVersion{s.ID, s.Version.Index}] = s.Replicas()
}

// at returns the replicas that were shown with a version of a service.
func (r *shownReplicas) at(id string, version uint64) (replicas uint64, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := serviceVersion{id, version}
	if replicas, known = r.recent[key]; !known {
		replicas, known = r.older[key]
	}
	return replicas, known
}

// scaleByHand gives s, the update of old, the replicas that a user has asked for, if s scales by its load. The number
// in a file is only where a service begins. scaleByHand returns warnings for the user.
func (u specUpdate) scaleByHand(now time.Time, shown *shownReplicas, s, old *api.Service) ([]string, error) {
	asked := askedReplicas(&u.spec)
	switch {
	case s.Scaled == nil && old.Asleep() && s.Replicas() == 0:
		return []string{fmt.Sprintf("%s has 0 replicas and no longer starts on incoming connections: add replicas "+
			"with docker service scale", s.Spec.Name)}, nil
	case s.Scaled == nil || asked == nil || *asked == old.Replicas():
	case !u.editsReplicas(shown, old, *asked):
		return otherReplicas(s, asked), nil
	case labels.ScaleOf(s.Spec.Labels).Clamp(*asked) != *asked:
		return nil, api.Errorf(api.Invalid, "service %s uses autoscaling (%s=%s), and %d replicas is outside that "+
			"range: change or remove the label", s.Spec.Name, labels.Scale, s.Spec.Labels[labels.Scale], *asked)
	default:
		s.Scaled = &api.Scaled{Replicas: *asked, At: now,
			Reason: fmt.Sprintf("scaled from %d to %d: requested by a user", old.Replicas(), *asked)}
	}
	return nil, nil
}

// otherReplicas returns a warning if the service does not get the replicas that were asked for.
func otherReplicas(s *api.Service, asked *uint64) []string {
	if s.Scaled == nil || asked == nil || *asked == s.Replicas() {
		return nil
	}
	return []string{fmt.Sprintf("%s has %d replicas instead of %d because it uses autoscaling (%s=%s)",
		s.Spec.Name, s.Replicas(), *asked, labels.Scale, s.Spec.Labels[labels.Scale])}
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
