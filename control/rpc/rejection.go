package rpc

import "shoal/control/api"

// Rejection is the reason why a manager rejects a machine that has a valid certificate.
type Rejection string

const (
	// Removed means that an operator has removed the node.
	Removed Rejection = "removed"
	// Cloned means that another running machine has the same node ID.
	Cloned Rejection = "cloned"
	// Contested means that another machine may still be running the node. The caller must ask again.
	Contested Rejection = "contested"
	// OutdatedManager means that the manager itself is an older copy of the caller's manager.
	OutdatedManager Rejection = "outdated-manager"
	// Unknown means that the manager has no record of the node. Its state may be older than the node.
	Unknown Rejection = "unknown"
)

// RejectedError is a manager's response to a machine that it does not serve. It is of kind api.Forbidden.
type RejectedError struct {
	Reason  Rejection
	Message string
	// Manager is the node ID of the manager that has responded.
	Manager string `json:",omitempty"`
	// Original is the address of the other machine, if Reason is Cloned or Contested.
	Original string `json:",omitempty"`
	// Copy is the manager's own address, if Reason is OutdatedManager.
	Copy string `json:",omitempty"`
	// Current is set if the manager has a leader and has caught up with it. Group is then the number of its Raft group.
	Current bool   `json:",omitempty"`
	Group   uint64 `json:",omitempty"`
}

// Error returns the manager's message.
func (e *RejectedError) Error() string { return e.Message }

// Unwrap gives the error its kind.
func (e *RejectedError) Unwrap() error { return &api.Error{Kind: api.Forbidden, Message: e.Message} }

// FinalRejection returns the rejection in err if the machine must stop its work for the cluster, or else nil.
func FinalRejection(err error) *RejectedError {
	if e, ok := api.AsOuter[*RejectedError](err); ok && (e.Reason == Removed || e.Reason == Cloned) {
		return e
	}
	return nil
}
