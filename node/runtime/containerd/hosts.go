package containerd

import (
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
		if c.RegistryToken != "" {
			for i := range hosts {
				hosts[i].Authorizer = bearer{c}
			}
		}
		return hosts, err
	}
}

// limit bounds how long a registry may take.
func (g *registries) limit(t *http.Transport, hurried bool) {
	t.DialContext, t.TLSHandshakeTimeout, t.ResponseHeaderTimeout = g.dial, handshakeTimeout, 0
	if hurried {
		t.DialContext, t.ResponseHeaderTimeout = g.dialHurried, hurriedAnswer
	}
	t.IdleConnTimeout, t.MaxIdleConns = 10*time.Second, 8
}
