package containerd

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"shoal/node/runtime/registryhosts"
)

// Registries says how the node reaches registries, beyond what certificate directories say.
type Registries struct {
	// Mirrors are asked for Docker's own images before their registry is: URLs.
	Mirrors []string
	// Insecure are the registries whose certificate is not verified and that may answer without TLS: as host, host:port
	// or prefix of addresses. Loopback ones always are.
	Insecure []string
	// MaxDownloads bounds the layers that one pull fetches at a time; 0 is no bound.
	MaxDownloads int
}

// hosts returns a function that lists the hosts that have the images of a registry, in the order in which they are
// asked.
func (g *registries) hosts(c credentials, hurried bool, more ...docker.AuthorizerOpt) docker.RegistryHosts {
	settings := g.settings()
	list := registryhosts.Config{
		Dirs: g.dirs, Mirrors: settings.Mirrors, Insecure: settings.Insecure,
		Transport:  func(t *http.Transport) { g.limit(t, hurried) },
		Authorizer: append([]docker.AuthorizerOpt{docker.WithAuthCreds(c.secret)}, more...),
	}.Hosts()
	return func(registry string) ([]docker.RegistryHost, error) {
		hosts, err := list(registry)
		for i := range hosts {
			client := *hosts[i].Client
			client.Transport = noRetryAfterTimeout{client.Transport}
			hosts[i].Client = &client
			if c.RegistryToken != "" {
				hosts[i].Authorizer = bearer{c}
			}
		}
		return hosts, err
	}
}

// noRetryAfterTimeout keeps containerd's client from sending a request five times when it times out. A node without
// access to the registry would wait five times as long before it uses a local image or fetches one from another node.
type noRetryAfterTimeout struct{ next http.RoundTripper }

func (t noRetryAfterTimeout) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(r)
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
		err = finalTimeout{failure}
	}
	return response, err
}

// finalTimeout is a timeout that matches context.DeadlineExceeded, which containerd's client does not retry.
type finalTimeout struct{ cause error }

func (e finalTimeout) Error() string   { return e.cause.Error() }
func (e finalTimeout) Unwrap() []error { return []error{e.cause, context.DeadlineExceeded} }
func (finalTimeout) Timeout() bool     { return true }

// limit bounds how long a registry may take.
func (g *registries) limit(t *http.Transport, hurried bool) {
	t.DialContext, t.TLSHandshakeTimeout, t.ResponseHeaderTimeout = g.dial, handshakeTimeout, 0
	if hurried {
		t.DialContext, t.ResponseHeaderTimeout = g.dialHurried, hurriedAnswer
	}
	t.IdleConnTimeout, t.MaxIdleConns = 10*time.Second, 8
}
