package api

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// StandbyVersion is the ProtocolVersion since which nodes know standby tasks.
const StandbyVersion = 3

// Scaled is the state of a service that has labels.Scale. It is no part of the specification, so that neither a deploy
// nor a rollback resets it, and a change of it is no update.
type Scaled struct {
	// Replicas takes the place of the number in the specification.
	Replicas uint64
	// Reason says why Replicas has changed last, At when; both are zero before the first change.
	Reason string    `json:",omitempty"`
	At     time.Time `json:"At,omitzero"`
	// Problem says why the load is not known, "" if it is.
	Problem string `json:",omitempty"`
}

// Asleep reports whether the service has scaled to zero. It then has a standby task that waits for a client.
func (s *Service) Asleep() bool { return s.Scaled != nil && s.Scaled.Replicas == 0 }

// StandsBy reports whether the task is a standby task that has not been told to start. Such a task is prepared and has
// its addresses. Clients are sent to it, and their connections wait.
func (t *Task) StandsBy() bool { return t.Standby && t.DesiredState == swarm.TaskStateReady }

// Usage is the load on the running tasks that one service has on one node.
type Usage struct {
	ServiceID string
	// Tasks is how many tasks were measured. The next three fields are their sums.
	Tasks       int
	NanoCPUs    int64 `json:",omitempty"`
	MemoryBytes int64 `json:",omitempty"`
	Connections int64 `json:",omitempty"`
	// Requests is the rate per second at which the node's HTTP proxy received requests for the service. A node reports
	// it even if it has no task of the service.
	Requests float64 `json:",omitempty"`
	// Idle is for how long none of them has had a client. Nodes measure it only for services that may scale to zero.
	Idle time.Duration `json:",omitempty"`
}

// Plus returns the load on the tasks of both.
func (u Usage) Plus(o Usage) Usage {
	idle := min(u.Idle, o.Idle)
	if u.Tasks == 0 || o.Tasks == 0 {
		idle = max(u.Idle, o.Idle)
	}
	return Usage{o.ServiceID, u.Tasks + o.Tasks, u.NanoCPUs + o.NanoCPUs, u.MemoryBytes + o.MemoryBytes,
		u.Connections + o.Connections, u.Requests + o.Requests, idle}
}
