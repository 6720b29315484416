package dockerapi

import (
	"net/http"
	"time"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/scheduler"
	"shoal/control/store"
)

// failOverVolume starts a move that activates a standby copy, or returns the same move if it is still undecided.
func (a *API) failOverVolume(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	if a.cfg.Lifecycle.Info().Error == api.TextNoLeader { // the last known state may show the lost node as up
		return api.Errorf(api.Unavailable, "a failover requires a leader: start the managers that are down, or run "+
			"`netctl install --recover USER@HOST` for a remaining manager if they are permanently lost")
	}
	q, id := r.URL.Query(), api.NewID()
	var status api.VolumeMoveStatus
	err := a.change(r.Context(), func(v *store.View) (ops []api.Op, _ error) {
		s, fromID, err := localvolumes.FindFailover(v, q.Get("name"), q.Get("from"), q.Get("standby"))
		if err != nil {
			return nil, err
		}
		m := localvolumes.FindMove(v, q.Get("name"), fromID)
		if m == nil || !m.Failover || m.Standby != s.ID {
			if m, err = localvolumes.NewFailover(v, id, s, fromID); err != nil {
				return nil, err
			}
			ops = []api.Op{api.Create(m)}
		}
		standby := localvolumes.StandbyStatus(time.Now(), v, s)
		status = localvolumes.Status(v, m)
		status.Standby, status.Warning = &standby, localvolumes.FailoverWarning(v, scheduler.Load(v), m)
		if wire.Bool(r, "dry-run") {
			status.ID, ops = "", nil
		}
		return ops, nil
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, status)
}
