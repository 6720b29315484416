package stackfile

import (
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
)

// postponed repeats the requests for services that the managers have rejected. docker/cli sends services in a random
// order, but a service may need another service of the stack to give up a port, a host name or a TLS setting first.
type postponed struct {
	// remaining counts the services that docker/cli has not sent yet.
	remaining int
	requests  []func() error
}

// send runs the request for a service. It reports a rejection only after the last service, if it still applies then.
func (p *postponed) send(name string, request func() error) error {
	p.remaining--
	err := request()
	isRejection := errdefs.IsInvalidArgument(err) || errdefs.IsConflict(err)
	if isRejection && p.remaining > 0 {
		p.requests, err = append(p.requests, func() error {
			if err := request(); err != nil {
				return fmt.Errorf("service %s: %w", name, err)
			}
			return nil
		}), nil
	}
	if p.remaining > 0 || err != nil && !isRejection {
		return err
	}
	if err != nil {
		p.requests = append(p.requests, request)
	}
	for {
		var failures []error
		p.requests = slices.DeleteFunc(p.requests, func(request func() error) bool {
			failures = append(failures, request())
			return failures[len(failures)-1] == nil
		})
		if len(p.requests) == 0 || len(p.requests) == len(failures) {
			return errors.Join(failures...)
		}
	}
}
