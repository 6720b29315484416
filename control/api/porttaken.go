package api

import "fmt"

// PortTakenError means that another service uses a published port. It identifies that service, so that the API can hide
// the name from users who may not see the service.
type PortTakenError struct {
	Port                   uint32
	ServiceID, ServiceName string
	// How is "an ingress" or "a host-published".
	How string
}

// Error returns Docker's message.
func (e *PortTakenError) Error() string {
	return fmt.Sprintf("port '%d' is already in use by service '%s' (%s) as %s port",
		e.Port, e.ServiceName, e.ServiceID, e.How)
}

// Unwrap gives the error the kind Invalid.
func (e *PortTakenError) Unwrap() error { return &Error{Kind: Invalid, Message: e.Error()} }
