package backup

import (
	"slices"

	"shoal/control/api"
	"shoal/control/store"
)

// omitted lists what Merge leaves out of the backup of another cluster. It is empty for a backup of the same cluster,
// which still has these objects or has removed them on purpose.
func omitted(now, saved *store.View) (list []string) {
	old := saved.Cluster()
	if old == nil || now.Cluster() == nil || old.ID == now.Cluster().ID {
		return nil
	}
	for _, kind := range []struct {
		api.Kind
		name string
	}{
		{api.KindUser, "user"}, {api.KindNotifyTarget, "notification target"}, {api.KindVolume, "cluster volume"},
		{api.KindCertificate, "certificate"},
	} {
		for _, o := range saved.Objects(kind.Kind) {
			list = append(list, kind.name+" "+o.ObjectName())
		}
	}
	for _, n := range saved.Nodes() {
		if len(n.Spec.Labels) > 0 {
			list = append(list, "the labels of node "+n.Description.Hostname)
		}
	}
	if len(old.HTTP.InternalCA.Chain) > 0 {
		list = append(list, "the internal CA")
	}
	if saved.ServiceByName(api.UIService) != nil {
		list = append(list, "the shared web UI")
	}
	slices.Sort(list)
	return append(list, "the settings of the swarm and its HTTP proxy")
}

// Whole describes the restore of a whole cluster by the machine with the data path address.
func Whole(saved *store.View, dataPathAddr string) MergeResult {
	r := MergeResult{Unchanged: len(saved.Services()), NewTokens: true}
	for _, n := range saved.Nodes() {
		if n.DataPathAddr.String() != dataPathAddr { // see TakeOver
			r.Nodes = append(r.Nodes, n.Description.Hostname)
		}
	}
	for _, u := range store.All[*api.User](saved) {
		r.Users = append(r.Users, u.Spec.Name+" ("+string(u.Spec.Role)+")")
	}
	slices.Sort(r.Nodes)
	slices.Sort(r.Users)
	return r
}
