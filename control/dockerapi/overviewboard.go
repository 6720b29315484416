package dockerapi

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
	"shoal/control/overview"
	"shoal/control/store"
)

// entry is a row of the overview.
type entry struct {
	id string
	// owner is the object that the row belongs to. A user who sees the owner sees the row.
	owner api.Key
	// row is one of the row types of package overview, or a Problem; nil if the row is gone.
	row any
}

// boardUpdate has the rows that have changed up to a view, or all rows. Nobody changes it.
type boardUpdate struct {
	full    bool
	view    *store.View
	entries []entry
}

// board holds the rows of the overview by their owners, and makes anew only those of owners that a change concerns.
type board struct {
	view *store.View
	info swarm.Info
	rows map[api.Key]map[string]any
	// stale has the owners whose rows may be out of date.
	stale map[api.Key]bool
	// moved has the services that have changed their stack, and so who sees their rows.
	moved map[api.Key]bool
	// wakes, readNodes and awaits hold what overview.Findings says of the owners that have such a dependency.
	wakes     map[api.Key]time.Time
	readNodes map[api.Key]bool
	awaits    map[api.Key][]string
}

func nodeKey(id string) api.Key    { return api.Key{Kind: api.KindNode, ID: id} }
func serviceKey(id string) api.Key { return api.Key{Kind: api.KindService, ID: id} }

// newBoard returns a board whose rows are all stale.
func newBoard(v *store.View) *board {
	b := &board{view: v, rows: map[api.Key]map[string]any{}, stale: map[api.Key]bool{}, moved: map[api.Key]bool{},
		wakes: map[api.Key]time.Time{}, readNodes: map[api.Key]bool{}, awaits: map[api.Key][]string{}}
	b.markAll(api.KindNode)
	b.markAll(api.KindService)
	b.markAll(api.KindNetwork)
	b.markAll(api.KindAddress)
	b.markAll(api.KindNotifyTarget)
	b.markAll(api.KindCluster)
	b.markAll(api.KindVolumeStandby)
	return b
}

func (b *board) markAll(kind api.Kind) {
	for _, o := range b.view.Objects(kind) {
		b.stale[api.KeyOf(o)] = true
	}
}

// setInfo tells the board whether there is a leader.
func (b *board) setInfo(info swarm.Info) {
	if info.Error != b.info.Error {
		b.markAll(api.KindNode)
		b.markAll(api.KindAddress)
	}
	b.info = info
}

// note marks the owners that a commit concerns. It skips commits that the board's view has already.
func (b *board) note(batch store.Batch) {
	if batch.Index <= b.view.Index() {
		return
	}
	b.view = batch.View
	b.markIngress()
	for _, c := range batch.Changes {
		newest := c.New
		if newest == nil {
			newest = c.Old
		}
		switch o := newest.(type) {
		case *api.Task:
			if !o.Standalone() {
				b.markService(o.ServiceID, o.ServiceName)
			}
		case *api.Service:
			b.markService(o.ID, o.Spec.Name)
			b.markSharing(c.Old, c.New)
			if cluster := b.view.Cluster(); cluster != nil { // for overview.OfSingleServer
				b.stale[api.KeyOf(cluster)] = true
			}
			if o.Spec.Labels[labels.Backup] != "" {
				maps.Copy(b.stale, b.readNodes)
			}
			if old, ok := c.Old.(*api.Service); ok && old.Spec.Labels[api.LabelStack] != o.Spec.Labels[api.LabelStack] {
				b.moved[api.KeyOf(o)] = true
			}
		case *api.Node:
			old, _ := c.Old.(*api.Node)
			b.markNode(o.ID, c.New == nil || old == nil || !sameForServices(old, o))
			if old != nil && overview.ConnectivityCause(old) != overview.ConnectivityCause(o) {
				maps.Copy(b.stale, b.readNodes)
			}
			if c.New == nil || old == nil || !sameForAddresses(old, o) {
				b.markAll(api.KindAddress)
			}
			if old != nil && !maps.Equal(old.OutdatedVolumes, o.OutdatedVolumes) {
				for _, s := range b.view.StandbysByNode(o.ID) {
					b.markStandby(s)
				}
			}
			for _, r := range o.Standbys {
				if !reflect.DeepEqual(r, old.StandbyReport(r.ID)) {
					b.markStandby(store.Get[*api.VolumeStandby](b.view, r.ID))
				}
			}
		case *api.VolumeStandby:
			b.markStandby(o)
		case *api.Address, *api.NotifyTarget:
			b.stale[api.KeyOf(o)] = true
		case *api.Cluster:
			b.stale[api.KeyOf(o)] = true
			if old, ok := c.Old.(*api.Cluster); ok && old.AgreedVersion() != o.AgreedVersion() {
				b.markAll(api.KindService) // whether tasks start first depends on it
			}
			maps.Copy(b.stale, b.readNodes) // the default for local volumes may have changed
		case *api.Certificate:
			b.markHost(o.Name)
		case *api.Network:
			b.stale[api.KeyOf(o)] = true
			for _, s := range b.view.ServicesByNetwork(o.ID) { // they inherit its policy
				b.stale[api.KeyOf(s)] = true
			}
		case *api.VolumeBinding, *api.VolumeMove, *api.Secret: // readNodes includes the services with passwords
			maps.Copy(b.stale, b.readNodes)
		}
	}
}

func (b *board) markIngress() {
	if n := b.view.IngressNetwork(); n != nil {
		b.stale[api.KeyOf(n)] = true
	}
}

// markSharing marks the services that share a host name with a version of a service. A version may be nil.
func (b *board) markSharing(versions ...api.Object) {
	for _, version := range versions {
		if s, is := version.(*api.Service); is {
			for _, name := range labels.HTTPOf(s.Spec.Labels).Names() {
				b.markHost(name)
			}
		}
	}
}

func (b *board) markHost(name string) {
	for _, s := range b.view.ServicesByHost(name) {
		b.stale[api.KeyOf(s)] = true
	}
}

// markService marks a service, and those whose tasks wait for it.
func (b *board) markService(id, name string) {
	b.stale[serviceKey(id)] = true
	for other, names := range b.awaits {
		if slices.Contains(names, name) {
			b.stale[other] = true
		}
	}
}

// markNode marks a node, and if the change matters to services, those that have tasks there or look for a node.
func (b *board) markNode(id string, matters bool) {
	b.stale[nodeKey(id)] = true
	if !matters {
		return
	}
	maps.Copy(b.stale, b.readNodes)
	for _, t := range b.view.TasksByNode(id) {
		if !t.Standalone() {
			b.markService(t.ServiceID, t.ServiceName)
		}
	}
}

// sameForServices reports whether two versions of a node agree in all that the rows of services and tasks read.
func sameForServices(a, b *api.Node) bool {
	return a.Status.State == b.Status.State && a.Status.Addr == b.Status.Addr && reflect.DeepEqual(a.Spec, b.Spec) &&
		reflect.DeepEqual(a.Description, b.Description) && slices.Equal(unpublishedPorts(a), unpublishedPorts(b)) &&
		reflect.DeepEqual(a.Volumes, b.Volumes) && maps.Equal(a.Paths, b.Paths) &&
		slices.Equal(a.Survivors, b.Survivors)
}

// sameForAddresses reports whether two versions of a node have the same role in all elections.
func sameForAddresses(a, b *api.Node) bool {
	return a.Status.State == b.Status.State && a.Description.Hostname == b.Description.Hostname &&
		slices.Equal(a.Addresses, b.Addresses)
}

func unpublishedPorts(n *api.Node) []api.Condition {
	return slices.DeleteFunc(slices.Clone(problem.ConditionsOf(n)),
		func(c api.Condition) bool { return !problem.IsUnpublished(c) })
}

// refresh makes the rows of stale owners anew, and of those whose time has come. It returns the rows that differ.
func (b *board) refresh(now time.Time) boardUpdate {
	for owner, at := range b.wakes {
		if !now.Before(at) {
			b.stale[owner] = true
		}
	}
	u := boardUpdate{view: b.view}
	for owner := range b.stale {
		rows, found := b.rowsOf(now, owner)
		for _, p := range found.Problems {
			if was, ok := b.rows[owner][p.ID].(overview.Problem); ok {
				p.Since = was.Since // the tasks that told it leave the history
			}
			rows[p.ID] = p
		}
		u.entries = append(u.entries, b.differences(owner, rows)...)
		setOrDelete(b.rows, owner, rows, len(rows) > 0)
		setOrDelete(b.wakes, owner, found.Wake, !found.Wake.IsZero())
		setOrDelete(b.readNodes, owner, true, found.ReadsNodes)
		setOrDelete(b.awaits, owner, found.Awaits, len(found.Awaits) > 0)
	}
	b.stale, b.moved = map[api.Key]bool{}, map[api.Key]bool{} // a cleared map would still take its old time to walk
	return u
}

func setOrDelete[V any](m map[api.Key]V, k api.Key, value V, set bool) {
	if set {
		m[k] = value
	} else {
		delete(m, k)
	}
}

// rowsOf returns the rows of an owner by their ids, none if it is gone, and its problems.
func (b *board) rowsOf(now time.Time, owner api.Key) (rows map[string]any, found overview.Findings) {
	switch o := b.view.Object(owner).(type) {
	case *api.Node:
		found = overview.OfNode(now, o, b.view.Nodes)
		if o.ManagerStatus != nil && o.ManagerStatus.Leader {
			found.Problems, found.ReadsNodes = append(found.Problems, overview.OfLeader(b.view, o)...), true
		}
		if b.info.Error != "" && o.ID == b.info.NodeID { // every role sees the rows of a node
			found.Problems = append(found.Problems, overview.OfManager(now, b.info.Error))
		}
		return map[string]any{o.ID: nodeRow(o, b.info)}, found
	case *api.Address:
		if b.info.Error == "" { // without a leader, the stored reports are out of date
			return map[string]any{}, overview.OfAddress(now, o, b.view.Nodes())
		}
	case *api.Cluster:
		found = overview.OfCluster(now, o, b.view.Nodes())
		found.Problems, found.ReadsNodes = append(found.Problems, overview.OfSingleServer(b.view)...), true
		return map[string]any{}, found
	case *api.VolumeStandby:
		return map[string]any{}, overview.OfStandby(now, b.view, o)
	case *api.NotifyTarget:
		return map[string]any{}, overview.OfNotifyTarget(now, o)
	case *api.Network:
		if o.Spec.Ingress {
			return map[string]any{}, overview.OfIngress(o, alloc.UsageOf(b.view, o))
		}
		return map[string]any{}, overview.Findings{Problems: overview.OfNetworkPolicy(o)}
	case *api.Service:
		tasks, maker := b.view.TasksByService(o.ID), newTaskRows(now, b.view, o)
		rows = make(map[string]any, len(tasks)+1)
		rows[o.ID] = serviceRow(b.view, o)
		for _, t := range tasks {
			rows[t.ID] = maker.row(t)
		}
		found = overview.OfService(now, b.view, o, tasks)
		found.Problems = append(found.Problems, overview.OfServicePolicy(o, b.networksOf(o))...)
		found.Wake = orchestrate.Earlier(found.Wake, maker.wake(tasks))
	}
	return rows, found
}

func (b *board) networksOf(s *api.Service) (networks []*api.Network) {
	for _, a := range s.Spec.TaskTemplate.Networks {
		if n := b.view.Network(a.Target); n != nil {
			networks = append(networks, n)
		}
	}
	return networks
}

// differences compares the owner's new rows with those that the board has.
func (b *board) differences(owner api.Key, rows map[string]any) (entries []entry) {
	old, moved := b.rows[owner], b.moved[owner]
	for id, row := range rows {
		if moved || !sameRow(row, old[id]) {
			entries = append(entries, entry{id, owner, row})
		}
	}
	for id := range old {
		if rows[id] == nil {
			entries = append(entries, entry{id: id, owner: owner})
		}
	}
	return entries
}

func sameRow(a, b any) bool {
	if _, hasLists := a.(overview.ServiceRow); hasLists {
		return reflect.DeepEqual(a, b)
	}
	return a == b
}

// all returns every row.
func (b *board) all() boardUpdate {
	u := boardUpdate{full: true, view: b.view}
	for owner, rows := range b.rows {
		for id, row := range rows {
			u.entries = append(u.entries, entry{id, owner, row})
		}
	}
	return u
}
