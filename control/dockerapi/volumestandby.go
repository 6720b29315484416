package dockerapi

import (
	"net/http"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/scheduler"
	"shoal/control/store"
)

// listStandbys lists all standby copies, or those of the volume in the parameter name.
func (a *API) listStandbys(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	v, name, list := a.store().View(), r.URL.Query().Get("name"), []api.StandbyStatus{}
	for _, s := range store.All[*api.VolumeStandby](v) {
		if !s.Discard && (name == "" || slices.Contains(s.Volumes, name)) {
			list = append(list, localvolumes.StandbyStatus(time.Now(), v, s))
		}
	}
	return wire.WriteJSON(w, http.StatusOK, list)
}

// syncStandby requests a round. The response has no ID if the request has only accepted an older volume.
func (a *API) syncStandby(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	name := r.URL.Query().Get("name")
	var status api.StandbyStatus
	err := a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		fromID, err := localvolumes.FindCopy(v, name, r.URL.Query().Get("from"))
		if err != nil {
			return nil, err
		}
		request := localvolumes.RoundRequest{Volume: name, FromID: fromID, AcceptOlder: wire.Bool(r, "accept-older")}
		s, ops, err := localvolumes.RequestRound(time.Now(), v, scheduler.Load(v), store.All[*api.VolumeStandby](v),
			api.NewID, request)
		status = api.StandbyStatus{}
		if s != nil {
			status = localvolumes.StandbyStatus(time.Now(), v, s)
		}
		return ops, err
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, status)
}

func (a *API) removeStandby(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	err := a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		s := store.Get[*api.VolumeStandby](v, vars["id"])
		if s == nil {
			return nil, api.Errorf(api.NotFound, "standby copy %s not found", vars["id"])
		}
		return localvolumes.DiscardStandby(v, s)
	})
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

// standbyRows returns a row for each volume of the standby copies that a node keeps.
func standbyRows(v *store.View, nodeID string) (rows []api.VolumeCopy) {
	for _, s := range v.StandbysByNode(nodeID) {
		if s.To != nodeID || s.Discard {
			continue
		}
		status, size := localvolumes.StandbyStatus(time.Now(), v, s), int64(-1)
		if len(s.Volumes) == 1 && !status.Time.IsZero() { // a node reports only the total of a group
			size = v.Node(nodeID).StandbyReport(s.ID).Size
		}
		for _, volume := range s.Volumes {
			rows = append(rows, api.VolumeCopy{Name: volume, NodeID: nodeID, Hostname: status.To, Size: size,
				Services: []string{}, Status: "standby", Standby: &status})
		}
	}
	return rows
}

// markStandby marks the owners of the problems of a standby copy, which may be nil.
func (b *board) markStandby(s *api.VolumeStandby) {
	if s == nil {
		return
	}
	b.stale[api.KeyOf(s)], b.stale[nodeKey(s.From)] = true, true
	for _, volume := range s.Volumes {
		for _, binding := range b.view.Bindings(volume) {
			for _, c := range binding.Claims {
				if service := b.view.ServiceByName(c.Service); service != nil {
					b.stale[api.KeyOf(service)] = true
				}
			}
		}
	}
}
