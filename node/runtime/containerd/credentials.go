package containerd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"

	"shoal/node/runtime"
)

// Names of Docker's own registry. References say docker.io, logins index.docker.io, and the last one answers.
const (
	dockerHub      = "docker.io"
	dockerHubLogin = "index.docker.io"
	dockerHubHost  = "registry-1.docker.io"
)

// credentials are sent to one host only, whatever else a pull contacts.
type credentials struct {
	host string
	registry.AuthConfig
}

// parseCredentials parses the value of a registry auth header. If that names no registry, the credentials are for the
// one of the image.
func parseCredentials(auth, image string) (credentials, error) {
	config, err := authconfig.Decode(auth)
	if err != nil {
		return credentials{}, runtime.Invalid("%v", err)
	}
	return credentialsFor(*config, image), nil
}

func credentialsFor(config registry.AuthConfig, image string) credentials {
	host := registryOfLogin(config.ServerAddress)
	if host == "" {
		host = registryOf(image)
	}
	if host == dockerHub {
		host = dockerHubHost
	}
	return credentials{host, config}
}

// registryOfLogin returns the registry, as references name it, for the address under which clients store a login:
// a host, or a URL of any form.
func registryOfLogin(address string) string {
	for _, scheme := range []string{"https://", "http://"} {
		address = strings.TrimPrefix(address, scheme)
	}
	host, _, _ := strings.Cut(address, "/")
	if host == dockerHubLogin || host == dockerHubHost {
		return dockerHub
	}
	return host
}

// secret returns the user and the password for a host. Without a user, the password is an identity token.
func (c credentials) secret(host string) (user, password string, err error) {
	switch {
	case host != c.host:
		return "", "", nil
	case c.IdentityToken != "":
		return "", c.IdentityToken, nil
	}
	return c.Username, c.Password, nil
}

// bearer authorizes requests with a token that the client got from the registry.
type bearer struct{ credentials }

// Authorize implements docker.Authorizer.
func (b bearer) Authorize(_ context.Context, r *http.Request) error {
	if r.URL.Host == b.host {
		r.Header.Set("Authorization", "Bearer "+b.RegistryToken)
	}
	return nil
}

// AddResponses implements docker.Authorizer. A token that was refused is not tried again.
func (bearer) AddResponses(context.Context, []*http.Response) error { return errdefs.ErrNotImplemented }

var _ docker.Authorizer = bearer{}

// Login checks credentials with the registry that they name, Docker's own if they name none. It returns the identity
// token that the registry gives in exchange for the password, "" if it gives none. The node keeps neither.
func (r *Runtime) Login(ctx context.Context, config registry.AuthConfig) (token string, err error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	name := registryOfLogin(config.ServerAddress)
	if name == "" {
		name = dockerHub
	}
	config.ServerAddress = name
	remember := docker.WithFetchRefreshToken(func(_ context.Context, t string, _ *http.Request) { token = t })
	hosts, err := r.registries.hosts(credentialsFor(config, ""), false, remember)(name)
	if err != nil {
		return "", err
	}
	if len(hosts) == 0 {
		return "", runtime.Invalid("the hosts.toml of registry %s lists no host", name)
	}
	host := hosts[len(hosts)-1] // those before it are mirrors
	at := url.URL{Scheme: host.Scheme, Host: host.Host, Path: host.Path + "/"}
	status, err := logIn(ctx, host, at.String())
	r.registries.note(name, err)
	switch {
	case status == http.StatusUnauthorized, forbidden(err), errors.Is(err, docker.ErrInvalidAuthorization):
		return "", runtime.LoginDenied(at.String())
	case err != nil:
		if fault := registryFault(name, err); fault != "" {
			return "", runtime.LoginFailed(fault)
		}
		return "", fmt.Errorf("log in to %s: %w", name, err)
	case status != http.StatusOK:
		return "", runtime.LoginFailed(fmt.Sprintf("registry %s returned %d %s", name, status, http.StatusText(status)))
	}
	return token, nil
}

// logIn asks the registry's root, which every logged-in user may see, and returns the status of the last answer.
func logIn(ctx context.Context, host docker.RegistryHost, at string) (int, error) {
	first, err := askRoot(ctx, host, at)
	if err != nil || first.StatusCode != http.StatusUnauthorized {
		return statusOf(first), err
	}
	if err := host.Authorizer.AddResponses(ctx, []*http.Response{first}); err != nil {
		return 0, err
	}
	second, err := askRoot(ctx, host, at)
	return statusOf(second), err
}

func statusOf(answer *http.Response) int {
	if answer == nil {
		return 0
	}
	return answer.StatusCode
}

// askRoot returns an answer whose body is closed.
func askRoot(ctx context.Context, host docker.RegistryHost, at string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, at, nil)
	if err != nil {
		return nil, err
	}
	for key, values := range host.Header {
		request.Header[key] = values
	}
	if err := host.Authorizer.Authorize(ctx, request); err != nil {
		return nil, err
	}
	answer, err := host.Client.Do(request)
	if err != nil {
		return nil, err
	}
	return answer, answer.Body.Close()
}
