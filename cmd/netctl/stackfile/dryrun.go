package stackfile

import (
	"context"
	"slices"
	"strings"

	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/client"

	"shoal/cmd/netctl/apispec"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
)

// rehearsal is a client that reads from the managers, and notes what docker stack deploy would send to them. So a plan
// comes from the very code that deploys. The id of an object that it has not made is the object's name.
type rehearsal struct {
	client.APIClient
	plan    Plan
	stack   string
	secrets []swarm.Secret
	configs []swarm.Config
}

// ServiceCreate implements client.APIClient.
func (r *rehearsal) ServiceCreate(_ context.Context, spec swarm.ServiceSpec, _ swarm.ServiceCreateOptions) (
	swarm.ServiceCreateResponse, error) {
	if _, err := labels.Parse(spec.Labels); err != nil {
		return swarm.ServiceCreateResponse{}, err
	}
	text, _, err := r.serviceText(spec)
	r.plan.add(Change{Kind: "service", Name: spec.Name, Action: "create"}, "", text)
	return swarm.ServiceCreateResponse{ID: spec.Name}, err
}

// ServiceUpdate implements client.APIClient.
func (r *rehearsal) ServiceUpdate(ctx context.Context, id string, _ swarm.Version, spec swarm.ServiceSpec,
	o swarm.ServiceUpdateOptions) (none swarm.ServiceUpdateResponse, _ error) {
	networks := map[string]network.Inspect{}
	current, have, err := inspect(ctx, r.APIClient, id, networks)
	if err == nil {
		err = validate.Change(func(r *validate.Violations, labels map[string]string) {
			validate.ServiceLabelRules(r,
				labels)
		},
			spec.Labels, current.Spec.Labels)
	}
	if err != nil {
		return none, err
	}
	for name, n := range networks { // a template that is kept has their ids
		for i, place := range spec.TaskTemplate.Networks {
			if place.Target == n.ID {
				spec.TaskTemplate.Networks[i].Target = name
			}
		}
	}
	if o.QueryRegistry {
		r.resolve(ctx, &spec.TaskTemplate, o.EncodedRegistryAuth)
	}
	return none, r.compareService(have, current.Spec, spec)
}

// resolve pins an image as the client does within its request. Like that, it keeps the name if the registry fails.
func (r *rehearsal) resolve(ctx context.Context, t *swarm.TaskSpec, auth string) {
	found, err := r.DistributionInspect(ctx, t.ContainerSpec.Image, auth)
	if err != nil {
		return
	}
	if !strings.Contains(t.ContainerSpec.Image, "@") {
		t.ContainerSpec.Image = apispec.Tagged(t.ContainerSpec.Image) + "@" + found.Descriptor.Digest.String()
	}
	p := apispec.Filled(&t.Placement)
	p.Platforms = nil
	for _, one := range found.Platforms {
		if strings.EqualFold(one.Architecture, "arm") {
			one.Architecture = ""
		}
		p.Platforms = append(p.Platforms, swarm.Platform{Architecture: one.Architecture, OS: one.OS})
	}
}

// ServiceRemove implements client.APIClient. Stack.Plan lists the services that the files lack.
func (*rehearsal) ServiceRemove(context.Context, string) error { return nil }

// NetworkCreate implements client.APIClient.
func (r *rehearsal) NetworkCreate(_ context.Context, name string, o network.CreateOptions) (
	network.CreateResponse, error) {
	text, err := r.networkText(network.Inspect{Name: name, Driver: o.Driver, Options: o.Options, Labels: o.Labels,
		Internal: o.Internal, Attachable: o.Attachable, IPAM: *apispec.Filled(&o.IPAM),
		EnableIPv4: o.EnableIPv4 == nil || *o.EnableIPv4, EnableIPv6: *apispec.Filled(&o.EnableIPv6)})
	r.plan.add(Change{Kind: "network", Name: name, Action: "create"}, "", text)
	return network.CreateResponse{ID: name}, err
}

// NetworkList implements client.APIClient. A deployment keeps an existing network, unless updateNetwork changes it.
func (r *rehearsal) NetworkList(ctx context.Context, o network.ListOptions) ([]network.Summary, error) {
	list, err := r.APIClient.NetworkList(ctx, o)
	for _, n := range list {
		if !slices.ContainsFunc(r.plan.Changes, isChangeOf("network", n.Name)) {
			r.plan.add(Change{Kind: "network", Name: n.Name, Action: "keep"}, "", "")
		}
	}
	return list, err
}

// SecretCreate implements client.APIClient.
func (r *rehearsal) SecretCreate(_ context.Context, spec swarm.SecretSpec) (swarm.SecretCreateResponse, error) {
	r.secrets = append(r.secrets, swarm.Secret{ID: spec.Name, Spec: swarm.SecretSpec{Annotations: spec.Annotations}})
	return swarm.SecretCreateResponse{ID: spec.Name}, r.compareFile("secret", nil, withoutContent(spec))
}

// SecretUpdate implements client.APIClient.
func (r *rehearsal) SecretUpdate(ctx context.Context, id string, _ swarm.Version, spec swarm.SecretSpec) error {
	have, _, err := r.SecretInspectWithRaw(ctx, id)
	if err != nil {
		return err
	}
	r.plan.Notes = append(r.plan.Notes, "secret "+spec.Name+": the content cannot be compared. If it has changed, "+
		otherContent(spec.Labels))
	return r.compareFile("secret", new(withoutContent(have.Spec)), withoutContent(spec))
}

// withoutContent returns what a plan may show of a secret.
func withoutContent(s swarm.SecretSpec) swarm.ConfigSpec {
	return swarm.ConfigSpec{Annotations: s.Annotations, Templating: s.Templating}
}

// SecretList implements client.APIClient.
func (r *rehearsal) SecretList(ctx context.Context, o swarm.SecretListOptions) ([]swarm.Secret, error) {
	list, err := r.APIClient.SecretList(ctx, o)
	return append(list, r.secrets...), err
}

// ConfigCreate implements client.APIClient.
func (r *rehearsal) ConfigCreate(_ context.Context, spec swarm.ConfigSpec) (swarm.ConfigCreateResponse, error) {
	r.configs = append(r.configs, swarm.Config{ID: spec.Name, Spec: spec})
	return swarm.ConfigCreateResponse{ID: spec.Name}, r.compareFile("config", nil, spec)
}

// ConfigUpdate implements client.APIClient.
func (r *rehearsal) ConfigUpdate(ctx context.Context, id string, _ swarm.Version, spec swarm.ConfigSpec) error {
	have, _, err := r.ConfigInspectWithRaw(ctx, id)
	if err != nil {
		return err
	}
	if !slices.Equal(have.Spec.Data, spec.Data) {
		r.plan.Notes = append(r.plan.Notes, "config "+spec.Name+": the content has changed, so "+
			otherContent(spec.Labels))
	}
	return r.compareFile("config", &have.Spec, spec)
}

// ConfigList implements client.APIClient.
func (r *rehearsal) ConfigList(ctx context.Context, o swarm.ConfigListOptions) ([]swarm.Config, error) {
	list, err := r.APIClient.ConfigList(ctx, o)
	return append(list, r.configs...), err
}
