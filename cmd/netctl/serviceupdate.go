package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal/cmd/netctl/apispec"
)

// serviceCommand returns a separate instance of docker/cli's command "service".
func serviceCommand(docker command.Cli) *cobra.Command {
	return takeDockerCommands(docker, "service")[0]
}

// serviceCLI has an API client that works around bugs in the flags of "service update" and "service inspect".
type serviceCLI struct {
	command.Cli
	updateFlags, inspectFlags *pflag.FlagSet
}

// Client implements command.Cli.
func (c *serviceCLI) Client() client.APIClient {
	return serviceClient{c.Cli.Client(), c.updateFlags, c.inspectFlags}
}

type serviceClient struct {
	client.APIClient
	updateFlags, inspectFlags *pflag.FlagSet
}

// ServiceInspect implements client.APIClient. A service from another API client may have no placement, and
// docker/cli would then crash on --replicas-max-per-node.
func (c serviceClient) ServiceInspect(ctx context.Context, id string, options client.ServiceInspectOptions,
) (client.ServiceInspectResult, error) {
	found, err := c.APIClient.ServiceInspect(ctx, id, options)
	if c.updateFlags.Changed("replicas-max-per-node") && found.Service.Spec.TaskTemplate.Placement == nil {
		found.Service.Spec.TaskTemplate.Placement = &swarm.Placement{}
	}
	if c.inspectFlags.Lookup("pretty").Value.String() == "true" { // docker/cli 29 would print the networks' IDs
		for i, attachment := range found.Service.Spec.TaskTemplate.Networks {
			n, err := c.NetworkInspect(ctx, attachment.Target, client.NetworkInspectOptions{Scope: "swarm"})
			if err == nil {
				found.Service.Spec.TaskTemplate.Networks[i].Target = n.Network.Name
			}
		}
	}
	return found, err
}

// ServiceUpdate implements client.APIClient.
func (c serviceClient) ServiceUpdate(ctx context.Context, id string, options client.ServiceUpdateOptions,
) (client.ServiceUpdateResult, error) {
	if err := applyIgnoredFlags(c.updateFlags, &options.Spec); err != nil {
		return client.ServiceUpdateResult{}, err
	}
	// docker/cli 29 does not request the digest of the new image, so a moved tag would not update the tasks.
	if c.updateFlags.Changed("image") && c.updateFlags.Lookup("no-resolve-image").Value.String() == "false" {
		options.QueryRegistry = true
		if image, same := c.runningImage(ctx, id, options); same {
			options.Spec.TaskTemplate.ContainerSpec.Image, options.QueryRegistry = image, false
		}
	}
	return c.APIClient.ServiceUpdate(ctx, id, options)
}

// runningImage returns the service's image, and whether the update's image resolves to it. Such an update must keep the
// stored platforms: Docker's client would shorten the list that an earlier release stored, which replaces the tasks.
// The update itself reports an unreachable daemon or registry.
func (c serviceClient) runningImage(ctx context.Context, id string, update client.ServiceUpdateOptions) (string, bool) {
	current, err := c.APIClient.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return "", false
	}
	running := current.Service.Spec.TaskTemplate.ContainerSpec.Image
	image := update.Spec.TaskTemplate.ContainerSpec.Image
	found, err := c.DistributionInspect(ctx, apispec.Tagged(image),
		client.DistributionInspectOptions{EncodedRegistryAuth: update.EncodedRegistryAuth})
	if !strings.Contains(image, "@") {
		image = apispec.Tagged(image) + "@" + found.Descriptor.Digest.String()
	}
	return running, err == nil && image == running
}

// applyIgnoredFlags applies the flags that docker/cli accepts but ignores. It returns the errors of "service create".
func applyIgnoredFlags(flags *pflag.FlagSet, spec *swarm.ServiceSpec) error {
	if f := flags.Lookup("max-concurrent"); f.Changed {
		if spec.Mode.ReplicatedJob == nil {
			return errors.New("max-concurrent can only be used with replicated-job mode")
		}
		spec.Mode.ReplicatedJob.MaxConcurrent = f.Value.(*service.Uint64Opt).Value()
	}
	if f := flags.Lookup("memory-swap"); f.Changed {
		apispec.Filled(&spec.TaskTemplate.Resources).SwapBytes = new(f.Value.(*opts.MemBytes).Value())
	}
	if value, err := flags.GetInt64("memory-swappiness"); err == nil && flags.Changed("memory-swappiness") {
		resources := apispec.Filled(&spec.TaskTemplate.Resources)
		resources.MemorySwappiness = &value
		apispec.OmitPointer(&resources.MemorySwappiness, -1)
	}
	if f := flags.Lookup("health-start-interval"); f.Changed {
		if flags.Lookup("no-healthcheck").Value.String() == "true" {
			return errors.New("--no-healthcheck conflicts with --health-* options")
		}
		check := cmp.Or(spec.TaskTemplate.ContainerSpec.Healthcheck, &container.HealthConfig{})
		if slices.Equal(check.Test, []string{"NONE"}) { // every other --health flag enables the image's check too
			check.Test = nil
		}
		check.StartInterval = *f.Value.(*opts.PositiveDurationOpt).Value()
		spec.TaskTemplate.ContainerSpec.Healthcheck = check
	}
	return nil
}
