package backup

import (
	"slices"

	"shoal/control/api"
	"shoal/control/store"
)

// missingVolumes returns the saved bindings of a service whose volumes the cluster does not have. Restoring them makes
// the service's tasks wait for the data instead of starting with an empty volume.
func missingVolumes(now, saved *store.View, service string) (missing []*api.VolumeBinding) {
	if now.Cluster().AgreedVersion().Managers < api.LocalVolumeVersion {
		return nil
	}
	for _, b := range saved.BindingsByService(service) {
		if b.Confirmed && !b.Released && len(now.Bindings(b.Volume)) == 0 && len(now.NodesWithVolume(b.Volume)) == 0 {
			missing = append(missing, &api.VolumeBinding{
				ID: b.ID, Volume: b.Volume, NodeID: b.NodeID, Hostname: b.Hostname, Claims: slices.Clone(b.Claims),
				Confirmed: true,
			})
		}
	}
	return missing
}
