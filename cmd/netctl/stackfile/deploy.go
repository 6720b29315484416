package stackfile

import (
	"context"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/client"
)

// CLI returns a command.Cli whose requests have what Config lacks, for the code that deploys Config under a name.
func (s *Stack) CLI(docker command.Cli, name string) command.Cli {
	return amendingCLI{docker, amending{docker.Client(), s, name + "_"}}
}

type amendingCLI struct {
	command.Cli
	client amending
}

// Client implements command.Cli.
func (c amendingCLI) Client() client.APIClient { return c.client }

// amending completes the requests of docker stack deploy.
type amending struct {
	client.APIClient
	stack  *Stack
	prefix string
}

// named returns what a map has for an object of the stack, which has a name of its own or the stack's prefix.
func named[T any](m map[string]T, name, prefix string) T {
	if value, has := m[strings.TrimPrefix(name, prefix)]; has {
		return value
	}
	return m[name]
}

func (a amending) service(spec swarm.ServiceSpec) swarm.ServiceSpec {
	for _, amend := range named(a.stack.amendments, spec.Name, a.prefix) {
		amend(&spec)
	}
	return spec
}

func (a amending) content(section, name string, fromFile []byte) []byte {
	if len(fromFile) > 0 {
		return fromFile
	}
	return named(a.stack.contents[section], name, a.prefix)
}

// ServiceCreate implements client.APIClient.
func (a amending) ServiceCreate(ctx context.Context, spec swarm.ServiceSpec, o swarm.ServiceCreateOptions) (
	swarm.ServiceCreateResponse, error) {
	return a.APIClient.ServiceCreate(ctx, a.service(spec), o)
}

// ServiceUpdate implements client.APIClient.
func (a amending) ServiceUpdate(ctx context.Context, id string, v swarm.Version, spec swarm.ServiceSpec,
	o swarm.ServiceUpdateOptions) (swarm.ServiceUpdateResponse, error) {
	return a.APIClient.ServiceUpdate(ctx, id, v, a.service(spec), o)
}

// SecretCreate implements client.APIClient.
func (a amending) SecretCreate(ctx context.Context, spec swarm.SecretSpec) (swarm.SecretCreateResponse, error) {
	spec.Data = a.content("secrets", spec.Name, spec.Data)
	return a.APIClient.SecretCreate(ctx, spec)
}

// SecretUpdate implements client.APIClient.
func (a amending) SecretUpdate(ctx context.Context, id string, v swarm.Version, spec swarm.SecretSpec) error {
	spec.Data = a.content("secrets", spec.Name, spec.Data)
	return a.APIClient.SecretUpdate(ctx, id, v, spec)
}

// ConfigCreate implements client.APIClient.
func (a amending) ConfigCreate(ctx context.Context, spec swarm.ConfigSpec) (swarm.ConfigCreateResponse, error) {
	spec.Data = a.content("configs", spec.Name, spec.Data)
	return a.APIClient.ConfigCreate(ctx, spec)
}

// ConfigUpdate implements client.APIClient.
func (a amending) ConfigUpdate(ctx context.Context, id string, v swarm.Version, spec swarm.ConfigSpec) error {
	spec.Data = a.content("configs", spec.Name, spec.Data)
	return a.APIClient.ConfigUpdate(ctx, id, v, spec)
}

// NetworkCreate implements client.APIClient.
func (a amending) NetworkCreate(ctx context.Context, name string, o network.CreateOptions) (
	network.CreateResponse, error) {
	if named(a.stack.withIPv6, name, a.prefix) {
		o.EnableIPv6 = new(true)
	}
	return a.APIClient.NetworkCreate(ctx, name, o)
}
