package stackfile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"github.com/docker/cli/cli/command"
	stackoptions "github.com/docker/cli/cli/command/stack/options"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/swarm"

	"shoal/cmd/netctl/apispec"
	"shoal/cmd/netctl/client"
	"shoal/control/api"
)

// ErrNotValidated means that the managers could not check a stack, which may be valid.
var ErrNotValidated = errors.New("validate the stack")

// Check lets the managers validate the whole deployment, and changes nothing. It adds a note if the daemon cannot do
// that, because it is an older release or because the user may only read.
func (s *Stack) Check(ctx context.Context, docker command.Cli, daemon client.Client, prune bool) error {
	s.daemon = &daemon
	r := &recorder{rehearsal: &rehearsal{APIClient: docker.Client(), stack: s.name}}
	options := stackoptions.Deploy{ResolveImage: "never", Prune: prune}
	if err := s.Deploy(ctx, redirected{docker, r, io.Discard}, options); err != nil {
		return err
	}
	body, err := r.body()
	if err != nil {
		return err
	}
	result, err := client.StackCheck.Send(ctx, daemon, nil, body)
	switch status := client.StatusOf(err); {
	case status == http.StatusNotFound:
		s.Notes = append(s.Notes, "the managers did not validate the stack, because that requires a newer shoald")
	case status == http.StatusForbidden:
		s.Notes = append(s.Notes, "the managers did not validate the stack, because that requires the admin or "+
			"deployer role")
	case err != nil:
		return fmt.Errorf("%w: %w", ErrNotValidated, err)
	case len(result.Errors) > 0:
		return &rejection{"the managers rejected the stack", result.Errors}
	}
	s.Notes = append(s.Notes, result.Warnings...)
	return nil
}

// recorder is a client that collects the changes that docker stack deploy would request.
type recorder struct {
	*rehearsal
	steps []api.StackStep
}

func (r *recorder) record(kind api.Kind, name string, spec any) error {
	raw, err := json.Marshal(spec)
	r.steps = append(r.steps, api.StackStep{Kind: kind, Name: name, Spec: raw})
	return err
}

// body returns the steps with the removals first, and each object before the services that use it. docker/cli sends
// the objects of one kind in a random order.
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

// ServiceCreate implements client.APIClient.
func (r *recorder) ServiceCreate(_ context.Context, spec swarm.ServiceSpec, _ swarm.ServiceCreateOptions) (
	swarm.ServiceCreateResponse, error) {
	return swarm.ServiceCreateResponse{ID: spec.Name}, r.record(api.KindService, spec.Name, spec)
}

// ServiceUpdate implements client.APIClient.
func (r *recorder) ServiceUpdate(_ context.Context, _ string, _ swarm.Version, spec swarm.ServiceSpec,
	_ swarm.ServiceUpdateOptions) (swarm.ServiceUpdateResponse, error) {
	return swarm.ServiceUpdateResponse{}, r.record(api.KindService, spec.Name, spec)
}

// ServiceRemove implements client.APIClient.
func (r *recorder) ServiceRemove(ctx context.Context, id string) error {
	service, _, err := r.ServiceInspectWithRaw(ctx, id, swarm.ServiceInspectOptions{})
	if err == nil {
		r.steps = append(r.steps, api.StackStep{Kind: api.KindService, Name: service.Spec.Name})
	}
	return err
}

// NetworkCreate implements client.APIClient.
func (r *recorder) NetworkCreate(_ context.Context, name string, o network.CreateOptions) (
	network.CreateResponse, error) {
	request := network.CreateRequest{Name: name, CreateOptions: o}
	return network.CreateResponse{ID: name}, r.record(api.KindNetwork, name, request)
}

// SecretCreate implements client.APIClient.
func (r *recorder) SecretCreate(ctx context.Context, spec swarm.SecretSpec) (swarm.SecretCreateResponse, error) {
	created, err := r.rehearsal.SecretCreate(ctx, spec) // for SecretList
	return created, cmp.Or(err, r.record(api.KindSecret, spec.Name, spec))
}

// SecretUpdate implements client.APIClient.
func (r *recorder) SecretUpdate(_ context.Context, _ string, _ swarm.Version, spec swarm.SecretSpec) error {
	return r.record(api.KindSecret, spec.Name, spec)
}

// ConfigCreate implements client.APIClient.
func (r *recorder) ConfigCreate(_ context.Context, spec swarm.ConfigSpec) (swarm.ConfigCreateResponse, error) {
	r.configs = append(r.configs, swarm.Config{ID: spec.Name, Spec: spec}) // for ConfigList
	return swarm.ConfigCreateResponse{ID: spec.Name}, r.record(api.KindConfig, spec.Name, spec)
}

// ConfigUpdate implements client.APIClient.
func (r *recorder) ConfigUpdate(_ context.Context, _ string, _ swarm.Version, spec swarm.ConfigSpec) error {
	return r.record(api.KindConfig, spec.Name, spec)
}
