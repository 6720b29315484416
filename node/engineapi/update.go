package engineapi

import (
	"net/http"

	"github.com/moby/moby/api/types/container"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
)

func (a *API) renameContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	name := r.URL.Query().Get("name")
	if name == "" {
		return api.Errorf(api.Invalid, "Neither old nor new names may be empty")
	}
	c, err := a.catalog.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if err := c.Rename(r.Context(), name); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (a *API) updateContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	req, err := readUpdate(r)
	if err != nil {
		return err
	}
	c, err := a.catalog.Find(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if err := c.Update(r.Context(), req); err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, container.UpdateResponse{Warnings: []string{}})
}
