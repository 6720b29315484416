package stackfile

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	stackoptions "github.com/docker/cli/cli/command/stack/options"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/registry"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/api/types/system"
	"github.com/docker/docker/client"

	"shoal/cmd/netctl/apispec"
)

// managers keeps what a deployment sends. The id of each object is its name. Networks, secrets and configs whose names
// begin with outer are there from the start.
type managers struct {
	client.APIClient
	services map[string]json.RawMessage
	networks map[string]network.Inspect
	secrets  map[string]swarm.SecretSpec
	configs  map[string]swarm.ConfigSpec
}

func newManagers() *managers {
	return &managers{services: map[string]json.RawMessage{}, networks: map[string]network.Inspect{},
		secrets: map[string]swarm.SecretSpec{}, configs: map[string]swarm.ConfigSpec{}}
}

// deploy runs the code of docker stack deploy, and returns what that prints.
func (m *managers) deploy(t *testing.T, s *Stack, resolve string) string {
	t.Helper()
	var out strings.Builder
	if err := s.Deploy(t.Context(), Client(m, &out), stackoptions.Deploy{ResolveImage: resolve}); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func (*managers) ClientVersion() string { return "1.51" }

func (*managers) Info(context.Context) (system.Info, error) {
	return system.Info{Swarm: swarm.Info{ControlAvailable: true,
		Cluster: &swarm.ClusterInfo{DefaultAddrPool: []string{"10.0.0.0/8"}, SubnetSize: 24}}}, nil
}

const digest = "sha256:0123456789012345678901234567890123456789012345678901234567890123"

func (*managers) DistributionInspect(context.Context, string, string) (found registry.DistributionInspect, _ error) {
	found.Descriptor.Digest = digest
	return found, nil
}

func (m *managers) ServiceList(ctx context.Context, _ swarm.ServiceListOptions) (list []swarm.Service, _ error) {
	for name := range m.services {
		s, _, err := m.ServiceInspectWithRaw(ctx, name, swarm.ServiceInspectOptions{})
		if err != nil {
			return nil, err
		}
		list = append(list, s)
	}
	return list, nil
}

func (m *managers) ServiceInspectWithRaw(_ context.Context, id string, _ swarm.ServiceInspectOptions) (
	s swarm.Service, raw []byte, err error) {
	raw = []byte(`{"ID":"` + id + `","Spec":` + string(m.services[id]) + "}")
	return s, raw, json.Unmarshal(raw, &s)
}

func (m *managers) ServiceCreate(_ context.Context, spec swarm.ServiceSpec, o swarm.ServiceCreateOptions) (
	r swarm.ServiceCreateResponse, err error) {
	if o.QueryRegistry { // as the client does
		spec.TaskTemplate.Placement.Platforms = []swarm.Platform{{OS: "linux"}, {OS: "windows"}}
	}
	m.services[spec.Name], err = json.Marshal(spec)
	return r, err
}

func (m *managers) ServiceUpdate(_ context.Context, id string, _ swarm.Version, spec swarm.ServiceSpec,
	_ swarm.ServiceUpdateOptions) (r swarm.ServiceUpdateResponse, err error) {
	m.services[id], err = json.Marshal(spec)
	return r, err
}

func (m *managers) NetworkList(context.Context, network.ListOptions) (list []network.Summary, _ error) {
	for _, n := range m.networks {
		list = append(list, n)
	}
	return list, nil
}

func (m *managers) NetworkInspect(_ context.Context, id string, _ network.InspectOptions) (network.Inspect, error) {
	if strings.HasPrefix(id, "outer") || id == "host" {
		return network.Inspect{Name: id, Scope: "swarm"}, nil
	}
	return find(m.networks, id)
}

func (m *managers) NetworkCreate(_ context.Context, name string, o network.CreateOptions) (
	r network.CreateResponse, _ error) {
	n := network.Inspect{Name: name, Scope: "swarm", Driver: o.Driver, Internal: o.Internal, Attachable: o.Attachable,
		Options: o.Options, Labels: o.Labels, IPAM: *apispec.Filled(&o.IPAM),
		EnableIPv6: *apispec.Filled(&o.EnableIPv6),
		EnableIPv4: o.EnableIPv4 == nil || *o.EnableIPv4}
	m.networks[name] = n
	return r, nil
}

func find[T any](all map[string]T, name string) (T, error) {
	if one, has := all[name]; has || strings.HasPrefix(name, "outer") {
		return one, nil
	}
	return *new(T), errdefs.ErrNotFound
}

func (m *managers) SecretInspectWithRaw(_ context.Context, id string) (swarm.Secret, []byte, error) {
	spec, err := find(m.secrets, id)
	return swarm.Secret{ID: id, Spec: spec}, nil, err
}

func (m *managers) ConfigInspectWithRaw(_ context.Context, id string) (swarm.Config, []byte, error) {
	spec, err := find(m.configs, id)
	return swarm.Config{ID: id, Spec: spec}, nil, err
}

func (m *managers) SecretCreate(_ context.Context, spec swarm.SecretSpec) (r swarm.SecretCreateResponse, _ error) {
	m.secrets[spec.Name] = spec
	return r, nil
}

func (m *managers) ConfigCreate(_ context.Context, spec swarm.ConfigSpec) (r swarm.ConfigCreateResponse, _ error) {
	m.configs[spec.Name] = spec
	return r, nil
}

func (m *managers) SecretUpdate(_ context.Context, id string, _ swarm.Version, spec swarm.SecretSpec) error {
	m.secrets[id] = spec
	return nil
}

func (m *managers) ConfigUpdate(_ context.Context, id string, _ swarm.Version, spec swarm.ConfigSpec) error {
	m.configs[id] = spec
	return nil
}

func (m *managers) SecretList(_ context.Context, o swarm.SecretListOptions) (list []swarm.Secret, _ error) {
	for _, name := range o.Filters.Get("name") {
		if spec, err := find(m.secrets, name); err == nil {
			spec.Name = name
			list = append(list, swarm.Secret{ID: name, Spec: spec})
		}
	}
	return list, nil
}

func (m *managers) ConfigList(_ context.Context, o swarm.ConfigListOptions) (list []swarm.Config, _ error) {
	for _, name := range o.Filters.Get("name") {
		if spec, err := find(m.configs, name); err == nil {
			spec.Name = name
			list = append(list, swarm.Config{ID: name, Spec: spec})
		}
	}
	return list, nil
}
