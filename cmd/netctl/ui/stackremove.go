package ui

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	stackoptions "github.com/docker/cli/cli/command/stack/options"
	stackswarm "github.com/docker/cli/cli/command/stack/swarm"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/docker/api/types/network"

	"shoal/cmd/netctl/client"
	"shoal/cmd/netctl/stackfile"
	"shoal/control/api"
	"shoal/control/api/routes"
)

type stackObject struct{ Stack, Kind, Name string }

// stackObjects lists the networks, secrets and configs of all stacks. The browser already knows the services.
func stackObjects(r *http.Request, d daemon) (any, error) {
	ctx, inStack := r.Context(), url.Values{"filters": {`{"label":["` + convert.LabelNamespace + `"]}`}}
	var networks []network.Summary
	if err := d.get(ctx, routes.NetworkList, inStack, &networks); err != nil {
		return nil, fmt.Errorf("list the networks of stacks: %w", err)
	}
	objects := []stackObject{}
	for _, n := range networks {
		objects = append(objects, stackObject{n.Labels[convert.LabelNamespace], "network", n.Name})
	}
	lists := map[string]*routes.Route{"secret": routes.SecretList, "config": routes.ConfigList}
	for _, kind := range []string{"secret", "config"} {
		list, err := d.fileSummaries(ctx, lists[kind], inStack)
		if err != nil {
			return nil, fmt.Errorf("list the %ss of stacks: %w", kind, err)
		}
		for _, f := range list {
			objects = append(objects, stackObject{f.Spec.Labels[convert.LabelNamespace], kind, f.Spec.Name})
		}
	}
	user, err := d.whoami(ctx)
	return slices.DeleteFunc(objects, func(o stackObject) bool { // a deployer also sees the networks shared with it
		return o.Stack == "" || user.Role == api.RoleDeployer && !slices.Contains(user.Stacks, o.Stack)
	}), err
}

// removeStack runs the code of netctl stack rm. The name is in the query, because a label can contain slashes.
func removeStack(r *http.Request, d daemon) (any, error) {
	name := r.URL.Query().Get("name")
	if name == "" {
		return nil, refusef(http.StatusBadRequest, "specify the stack with the parameter name")
	}
	c, err := clientOf(d)
	if err != nil {
		return nil, err
	}
	ctx, cancel := uninterrupted(r.Context())
	defer cancel()
	var failed failures
	options := stackoptions.Remove{Namespaces: []string{name}, Detach: true}
	err = stackswarm.RunRemove(ctx, stackfile.Client(c, &failed), options)
	if len(failed) > 0 {
		err = errors.New(strings.Join(append(failed, "Fix the cause, and remove the stack again."), "\n"))
	}
	return struct{}{}, err
}

// failures keeps the errors that docker/cli prints for single objects. Its result does not contain their causes.
type failures []string

// Write implements io.Writer.
func (f *failures) Write(p []byte) (int, error) {
	if text := string(p); strings.HasPrefix(text, "Failed") {
		*f = append(*f, client.WithoutDockerPrefix(text))
	}
	return len(p), nil
}
