package stackfile

import (
	"cmp"
	"context"
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/cmd/netctl/apispec"
	"shoal/control/api"
)

// managers keeps what a deployment sends. The id of each object is its name. Networks, secrets and configs whose names
// begin with outer are there from the start.
type managers struct {
	client.APIClient
	services map[string]json.RawMessage
	networks map[string]network.Network
	secrets  map[string]swarm.SecretSpec
	configs  map[string]swarm.ConfigSpec
	// platforms are those of every image.
	platforms []ocispec.Platform
	nodes     []swarm.Node
}

func (m *managers) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	return client.NodeListResult{Items: m.nodes}, nil
}

func newManagers() *managers {
	return &managers{services: map[string]json.RawMessage{}, networks: map[string]network.Network{},
		secrets: map[string]swarm.SecretSpec{}, configs: map[string]swarm.ConfigSpec{}}
}

// deploy returns what the deployment prints.
func (m *managers) deploy(t *testing.T, s *Stack, resolve string) string {
	t.Helper()
	var out strings.Builder
	if _, err := s.Deploy(t.Context(), m, Options{ResolveImage: resolve, Progress: &out, Warnings: &out}); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func (*managers) Info(context.Context, client.InfoOptions) (r client.SystemInfoResult, _ error) {
	r.Info.Swarm = swarm.Info{ControlAvailable: true, Cluster: &swarm.ClusterInfo{
		DefaultAddrPool: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, SubnetSize: 24}}
	return r, nil
}

const digest = "sha256:0123456789012345678901234567890123456789012345678901234567890123"

func (m *managers) DistributionInspect(context.Context, string, client.DistributionInspectOptions) (
	found client.DistributionInspectResult, _ error) {
	found.Descriptor.Digest, found.Platforms = digest, m.platforms
	return found, nil
}

func (m *managers) ServiceList(ctx context.Context, _ client.ServiceListOptions) (r client.ServiceListResult, _ error) {
	for name := range m.services {
		found, err := m.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
		if err != nil {
			return r, err
		}
		r.Items = append(r.Items, found.Service)
	}
	return r, nil
}

func (m *managers) ServiceInspect(_ context.Context, id string, _ client.ServiceInspectOptions) (
	r client.ServiceInspectResult, err error) {
	r.Raw = []byte(`{"ID":"` + id + `","Spec":` + string(m.services[id]) + "}")
	err = json.Unmarshal(r.Raw, &r.Service)
	return r, err
}

func (m *managers) ServiceCreate(_ context.Context, o client.ServiceCreateOptions) (
	r client.ServiceCreateResult, err error) {
	m.services[o.Spec.Name], err = json.Marshal(o.Spec)
	return client.ServiceCreateResult{ID: o.Spec.Name}, err
}

func (m *managers) ServiceUpdate(_ context.Context, id string, o client.ServiceUpdateOptions) (
	r client.ServiceUpdateResult, err error) {
	m.services[id], err = json.Marshal(o.Spec)
	return r, err
}

func (m *managers) NetworkList(context.Context, client.NetworkListOptions) (r client.NetworkListResult, _ error) {
	for _, n := range m.networks {
		r.Items = append(r.Items, network.Summary{Network: n})
	}
	return r, nil
}

func (m *managers) NetworkInspect(_ context.Context, id string, _ client.NetworkInspectOptions) (
	r client.NetworkInspectResult, err error) {
	r.Network.Name, r.Network.Scope = id, "swarm"
	if !strings.HasPrefix(id, "outer") && id != "host" {
		r.Network.Network, err = find(m.networks, id)
	}
	return r, err
}

func (m *managers) NetworkCreate(_ context.Context, name string, o client.NetworkCreateOptions) (
	r client.NetworkCreateResult, _ error) {
	scope := "swarm"
	if api.HasParent(o.Driver) {
		scope = cmp.Or(o.Scope, "local")
	}
	m.networks[name] = network.Network{Name: name, Scope: scope, Driver: o.Driver, Internal: o.Internal,
		Attachable: o.Attachable, Options: o.Options, Labels: o.Labels, IPAM: *apispec.Filled(&o.IPAM),
		EnableIPv6: *apispec.Filled(&o.EnableIPv6), EnableIPv4: o.EnableIPv4 == nil || *o.EnableIPv4}
	return r, nil
}

func find[T any](all map[string]T, name string) (T, error) {
	if one, has := all[name]; has || strings.HasPrefix(name, "outer") {
		return one, nil
	}
	return *new(T), errdefs.ErrNotFound
}

func (m *managers) SecretInspect(_ context.Context, id string, _ client.SecretInspectOptions) (
	client.SecretInspectResult, error) {
	spec, err := find(m.secrets, id)
	return client.SecretInspectResult{Secret: swarm.Secret{ID: id, Spec: spec}}, err
}

func (m *managers) SecretCreate(_ context.Context, o client.SecretCreateOptions) (client.SecretCreateResult, error) {
	m.secrets[o.Spec.Name] = o.Spec
	return client.SecretCreateResult{ID: o.Spec.Name}, nil
}

func (m *managers) SecretUpdate(_ context.Context, id string, o client.SecretUpdateOptions) (
	r client.SecretUpdateResult, _ error) {
	m.secrets[id] = o.Spec
	return r, nil
}

func (m *managers) SecretList(_ context.Context, o client.SecretListOptions) (r client.SecretListResult, _ error) {
	for name := range o.Filters["name"] {
		if spec, err := find(m.secrets, name); err == nil {
			spec.Name = name
			r.Items = append(r.Items, swarm.Secret{ID: name, Spec: spec})
		}
	}
	return r, nil
}

func (m *managers) ConfigInspect(_ context.Context, id string, _ client.ConfigInspectOptions) (
	client.ConfigInspectResult, error) {
	spec, err := find(m.configs, id)
	return client.ConfigInspectResult{Config: swarm.Config{ID: id, Spec: spec}}, err
}

func (m *managers) ConfigCreate(_ context.Context, o client.ConfigCreateOptions) (client.ConfigCreateResult, error) {
	m.configs[o.Spec.Name] = o.Spec
	return client.ConfigCreateResult{ID: o.Spec.Name}, nil
}

func (m *managers) ConfigUpdate(_ context.Context, id string, o client.ConfigUpdateOptions) (
	r client.ConfigUpdateResult, _ error) {
	m.configs[id] = o.Spec
	return r, nil
}

func (m *managers) ConfigList(_ context.Context, o client.ConfigListOptions) (r client.ConfigListResult, _ error) {
	for name := range o.Filters["name"] {
		if spec, err := find(m.configs, name); err == nil {
			spec.Name = name
			r.Items = append(r.Items, swarm.Config{ID: name, Spec: spec})
		}
	}
	return r, nil
}
