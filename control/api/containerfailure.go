package api

import "time"

// ContainerFailureVersion is the ProtocolVersion since which nodes report their failing standalone containers.
const ContainerFailureVersion = 4

// ContainerFailure describes a failing standalone container. Managers write every change of it to the Raft log, so it
// has no field that changes with each restart, such as a counter.
type ContainerFailure struct {
	ID, Name string
	State    FailureState
	Since    time.Time
	// ExitCode and OOMKilled describe the last exit.
	ExitCode  int  `json:",omitempty"`
	OOMKilled bool `json:",omitempty"`
	// Message is the error of a failed start, or the output of a failed health check.
	Message string `json:",omitempty"`
}

// FailureState says how a standalone container is failing.
type FailureState string

// The states of a ContainerFailure.
const (
	// FailureCrashLoop means that the container exits again and again, and its restart policy restarts it.
	FailureCrashLoop FailureState = "crash-loop"
	// FailureExited means that the container has failed and is not restarted.
	FailureExited FailureState = "exited"
	// FailureRestarted means that the container ran out of memory and was restarted.
	FailureRestarted FailureState = "restarted"
	// FailureUnhealthy means that the container's health check fails.
	FailureUnhealthy FailureState = "unhealthy"
)

// ContainerFailures lists the failing standalone containers of a node.
type ContainerFailures struct {
	List []ContainerFailure `json:",omitempty"`
	// Omitted counts the failing containers that do not fit in the list.
	Omitted int `json:",omitempty"`
}
