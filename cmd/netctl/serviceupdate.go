package main

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/opts"
	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// serviceCommand returns docker/cli's command "service", with an API client that works around bugs in the flags of its
// subcommand "update".
func serviceCommand(docker command.Cli) *cobra.Command {
	wrapped := &serviceCLI{Cli: docker}
	cmd := service.NewServiceCommand(wrapped)
	wrapped.updateFlags = subcommand(cmd, "update").Flags()
	return cmd
}

type serviceCLI struct {
	command.Cli
	updateFlags *pflag.FlagSet
}

// Client implements command.Cli.
func (c *serviceCLI) Client() client.APIClient { return serviceClient{c.Cli.Client(), c.updateFlags} }

type serviceClient struct {
	client.APIClient
	updateFlags *pflag.FlagSet
}

// ServiceInspectWithRaw implements client.APIClient. A service from another API client may have no placement, and
// docker/cli would then crash on --replicas-max-per-node.
func (c serviceClient) ServiceInspectWithRaw(ctx context.Context, id string, options swarm.ServiceInspectOptions,
) (swarm.Service, []byte, error) {
	s, raw, err := c.APIClient.ServiceInspectWithRaw(ctx, id, options)
	if c.updateFlags.Changed("replicas-max-per-node") && s.Spec.TaskTemplate.Placement == nil {
		s.Spec.TaskTemplate.Placement = &swarm.Placement{}
	}
	return s, raw, err
}

// ServiceUpdate implements client.APIClient.
func (c serviceClient) ServiceUpdate(ctx context.Context, id string, version swarm.Version, spec swarm.ServiceSpec,
	options swarm.ServiceUpdateOptions,
) (swarm.ServiceUpdateResponse, error) {
	if err := applyIgnoredFlags(c.updateFlags, &spec); err != nil {
		return swarm.ServiceUpdateResponse{}, err
	}
	return c.APIClient.ServiceUpdate(ctx, id, version, spec, options)
}

// applyIgnoredFlags applies the flags that docker/cli accepts but ignores. It returns the errors of "service create".
func applyIgnoredFlags(flags *pflag.FlagSet, spec *swarm.ServiceSpec) error {
	if f := flags.Lookup("max-concurrent"); f.Changed {
		if spec.Mode.ReplicatedJob == nil {
			return errors.New("max-concurrent can only be used with replicated-job mode")
		}
		spec.Mode.ReplicatedJob.MaxConcurrent = f.Value.(*service.Uint64Opt).Value()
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
