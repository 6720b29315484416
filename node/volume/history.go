package volume

import (
	"context"
	"errors"
	"slices"
)

// ReleaseNamed ends a container's references to all volumes except its anonymous volumes, which stay until Release.
func (s *Store) ReleaseNamed(ctx context.Context, container string) error {
	var errs []error
	for _, r := range s.all() {
		if !r.anonymous() && slices.Contains(r.Containers, container) {
			errs = append(errs, s.release(ctx, r.Name, container, false))
		}
	}
	return errors.Join(errs...)
}
