package stackfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// Deploy sends the stack and returns the IDs of its services. It does not wait for their tasks. Call Check first.
func (s *Stack) Deploy(ctx context.Context, c client.APIClient, o Options) (serviceIDs []string, err error) {
	a := &applier{stack: s, cluster: c, warnings: cmp.Or(o.Warnings, io.Discard)}
	if err = s.deployment(c, o, a).run(ctx); err == nil && len(s.named) == 0 {
		err = a.removeUnusedArchives(ctx)
	}
	return a.serviceIDs, err
}

// applier is the target that changes the cluster.
type applier struct {
	stack      *Stack
	cluster    client.APIClient
	warnings   io.Writer
	serviceIDs []string
}

func (a *applier) removeService(ctx context.Context, have swarm.Service) error {
	a.stack.pruned = have.Spec.Name
	_, err := a.cluster.ServiceRemove(ctx, have.ID, client.ServiceRemoveOptions{})
	return err
}

func (a *applier) createNetwork(ctx context.Context, name string, o client.NetworkCreateOptions) error {
	created, err := a.cluster.NetworkCreate(ctx, name, o)
	for _, warning := range created.Warning {
		fmt.Fprintf(a.warnings, "network %s: %s\n", name, warning)
	}
	return err
}

func (a *applier) updateNetwork(ctx context.Context, have network.Network, update api.NetworkUpdate) error {
	if a.stack.daemon == nil {
		return errors.New("a stack must be checked before its networks are updated")
	}
	return UpdateNetwork(ctx, *a.stack.daemon, have.ID, update)
}

func (a *applier) putSecret(ctx context.Context, have *swarm.Secret, spec swarm.SecretSpec) (err error) {
	if have == nil {
		_, err = a.cluster.SecretCreate(ctx, client.SecretCreateOptions{Spec: spec})
	} else {
		_, err = a.cluster.SecretUpdate(ctx, have.ID, client.SecretUpdateOptions{Version: have.Version, Spec: spec})
	}
	return err
}

func (a *applier) putConfig(ctx context.Context, have *swarm.Config, spec swarm.ConfigSpec) (err error) {
	if have == nil {
		_, err = a.cluster.ConfigCreate(ctx, client.ConfigCreateOptions{Spec: spec})
	} else {
		_, err = a.cluster.ConfigUpdate(ctx, have.ID, client.ConfigUpdateOptions{Version: have.Version, Spec: spec})
	}
	return err
}

func (a *applier) putService(ctx context.Context, c serviceChange) error {
	spec, err := c.request()
	if err != nil {
		return err
	}
	if a.stack.oneOff != nil && labels.IsOneOff(spec.Labels) {
		a.stack.oneOff.Job = client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: c.registryAuth}
		return nil
	}
	if c.have == nil {
		created, err := a.cluster.ServiceCreate(ctx,
			client.ServiceCreateOptions{Spec: spec, EncodedRegistryAuth: c.registryAuth})
		if err == nil {
			a.serviceIDs = append(a.serviceIDs, created.ID)
		}
		if a.stack.projectMode {
			a.warn(spec.Name, created.Warnings)
		}
		return err
	}
	updated, err := a.cluster.ServiceUpdate(ctx, c.have.ID,
		client.ServiceUpdateOptions{Version: c.have.Version, Spec: spec, EncodedRegistryAuth: c.registryAuth})
	if err != nil {
		return err
	}
	a.serviceIDs = append(a.serviceIDs, c.have.ID)
	a.warn(spec.Name, updated.Warnings)
	return nil
}

// warn prints the warnings of a response that Check has not reported.
func (a *applier) warn(service string, warnings []string) {
	for _, warning := range warnings {
		if !slices.Contains(a.stack.Notes, warning) &&
			!slices.Contains(a.stack.Notes, "service "+service+": "+warning) {
			fmt.Fprintln(a.warnings, warning)
		}
	}
}
