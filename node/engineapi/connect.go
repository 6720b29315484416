package engineapi

import (
	"net/http"

	"github.com/moby/moby/api/types/network"

	"shoal/control/dockerapi/wire"
	"shoal/node/containers"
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
	c, err := a.catalog.Find(r.Context(), req.Container)
	if err != nil {
		return err
	}
	if err := c.Connect(r.Context(), to); err != nil {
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
	c, err := a.catalog.Find(r.Context(), req.Container)
	if err != nil {
		return err
	}
	if err := c.Disconnect(r.Context(), vars["id"]); err != nil {
		return err
	}
	w.WriteHeader(http.StatusOK)
	return nil
}
