package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/moby/buildkit/session/auth"
	"google.golang.org/grpc"

	"shoal/cmd/shoal-build/protocol"
)

// This file reaches registries by the rules of node/runtime/containerd/hosts.go, which is written for another version
// of containerd's library. BuildKit adds the logins, which it gets from the client.

// certificateDirs have a directory for each registry, with Docker's files or containerd's hosts.toml.
var certificateDirs = []string{"/etc/containerd/certs.d", "/etc/docker/certs.d"}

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
	hosts, err := hostsOf(ctx, registry, settings)
	if err != nil {
		return nil, fmt.Errorf("settings of registry %s: %w", registry, err)
	}
	return hosts, nil
}

// hostsOf returns the hosts that have the images of a registry, in the order in which they are asked.
func hostsOf(ctx context.Context, registry string, settings protocol.Registries) ([]docker.RegistryHost, error) {
	configure := config.ConfigureHosts(ctx, config.HostOptions{
		HostDir: registryDir,
		UpdateClient: func(client *http.Client) error {
			client.Transport.(*http.Transport).DialContext = (&net.Dialer{Timeout: connectTimeout}).DialContext
			return nil
		},
	})
	hosts, err := configure(registry)
	if err != nil {
		return nil, err
	}
	if registry == "docker.io" && len(hosts) == 1 { // more than one: its hosts.toml names mirrors
		mirrors, err := mirrorHosts(settings.Mirrors, configure)
		if err != nil {
			return nil, err
		}
		hosts = append(mirrors, hosts...)
	}
	for i, h := range hosts {
		// The library has wrapped the transport of loopback hosts, which are insecure already.
		if t, ok := h.Client.Transport.(*http.Transport); ok && insecure(ctx, h.Host, settings.Insecure) {
			t = t.Clone() // other hosts may share it
			t.TLSClientConfig.InsecureSkipVerify = true
			hosts[i].Client = &http.Client{Transport: docker.NewHTTPFallback(t)}
		}
	}
	return hosts, nil
}

// registryDir returns the directory that describes a registry, "" if there is none.
func registryDir(host string) (string, error) {
	common := ""
	for _, root := range certificateDirs {
		dir, err := config.HostDirFromRoot(root)(host)
		switch {
		case errdefs.IsNotFound(err):
		case err != nil:
			return "", err
		case filepath.Base(dir) != "_default":
			return dir, nil
		case common == "":
			common = dir
		}
	}
	return common, nil
}

func mirrorHosts(mirrors []string, configure docker.RegistryHosts) (hosts []docker.RegistryHost, err error) {
	for _, mirror := range mirrors {
		u, err := url.Parse(mirror)
		if err != nil {
			return nil, fmt.Errorf("registry mirror: %w", err)
		}
		found, err := configure(u.Host)
		if err != nil {
			return nil, fmt.Errorf("registry mirror %s: %w", u.Host, err)
		}
		for _, h := range found {
			h.Scheme, h.Path = u.Scheme, path.Join("/", strings.TrimSuffix(u.Path, "/v2"), "v2")
			h.Capabilities = docker.HostCapabilityPull | docker.HostCapabilityResolve
			hosts = append(hosts, h)
		}
	}
	return hosts, nil
}

// insecure reports whether the list has a host, which may have a port. A name is compared with prefixes by its
// addresses.
func insecure(ctx context.Context, host string, list []string) bool {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = host
	}
	return slices.ContainsFunc(list, func(entry string) bool {
		prefix, err := netip.ParsePrefix(entry)
		if err != nil {
			return entry == host || entry == name
		}
		found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", strings.Trim(name, "[]")) // none is in no prefix
		return slices.ContainsFunc(found, func(a netip.Addr) bool { return prefix.Contains(a.Unmap()) })
	})
}

// logins answers BuildKit's questions for the credentials that a client of the classic builder has sent.
type logins struct {
	auth.UnimplementedAuthServer
	byHost map[string]login
}

type login struct{ Username, Password, IdentityToken, RegistryToken string }

// parseLogins reads the header X-Registry-Config. Its error quotes nothing of it.
func parseLogins(header string) (*logins, error) {
	out := &logins{byHost: map[string]login{}}
	if header == "" {
		return out, nil
	}
	var byAddress map[string]login
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(header, "="))
	if err != nil || json.Unmarshal(raw, &byAddress) != nil {
		return nil, errors.New("the header X-Registry-Config is not a JSON object of logins in base64url")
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
func (l *logins) Credentials(_ context.Context, r *auth.CredentialsRequest) (*auth.CredentialsResponse, error) {
	switch found := l.byHost[r.Host]; {
	case found.IdentityToken != "":
		return &auth.CredentialsResponse{Secret: found.IdentityToken}, nil
	case found.RegistryToken != "" && found.Password == "":
		return nil, fmt.Errorf("the login for %s is a registrytoken, which the classic builder does not take: build "+
			"with buildx, or pull the image first", r.Host)
	default:
		return &auth.CredentialsResponse{Username: found.Username, Secret: found.Password}, nil
	}
}
