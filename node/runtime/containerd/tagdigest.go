package containerd

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
)

// TagDigest returns the digest of a tag in its registry. It never downloads the manifest, which Docker Hub would count
// as a pull.
func (r *Runtime) TagDigest(ctx context.Context, tag, auth string) (string, error) {
	name, err := runtime.NormalizeRef(tag)
	if err != nil {
		return "", err
	}
	c, err := parseCredentials(auth, name)
	if err != nil {
		return "", err
	}
	// The resolver returns the error of only one host, so a mirror's error could hide a rate limit.
	var limit *api.RateLimitError
	hosts := func(registry string) ([]docker.RegistryHost, error) {
		list, err := r.registries.hosts(c, true)(registry)
		for _, host := range list {
			host.Client.Transport = headOnly{host.Client.Transport, func(e *api.RateLimitError) { limit = e }}
		}
		return list, err
	}
	_, target, err := docker.NewResolver(docker.ResolverOptions{Hosts: hosts}).Resolve(ctx, name)
	response, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	switch {
	case err == nil:
		return target.Digest.String(), nil
	case limit != nil:
		return "", limit
	case response.StatusCode == http.StatusTooManyRequests: // from the token server
		return "", &api.RateLimitError{}
	}
	return "", pullError(name, err)
}

// headOnly stops containerd's resolver from falling back to GET, and from repeating a rate-limited request
// immediately. Token requests use another client.
type headOnly struct {
	next    http.RoundTripper
	limited func(*api.RateLimitError)
}

func (t headOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodHead {
		return nil, errors.New("the response to a HEAD request lacks the image's digest or size")
	}
	response, err := t.next.RoundTrip(r)
	if err != nil || response.StatusCode != http.StatusTooManyRequests {
		return response, err
	}
	delay, _ := wait.RetryAfter(time.Now(), response.Header.Get("Retry-After"))
	limit := &api.RateLimitError{RetryAfter: delay}
	t.limited(limit)
	return nil, errors.Join(limit, response.Body.Close())
}
