package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/moby/buildkit/session/auth"
	"google.golang.org/grpc"

	"shoal/node/builder/protocol"
	"shoal/node/runtime/registryhosts"
)

// connectTimeout bounds how long a registry may take to accept a connection. It is short because BuildKit holds up all
// builds while it waits for the registry of a --cache-from.
const connectTimeout = 10 * time.Second

// registryHosts implements docker.RegistryHosts with the node's present settings.
func (n *node) registryHosts(registry string) ([]docker.RegistryHost, error) {
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	var settings protocol.Registries
	if err := n.call(ctx, http.MethodGet, protocol.RegistriesPath, nil, &settings); err != nil {
		return nil, err
	}
	// BuildKit adds the credentials, which it gets from the client.
	return registryhosts.Config{
		Dirs: registryhosts.CertificateDirs, Mirrors: settings.Mirrors, Insecure: settings.Insecure,
		Transport: func(t *http.Transport) { t.DialContext = (&net.Dialer{Timeout: connectTimeout}).DialContext },
	}.Hosts()(registry)
}

// logins answers BuildKit's questions for the credentials that a client of the classic builder has sent.
type logins struct {
	auth.UnimplementedAuthServer
	byHost map[string]login
	// others has the credentials for all other hosts. It may be nil.
	others auth.AuthClient
}

type login struct{ Username, Password, IdentityToken, RegistryToken string }

// parseLogins reads the header X-Registry-Config. Its error quotes nothing of it.
func parseLogins(header string) (*logins, error) {
	out := &logins{byHost: map[string]login{}}
	if header == "" {
		return out, nil
	}
	var byAddress map[string]login
	header = strings.NewReplacer("+", "-", "/", "_").Replace(header) // dockerode uses the standard alphabet
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(header, "="))
	if err != nil || json.Unmarshal(raw, &byAddress) != nil {
		return nil, errors.New("invalid X-Registry-Config header: expected a base64url-encoded JSON object of " +
			"registry credentials")
	}
	for address, l := range byAddress {
		out.byHost[hostOfLogin(address)] = l
	}
	return out, nil
}

// hostOfLogin returns the host that answers for the address under which clients store a login: a host, or a URL.
func hostOfLogin(address string) string {
	host, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(address, "https://"), "http://"), "/")
	if host == "docker.io" || host == "index.docker.io" {
		return "registry-1.docker.io"
	}
	return host
}

// Register implements session.Attachable.
func (l *logins) Register(s *grpc.Server) { auth.RegisterAuthServer(s, l) }

// Credentials implements auth.AuthServer. Without a user, the secret is an identity token.
func (l *logins) Credentials(ctx context.Context, r *auth.CredentialsRequest) (*auth.CredentialsResponse, error) {
	switch found, known := l.byHost[r.Host]; {
	case !known && l.others != nil:
		return l.others.Credentials(ctx, r)
	case found.IdentityToken != "":
		return &auth.CredentialsResponse{Secret: found.IdentityToken}, nil
	case found.RegistryToken != "" && found.Password == "":
		return nil, fmt.Errorf("the credentials for %s are a registrytoken, which the classic builder does not "+
			"support: build with buildx, or pull the image first", r.Host)
	default:
		return &auth.CredentialsResponse{Username: found.Username, Secret: found.Password}, nil
	}
}
