package runtime

import (
	"context"
	"errors"
	"net"

	"github.com/containerd/errdefs"

	"shoal/control/api"
)

type hurryKey struct{}

// InHurry returns a context for EnsureImage, Pull and Resolve whose caller can get the image elsewhere. With it they
// give up a registry that accepts no connection within seconds; TimedOut reports such an error. Without it a registry
// has as long as Docker gives it.
func InHurry(ctx context.Context) context.Context { return context.WithValue(ctx, hurryKey{}, true) }

// Hurried reports whether the context is one of InHurry.
func Hurried(ctx context.Context) bool { return ctx.Value(hurryKey{}) != nil }

// TimedOut reports whether an error means that a registry did not answer in time. It may do so later. One that refuses
// a connection, or has no address, has answered.
func TimedOut(err error) bool {
	var failed net.Error
	return errors.As(err, &failed) && failed.Timeout()
}

// RegistryDown is the error for a question to a registry that could not be reached a short time ago.
func RegistryDown(ref, registry string) error {
	return classify(api.Unavailable, errdefs.ErrUnavailable,
		"%s: registry %s was unreachable a moment ago, and will be retried shortly", ref, registry)
}

// LoginDenied is the error for credentials that a registry refuses. It has Docker's text.
func LoginDenied(address string) error {
	return classify(api.Unauthorized, errdefs.ErrUnauthenticated,
		"login attempt to %s failed with status: 401 Unauthorized", address)
}

// LoginFailed is the error for a login that failed for another reason.
func LoginFailed(why string) error {
	return classify(api.Unavailable, errdefs.ErrUnavailable, "login failed: %s", why)
}
