package dockerapi

import (
	"maps"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/store"
)

func (a *API) mountNodes(rt *wire.Router) {
	resource[*api.Node]{
		listRoute: routes.NodeList, inspectRoute: routes.NodeInspect, removeRoute: routes.NodeRemove,
		filters: []string{"name", "id", "label", "node.label", "role", "membership"},
		list: func(v *store.View, r *http.Request, f wire.Filters) ([]any, error) {
			f.Keywords("role", "membership")
			fits, info := func(n *api.Node) bool { return nodeFits(f, n) }, a.cfg.Lifecycle.Info()
			return listed(v.Nodes(), fits, func(n *api.Node) any { return showNodeTo(r, n, info) }), checkNodeFilters(f)
		},
		inspect: func(_ *store.View, r *http.Request, n *api.Node) (any, error) {
			return showNodeTo(r, n, a.cfg.Lifecycle.Info()), nil
		},
		remove: removeNode,
	}.mount(a, rt)
	rt.Handle(routes.NodeUpdate, a.onManager(a.updateNode))
}

func checkNodeFilters(f wire.Filters) error {
	for _, role := range f["role"] {
		if role != string(swarm.NodeRoleManager) && role != string(swarm.NodeRoleWorker) {
			return api.Errorf(api.Internal, "Invalid role filter: '%s'", role)
		}
	}
	for _, m := range f["membership"] {
		if m != "accepted" && m != "pending" {
			return api.Errorf(api.Internal, "Invalid membership filter: '%s'", m)
		}
	}
	return nil
}

func nodeFits(f wire.Filters, n *api.Node) bool {
	return f.Prefix("name", n.Description.Hostname) &&
		f.Prefix("id", n.ID) &&
		f.Labels("label", n.Description.Engine.Labels) &&
		f.Labels("node.label", n.Spec.Labels) &&
		f.Exact("role", string(n.Spec.Role)) &&
		f.Exact("membership", "accepted")
}

// showNodeTo is showNode without what the caller of a request may not see.
func showNodeTo(r *http.Request, n *api.Node, info swarm.Info) swarm.Node {
	if !access.CallerOf(r.Context()).SeesNodeMessages() {
		hidden := *n
		hidden.Status.Message = ""
		n = &hidden
	}
	return showNode(n, info)
}

// showNode returns the node in the form that Docker shows. info has an error while there is no leader. Then no
// manager can tell the state of other nodes, nor which managers are reachable.
func showNode(n *api.Node, info swarm.Info) swarm.Node {
	out := n.Node
	out.Spec.Labels = nonNil(out.Spec.Labels)
	if info.Error == "" {
		return out
	}
	if n.ID != info.NodeID {
		out.Status.State, out.Status.Message = swarm.NodeStateUnknown, info.Error
	}
	if n.ManagerStatus != nil {
		out.ManagerStatus = &swarm.ManagerStatus{Reachability: swarm.ReachabilityUnknown, Addr: n.ManagerStatus.Addr}
	}
	return out
}

func (a *API) updateNode(_ http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var spec swarm.NodeSpec
	if err := wire.ReadJSON(r, &spec); err != nil {
		return err
	}
	version, err := wire.ObjectVersion(r, "node")
	if err != nil {
		return err
	}
	if spec.Role != swarm.NodeRoleManager && spec.Role != swarm.NodeRoleWorker {
		return api.Errorf(api.Invalid, "invalid Role: %q", spec.Role)
	}
	if err := api.CheckAvailability(spec.Availability); err != nil {
		return err
	}
	id, turns := "", false
	err = a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		old, n, err := updatedNode(v, vars["id"], version, spec)
		if err != nil {
			return nil, err
		}
		id, turns = n.ID, old.Spec.Role != n.Spec.Role
		return roleOps(v, old, n), nil
	})
	if err != nil || !turns {
		return err
	}
	return a.awaitRole(r.Context(), id)
}

// updatedNode returns the stored node, and a copy of it with the user's spec.
func updatedNode(v *store.View, ref string, version uint64, spec swarm.NodeSpec) (old, next *api.Node, err error) {
	if old, err = store.Find[*api.Node](v, ref); err != nil {
		return nil, nil, err
	}
	if err := checkVersion(version, old.Version, old.SpecVersion); err != nil {
		return nil, nil, err
	}
	if old.Spec.Role == swarm.NodeRoleManager && spec.Role == swarm.NodeRoleWorker {
		if err := checkDemotion(v, old); err != nil {
			return nil, nil, err
		}
	}
	if err := validate.Change(validate.NodeLabelRules, spec.Labels, old.Spec.Labels); err != nil {
		return nil, nil, err
	}
	if err := validate.LabelVersions(spec.Labels, v.Cluster(), v.Nodes); err != nil {
		return nil, nil, err
	}
	next = old.Copy()
	next.Spec = spec
	if old.Spec.Availability == swarm.NodeAvailabilityDrain && spec.Availability != swarm.NodeAvailabilityDrain {
		next.Spec.Labels = maps.Clone(spec.Labels)
		delete(next.Spec.Labels, labels.Drain) // the emergency is over: the next drain waits again
	}
	return old, next, nil
}

func removeNode(v *store.View, r *http.Request, n *api.Node) ([]api.Op, error) {
	left := n.ManagerStatus == nil && n.Status.State == swarm.NodeStateDown // it is no longer in Raft
	switch {
	case n.Spec.Role == swarm.NodeRoleManager && !left:
		return nil, api.Errorf(api.Invalid, "node %s is a cluster manager and is a member of the raft cluster. It "+
			"must be demoted to worker before removal", n.ID)
	case !wire.Bool(r, "force") && n.Status.State == swarm.NodeStateReady:
		return nil, api.Errorf(api.Invalid, "node %s is not down and can't be removed", n.ID)
	case n.ManagerStatus != nil:
		return nil, rolePending(n)
	}
	if err := localvolumes.CheckNodeRemoval(v, n); err != nil && !wire.Bool(r, "force") {
		return nil, err
	}
	return append(orphanOps(v, n.ID), api.Delete(n)), nil
}

// orphanOps marks the tasks of a removed node as orphaned, because no node will report on them again. The store refuses
// that if the node has reported on one of them meanwhile: a task that has ended stays as it ended.
func orphanOps(v *store.View, nodeID string) []api.Op {
	var ops []api.Op
	for _, t := range v.TasksByNode(nodeID) {
		if !t.Alive() {
			continue
		}
		orphan := t.Copy()
		orphan.Status = swarm.TaskStatus{
			Timestamp: time.Now(), State: swarm.TaskStateOrphaned,
			Message: "Task belonged to a node that has been deleted",
		}
		op := api.Status(orphan)
		op.IfVersion = t.Version.Index
		ops = append(ops, op)
	}
	return ops
}
