package engineapi

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/containers"
	"shoal/node/runtime"
)

func (a *API) connectNetwork(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var req network.ConnectRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	to, err := containers.NewNetwork(vars["id"], req.EndpointConfig)
	if err != nil {
		return err
	}
	id, err := a.findOwn(r.Context(), req.Container, "--network-add "+vars["id"])
	if err != nil {
		return err
	}
	if err := a.cfg.Serviceless.Connect(r.Context(), id, to); err != nil {
		return err
	}
	w.WriteHeader(http.StatusOK)
	return nil
}

func (a *API) disconnectNetwork(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var req network.DisconnectRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	id, err := a.findOwn(r.Context(), req.Container, "--network-rm "+vars["id"])
	if err != nil {
		return err
	}
	if err := a.cfg.Serviceless.Disconnect(r.Context(), id, vars["id"]); err != nil {
		return err
	}
	w.WriteHeader(http.StatusOK)
	return nil
}

// findOwn returns the id of a container outside services. For one of a service it returns an error with the
// flag of docker service update that does the same for the service.
func (a *API) findOwn(ctx context.Context, ref, flag string) (string, error) {
	c, err := a.Find(ctx, ref)
	if err != nil {
		return "", err
	}
	if _, own := a.record(c.ID); !own {
		return "", api.Errorf(api.Conflict, "container %s has the networks of its service: docker service update %s %s",
			c.Name, flag, c.Labels[runtime.LabelServiceName])
	}
	return c.ID, nil
}
