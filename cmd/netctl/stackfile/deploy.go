package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/client"

	"shoal/cmd/netctl/apispec"
)

// CLI returns a command.Cli whose requests have what Config lacks, for the code that deploys Config.
func (s *Stack) CLI(docker command.Cli) command.Cli {
	return amendingCLI{docker, amending{docker.Client(), s, docker.Err(),
		&postponed{remaining: len(s.Config.Services)}}}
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
	stack    *Stack
	warnings io.Writer
	order    *postponed
}

func (s *Stack) amended(spec swarm.ServiceSpec) swarm.ServiceSpec {
	for _, amend := range s.amendments[spec.Name] {
		amend(&spec)
	}
	return spec
}

// pin does the client's query of the registry for a service with a platform, and reports whether the client is still to
// ask. The client would replace that platform by all those of the image.
func (a amending) pin(ctx context.Context, spec swarm.ServiceSpec, query bool, auth string) bool {
	if !query || len(spec.TaskTemplate.Placement.Platforms) == 0 {
		return query
	}
	c := spec.TaskTemplate.ContainerSpec
	found, err := a.DistributionInspect(ctx, c.Image, auth)
	if err == nil && !strings.Contains(c.Image, "@") {
		c.Image = apispec.Tagged(c.Image) + "@" + found.Descriptor.Digest.String()
	}
	return err != nil // the client fails too, and has the warning for it
}

// keep returns the specification that a service has, or its template of tasks, where that means the same as the new
// one. The managers compare field by field, so they would replace tasks for a default that is spelled out, or for
// another order of variables.
func (a amending) keep(ctx context.Context, id string, next swarm.ServiceSpec) (swarm.ServiceSpec, error) {
	current, have, err := inspect(ctx, a.APIClient, id, map[string]network.Inspect{})
	if err != nil {
		return next, err
	}
	a.warnAboutRemovedPolicy(current.Spec, next)
	// The client copies the platforms from the image only when it looks the digest up.
	image, placement := current.Spec.TaskTemplate.ContainerSpec.Image, apispec.Filled(&next.TaskTemplate.Placement)
	if strings.Contains(image, "@") && image == next.TaskTemplate.ContainerSpec.Image && len(placement.Platforms) == 0 {
		placement.Platforms = cmp.Or(current.Spec.TaskTemplate.Placement, placement).Platforms
	}
	if scales(next.Labels) && next.Mode.Replicated != nil && current.Spec.Mode.Replicated != nil {
		next.Mode = current.Spec.Mode // with a kept template, another number would count as `service scale`
	}
	changed, err := apispec.Differences(have, next)
	if err != nil {
		return next, nil // it has a wrong value, such as a name for an address, and the managers say which
	}
	below := func(part string) bool {
		return slices.ContainsFunc(changed, func(field string) bool { return strings.HasPrefix(field, part) })
	}
	if !below("EndpointSpec.") {
		next.EndpointSpec = current.Spec.EndpointSpec
	}
	if !below("TaskTemplate.") {
		next.TaskTemplate = current.Spec.TaskTemplate
	}
	if len(changed) == 0 && isImageOf(current.Spec.Labels[convert.LabelImage], image) {
		return current.Spec, nil
	}
	return next, nil
}

// isImageOf reports whether an image is what a deployment has made of the name in a file.
func isImageOf(name, image string) bool {
	return strings.HasPrefix(image+"@", apispec.Tagged(name)+"@")
}

// RestoringImages returns a client with which a deployment reverts an image that a service update has replaced. Unless
// it resolves every image, docker/cli keeps the running image if the label from the last deployment matches the file.
func RestoringImages(c client.APIClient) client.APIClient { return restoringImages{c} }

type restoringImages struct{ client.APIClient }

// ServiceList implements client.APIClient.
func (c restoringImages) ServiceList(ctx context.Context, o swarm.ServiceListOptions) ([]swarm.Service, error) {
	services, err := c.APIClient.ServiceList(ctx, o)
	for _, s := range services {
		if spec := s.Spec.TaskTemplate.ContainerSpec; spec != nil &&
			!isImageOf(s.Spec.Labels[convert.LabelImage], spec.Image) {
			delete(s.Spec.Labels, convert.LabelImage)
		}
	}
	return services, err
}

// ServiceCreate implements client.APIClient.
func (a amending) ServiceCreate(ctx context.Context, spec swarm.ServiceSpec, o swarm.ServiceCreateOptions) (
	swarm.ServiceCreateResponse, error) {
	spec = a.stack.amended(spec)
	o.QueryRegistry = a.pin(ctx, spec, o.QueryRegistry, o.EncodedRegistryAuth)
	var created swarm.ServiceCreateResponse
	err := a.order.send(spec.Name, func() (err error) {
		created, err = a.APIClient.ServiceCreate(ctx, spec, o)
		return err
	})
	created.ID = cmp.Or(created.ID, spec.Name) // docker/cli waits for the service, which may be created later
	return created, err
}

// ServiceUpdate implements client.APIClient.
func (a amending) ServiceUpdate(ctx context.Context, id string, v swarm.Version, spec swarm.ServiceSpec,
	o swarm.ServiceUpdateOptions) (swarm.ServiceUpdateResponse, error) {
	spec = a.stack.amended(spec)
	o.QueryRegistry = a.pin(ctx, spec, o.QueryRegistry, o.EncodedRegistryAuth)
	spec, err := a.keep(ctx, id, spec)
	if err != nil {
		return swarm.ServiceUpdateResponse{}, err
	}
	var updated swarm.ServiceUpdateResponse
	err = a.order.send(spec.Name, func() (err error) {
		updated, err = a.APIClient.ServiceUpdate(ctx, id, v, spec, o)
		return err
	})
	updated.Warnings = slices.DeleteFunc(updated.Warnings, func(warning string) bool { // Check has reported these
		return slices.Contains(a.stack.Notes, "service "+spec.Name+": "+warning)
	})
	return updated, err
}

// SecretCreate implements client.APIClient.
func (a amending) SecretCreate(ctx context.Context, spec swarm.SecretSpec) (swarm.SecretCreateResponse, error) {
	spec.Data = a.stack.contents["secrets"][spec.Name]
	return a.APIClient.SecretCreate(ctx, spec)
}

// SecretUpdate implements client.APIClient.
func (a amending) SecretUpdate(ctx context.Context, id string, v swarm.Version, spec swarm.SecretSpec) error {
	spec.Data = a.stack.contents["secrets"][spec.Name]
	return a.APIClient.SecretUpdate(ctx, id, v, spec)
}

// ConfigCreate implements client.APIClient.
func (a amending) ConfigCreate(ctx context.Context, spec swarm.ConfigSpec) (swarm.ConfigCreateResponse, error) {
	spec.Data = a.stack.contents["configs"][spec.Name]
	return a.APIClient.ConfigCreate(ctx, spec)
}

// ConfigUpdate implements client.APIClient.
func (a amending) ConfigUpdate(ctx context.Context, id string, v swarm.Version, spec swarm.ConfigSpec) error {
	spec.Data = a.stack.contents["configs"][spec.Name]
	return a.APIClient.ConfigUpdate(ctx, id, v, spec)
}

// NetworkCreate implements client.APIClient.
func (a amending) NetworkCreate(ctx context.Context, name string, o network.CreateOptions) (
	network.CreateResponse, error) {
	n := a.stack.networks[name]
	o.EnableIPv4, o.EnableIPv6 = n.EnableIPv4, n.EnableIPv6
	if n.Ipam.Driver != "" || len(n.Ipam.Config) > 0 {
		o.IPAM = &network.IPAM{Driver: n.Ipam.Driver, Config: poolsOf(n)}
	}
	return a.APIClient.NetworkCreate(ctx, name, o)
}

func poolsOf(n types.NetworkConfig) (pools []network.IPAMConfig) {
	for _, p := range n.Ipam.Config {
		pools = append(pools, network.IPAMConfig{
			Subnet: p.Subnet, IPRange: p.IPRange, Gateway: p.Gateway, AuxAddress: p.AuxiliaryAddresses})
	}
	return pools
}

// NetworkList implements client.APIClient. docker stack deploy passes over the networks that it finds in this list, so
// this is the place to say that one is not as the files have it.
func (a amending) NetworkList(ctx context.Context, o network.ListOptions) ([]network.Summary, error) {
	list, err := a.APIClient.NetworkList(ctx, o)
	for _, have := range list {
		if key := unmet(a.stack.networks[have.Name], have); key != "" {
			fmt.Fprintf(a.warnings, "network %s already exists, and its %s setting cannot be changed: remove and "+
				"redeploy the stack, or rename the network\n", have.Name, key)
		}
	}
	return list, err
}

// unmet returns a key of the files that a network does not fulfil, or nothing.
func unmet(want types.NetworkConfig, have network.Summary) string {
	if want.Name == "" || want.External {
		return ""
	}
	lacksPool := slices.ContainsFunc(poolsOf(want), func(w network.IPAMConfig) bool {
		return !slices.ContainsFunc(have.IPAM.Config, func(h network.IPAMConfig) bool {
			return h.Subnet == w.Subnet && h.IPRange == w.IPRange && h.Gateway == cmp.Or(w.Gateway, h.Gateway) &&
				within(w.AuxAddress, h.AuxAddress)
		})
	})
	switch {
	case want.Driver != "" && want.Driver != "bridge" && want.Driver != have.Driver:
		return "driver"
	case want.Internal != have.Internal:
		return "internal"
	case want.Attachable && !have.Attachable:
		return "attachable"
	case want.EnableIPv4 != nil && *want.EnableIPv4 != have.EnableIPv4:
		return "enable_ipv4"
	case want.EnableIPv6 != nil && *want.EnableIPv6 != have.EnableIPv6:
		return "enable_ipv6"
	case !within(want.DriverOpts, have.Options):
		return "driver_opts"
	case !within(want.Labels, policyUpdate(have.Labels, want.Labels).Labels(have.Labels)):
		return "labels"
	case lacksPool:
		return "ipam"
	}
	return ""
}

func within(some, all map[string]string) bool {
	for key, want := range some {
		if value, has := all[key]; !has || value != want {
			return false
		}
	}
	return true
}
