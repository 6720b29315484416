package stackfile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	oldtypes "github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	dockerclient "github.com/moby/moby/client"

	"shoal/cmd/netctl/apispec"
	"shoal/cmd/netctl/client"
	"shoal/control/api"
)

// ErrNotValidated means that the managers could not check a stack, which may be valid.
var ErrNotValidated = errors.New("validate the stack")

// Check lets the managers validate the whole deployment, and changes nothing. It adds a note if the daemon cannot do
// that, because it is an older release or because the user may only read.
func (s *Stack) Check(ctx context.Context, c dockerclient.APIClient, daemon client.Client, prune bool) error {
	s.daemon = &daemon
	r := &recorder{}
	if err := s.deployment(c, Options{ResolveImage: ResolveNever, Prune: prune}, r).run(ctx); err != nil {
		return err
	}
	if err := s.recordUnselected(ctx, c, r); err != nil {
		return err
	}
	body, err := r.body()
	if err != nil {
		return err
	}
	result, err := client.StackCheck.Send(ctx, daemon, url.Values{"unselected": s.unselected()}, body)
	switch status := client.StatusOf(err); {
	case status == http.StatusNotFound:
		s.Notes = append(s.Notes, "the managers did not validate the stack, because that requires a newer shoald")
	case status == http.StatusForbidden:
		s.Notes = append(s.Notes, "the managers did not validate the stack, because that requires the admin or "+
			"deployer role")
	case err != nil:
		return fmt.Errorf("%w: %w", ErrNotValidated, err)
	case len(result.Losses) > 0:
		return &LossError{&rejection{"the deployment would lose data", result.Errors}, result.Losses}
	}
	if !prune && (s.projectMode || len(result.Errors) > 0) { // a renamed service conflicts with its old ports
		if err := s.noteOrphans(ctx, c); err != nil {
			return err
		}
	}
	if len(result.Errors) > 0 {
		return &rejection{"the managers rejected the stack", result.Errors}
	}
	s.sharers = result.Sharers
	if result.RecordsDeployments {
		s.deploymentID = api.NewID()
	}
	for name, a := range s.archives {
		a.id = cmp.Or(result.Archives[name], a.id)
	}
	s.Notes = append(s.Notes, result.Warnings...)
	return nil
}

// unselected returns the services that are in the files, but not in this deployment.
func (s *Stack) unselected() (names []string) {
	for _, key := range s.declared {
		if !slices.ContainsFunc(s.Config.Services, func(c oldtypes.ServiceConfig) bool { return c.Name == key }) ||
			s.isOneOff(s.nameOf(key, "")) {
			names = append(names, s.nameOf(key, ""))
		}
	}
	return names
}

// recordUnselected adds a step that changes nothing for each running service that is in the files, but not in this
// deployment. The managers would otherwise suspect that the service has been renamed.
func (s *Stack) recordUnselected(ctx context.Context, c dockerclient.APIClient, r *recorder) error {
	if len(s.declared) == 0 {
		return nil
	}
	running, err := listServices(ctx, c, s.name)
	for _, have := range running {
		name := have.Spec.Name
		if slices.Contains(s.declared, s.namespace().Descope(name)) && !slices.ContainsFunc(r.steps,
			func(step api.StackStep) bool { return step.Kind == api.KindService && step.Name == name }) {
			err = errors.Join(err, r.record(api.KindService, name, have.Spec))
		}
	}
	return err
}

// recorder is the target that collects the changes for the managers' check.
type recorder struct{ steps []api.StackStep }

func (r *recorder) record(kind api.Kind, name string, spec any) error {
	raw, err := json.Marshal(spec)
	r.steps = append(r.steps, api.StackStep{Kind: kind, Name: name, Spec: raw})
	return err
}

// body returns the steps with the removals first, and each object before the services that use it.
func (r *recorder) body() ([]byte, error) {
	order := []api.Kind{api.KindNetwork, api.KindSecret, api.KindConfig, api.KindService}
	apispec.SortBy(r.steps, func(s api.StackStep) string {
		return fmt.Sprint(s.Spec != nil, slices.Index(order, s.Kind), s.Name)
	})
	var body bytes.Buffer
	for _, step := range r.steps {
		if err := json.NewEncoder(&body).Encode(step); err != nil {
			return nil, err
		}
	}
	return body.Bytes(), nil
}

func (r *recorder) removeService(_ context.Context, have swarm.Service) error {
	r.steps = append(r.steps, api.StackStep{Kind: api.KindService, Name: have.Spec.Name})
	return nil
}

func (r *recorder) createNetwork(_ context.Context, name string, o dockerclient.NetworkCreateOptions) error {
	return r.record(api.KindNetwork, name, network.CreateRequest{Name: name, Driver: o.Driver, Options: o.Options,
		Labels: o.Labels, Internal: o.Internal, Attachable: o.Attachable, IPAM: o.IPAM, EnableIPv4: o.EnableIPv4,
		EnableIPv6: o.EnableIPv6, Scope: o.Scope})
}

func (r *recorder) updateNetwork(_ context.Context, have network.Network, update api.NetworkUpdate) error {
	raw, err := json.Marshal(update)
	r.steps = append(r.steps, api.StackStep{Kind: api.KindNetwork, Name: have.Name, Spec: raw, Update: true})
	return err
}

func (r *recorder) putSecret(_ context.Context, _ *swarm.Secret, spec swarm.SecretSpec) error {
	return r.record(api.KindSecret, spec.Name, spec)
}

func (r *recorder) putConfig(_ context.Context, _ *swarm.Config, spec swarm.ConfigSpec) error {
	return r.record(api.KindConfig, spec.Name, spec)
}

func (r *recorder) putService(_ context.Context, c serviceChange) error {
	spec, err := c.request()
	if err != nil {
		return err
	}
	return r.record(api.KindService, spec.Name, spec)
}
