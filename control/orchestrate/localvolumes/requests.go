package localvolumes

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// defaultCopies returns the nodes whose copy a command can mean without --from.
func defaultCopies(v View, volume string) []string {
	if bound := nodesOf(activeBindings(v, volume)); len(bound) > 0 {
		return bound
	}
	if unbound := unboundCopies(v, volume); len(unbound) > 0 {
		return unbound
	}
	return allCopies(v, volume)
}

// allCopies returns the nodes that have a copy, or whose copy is bound although it is missing.
func allCopies(v View, volume string) []string {
	nodes := nodesOf(activeBindings(v, volume))
	for _, n := range v.NodesWithVolume(volume) {
		if !slices.Contains(nodes, n.ID) {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// FindCopy returns the node whose copy of a volume an operator means. from is a hostname or a node ID. It may be empty
// if the volume has only one bound copy, or only one copy.
func FindCopy(v View, volume, from string) (nodeID string, err error) {
	all := allCopies(v, volume)
	if len(all) == 0 {
		return "", api.Errorf(api.NotFound, "no node has a local volume named %s: run `netctl volume ls --all-nodes` "+
			"to list the volumes", volume)
	}
	if from == "" {
		return oneOf(v, volume, defaultCopies(v, volume))
	}
	matches := slices.DeleteFunc(slices.Clone(all), func(id string) bool {
		return id != from && hostname(v, volume, id) != from
	})
	// A machine that has joined again has the hostname of the node to which the volume is still bound.
	if bound := intersect(matches, nodesOf(activeBindings(v, volume))); len(bound) > 0 {
		matches = bound
	}
	switch len(matches) {
	case 0:
		return "", api.Errorf(api.NotFound, "node %s has no local volume named %s: the volume is on %s", from, volume,
			hostnames(v, volume, all))
	case 1:
		return matches[0], nil
	}
	return "", api.Errorf(api.Invalid, "several nodes are named %s: use a node ID", from)
}

// FindExportSource is like FindCopy, but also finds a bind volume on shared storage, which any of its nodes can export.
func FindExportSource(v View, volume, from string) (nodeID string, err error) {
	if api.IsHostPath(volume) {
		return "", api.Errorf(api.Invalid, "path %s is not a volume: archive it on its node with another tool", volume)
	}
	if nodeID, err = FindCopy(v, volume, from); api.KindOf(err) != api.NotFound {
		return nodeID, err
	}
	for _, id := range sharingNodes(v, volume) {
		if !orchestrate.Down(v.Node(id)) && (from == "" || from == id || from == hostname(v, volume, id)) {
			return id, nil
		}
	}
	return "", err
}

func oneOf(v View, volume string, nodes []string) (string, error) {
	if len(nodes) > 1 {
		return "", api.Errorf(api.Invalid, "volume %s exists on several nodes (%s): select one with --from NODE",
			volume, hostnames(v, volume, nodes))
	}
	return nodes[0], nil
}

// checkIdle returns an error while a move of the volume still has work to do on the node.
func checkIdle(v View, volume, nodeID string) error {
	for _, m := range v.Moves(volume) {
		if m.Locks(nodeID, volume) || m.Undecided() && (m.From == nodeID || m.To == nodeID) ||
			m.To == nodeID && suspendsTasks(v, m, volume) {
			return api.Errorf(api.Conflict, "the move of volume %s from node %s to node %s has not finished: wait "+
				"for it, and check that both nodes are up", volume, hostname(v, volume, m.From),
				hostname(v, volume, m.To))
		}
	}
	return nil
}

// Release returns the operations that let the tasks of a copy start elsewhere. The data stays on its node.
func Release(v View, volume, nodeID string) ([]api.Op, error) {
	if err := checkIdle(v, volume, nodeID); err != nil {
		return nil, err
	}
	for _, t := range tasksUsing(v, volume, nodeID) {
		if t.ShouldRun() && !orchestrate.Down(v.Node(nodeID)) {
			return nil, api.Errorf(api.Conflict, "service %s is using %s on node %s: to keep the data, use "+
				"`netctl volume move`, and otherwise scale the service to 0 first", t.ServiceName, noun(volume),
				hostname(v, volume, nodeID))
		}
	}
	ops := append([]api.Op{release(v, volume, nodeID)}, releaseUnknownCopies(v, volume, nodeID)...)
	if b := bindingOn(v, volume, nodeID); b != nil && len(b.Claims) > 0 {
		// The tasks would otherwise start on an older copy, which the operator has not selected.
		for _, other := range unboundCopies(v, volume) {
			if len(tasksUsing(v, volume, other)) == 0 && hasData(v.Node(other), volume) {
				ops = append(ops, release(v, volume, other))
			}
		}
	}
	return ops, nil
}

// Rebind returns the operations that bind tasks to an existing copy on the node to, and their result. from selects the
// copy that the tasks use now, as in FindCopy. That copy is released, and keeps its data. Volumes that share a task
// with it are switched too, if the node has them.
func Rebind(v View, volume, from string, to *api.Node) (ops []api.Op, status api.VolumeMoveStatus, err error) {
	host := to.Description.Hostname
	status = api.VolumeMoveStatus{Volumes: []string{volume}, To: host, Phase: api.MoveCommitted, Finished: true}
	if api.IsHostPath(volume) && !to.HasLocalVolume(volume) {
		return nil, status, api.Errorf(api.NotFound, "node %s has not reported the path %s: check that a service "+
			"mounts it, copy it to that node, and try again after a few seconds", host, volume)
	}
	if !to.HasLocalVolume(volume) {
		return nil, status, api.Errorf(api.NotFound, "node %s has no local volume named %s: omit --no-copy to copy "+
			"the volume there", host, volume)
	}
	status.Warning = unavailable(v, volume, to.ID)
	previous, err := copyToLeave(v, volume, from, to.ID)
	if err != nil {
		return nil, status, err
	}
	if previous == "" || previous == to.ID {
		return []api.Op{activate(v, volume, to)}, status, checkIdle(v, volume, to.ID)
	}
	var users []user
	if n := v.Node(previous); n != nil {
		hasOrLost := func(name string) bool { return n.HasLocalVolume(name) || isActive(v, name, previous) }
		status.Volumes, users = group(usersOn(v, n), hasOrLost, volume)
		status.Volumes = slices.DeleteFunc(status.Volumes, func(name string) bool {
			return !to.HasLocalVolume(name) || name != volume && isClaimed(v, name, to.ID)
		})
	}
	for _, name := range status.Volumes {
		if err := cmp.Or(checkIdle(v, name, previous), checkIdle(v, name, to.ID)); err != nil {
			return nil, status, err
		}
		ops = append(ops, rebind(v, name, previous, to, unboundSlots(v, users, name)...)...)
	}
	if isClaimed(v, volume, to.ID) && !usedWithoutBinding(v, volume, previous) {
		c := bindingOn(v, volume, to.ID).Claims[0]
		return nil, status, api.Errorf(api.Conflict, "%s.%d is already bound to the copy of volume %s on node %s: "+
			"select another node", c.Service, c.Slot, volume, host)
	}
	status.From = hostname(v, volume, previous)
	return ops, status, nil
}

// copyToLeave returns the node whose copy Rebind replaces, or "" if there is none.
func copyToLeave(v View, volume, from, to string) (nodeID string, err error) {
	if from != "" {
		nodeID, err = FindCopy(v, volume, from)
		// A script may switch each lost volume of a task, although its first command has switched all of them.
		isFrom := func(n *api.Node) bool { return n.ID == from || n.Description.Hostname == from }
		if api.KindOf(err) == api.NotFound && isClaimed(v, volume, to) && slices.ContainsFunc(v.Nodes(), isFrom) {
			return "", nil
		}
		return nodeID, err
	}
	var nodes []string
	if !isClaimed(v, volume, to) {
		nodes = slices.DeleteFunc(nodesOf(activeBindings(v, volume)), func(id string) bool { return id == to })
	}
	if len(nodes) == 0 && !isInUse(v, volume, to) {
		nodes = unboundInUse(v, volume)
	}
	if len(nodes) == 0 {
		return "", nil
	}
	return oneOf(v, volume, nodes)
}

// unboundSlots returns claims for the slots that use the volume although their service does not stay. Without a claim,
// such a slot would not follow the operator's choice.
func unboundSlots(v View, users []user, volume string) (claims []api.VolumeClaim) {
	for _, u := range users {
		if u.task != nil && u.service.Spec.Mode.Replicated != nil && slices.Contains(u.volumes, volume) &&
			!slices.Contains(orchestrate.BoundVolumes(v, u.service, u.task), volume) {
			claims = append(claims, claimOf(u.service, u.task))
		}
	}
	return claims
}

// UnconfirmedStop returns a node and a volume if the operation lets tasks start without that node's copy, although
// their predecessors may still be running there. Otherwise, the node is nil.
func UnconfirmedStop(v View, op api.Op) (n *api.Node, volume string) {
	if m, ok := op.Object.(*api.VolumeMove); ok && m.Failover && op.Action == api.ActionCreate {
		for _, name := range m.Volumes {
			if mayBeInUse(v, name, m.From) {
				return v.Node(m.From), name
			}
		}
	}
	b, ok := op.Object.(*api.VolumeBinding)
	if ok && op.Action != api.ActionDelete && b.Released && mayBeInUse(v, b.Volume, b.NodeID) {
		return v.Node(b.NodeID), b.Volume
	}
	return nil, ""
}

// mayBeInUse reports whether a task may still use the copy on a node that is down.
func mayBeInUse(v View, volume, nodeID string) bool {
	n := v.Node(nodeID)
	return n.MayRunTasks() && (isClaimed(v, volume, nodeID) || isInUse(v, volume, nodeID)) && !addressReused(v, n)
}

// addressReused reports whether another node is running at a node's address, as after the machine has joined again.
func addressReused(v View, n *api.Node) bool {
	return slices.ContainsFunc(v.Nodes(), func(other *api.Node) bool {
		return other.Status.State == swarm.NodeStateReady && other.Status.Addr == n.Status.Addr
	})
}

// AfterImport returns the operations that replace a lost copy with the copy that a node has just imported. If no copy
// or several copies are lost, the bindings stay as they are. Unless fromID is empty, only that node's copy counts.
func AfterImport(v View, volume, fromID string, to *api.Node) (ops []api.Op, result api.VolumeImport) {
	result.Hostname = to.Description.Hostname
	var lost []string
	for _, b := range activeBindings(v, volume) {
		if b.NodeID == to.ID {
			return nil, api.VolumeImport{Hostname: result.Hostname}
		}
		if (fromID == "" || fromID == b.NodeID) && isMissing(v, b) {
			lost = append(lost, b.NodeID)
		}
		result.BoundTo = append(result.BoundTo, hostname(v, volume, b.NodeID))
	}
	if len(lost) != 1 || checkIdle(v, volume, lost[0]) != nil {
		return nil, result
	}
	result.Replaced, result.BoundTo = hostname(v, volume, lost[0]), nil
	return rebind(v, volume, lost[0], to), result
}

// ServicesUsing returns the services that mount a node's copy or are bound to it, sorted by name.
func ServicesUsing(v View, volume, nodeID string) (services []*api.Service) {
	for _, name := range userNames(bindingOn(v, volume, nodeID), tasksUsing(v, volume, nodeID)) {
		if s := v.ServiceByName(name); s != nil {
			services = append(services, s)
		}
	}
	return services
}

// userNames returns the sorted names of the services of a binding, which may be nil, and of the tasks.
func userNames(b *api.VolumeBinding, tasks []*api.Task) (names []string) {
	for _, t := range tasks {
		names = append(names, t.ServiceName)
	}
	if b != nil {
		for _, c := range b.Claims {
			names = append(names, c.Service)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Inherit returns the operations that transfer the bindings of a replaced node to the node that now has its volumes.
func Inherit(v View, replacedID string, n *api.Node) (ops []api.Op) {
	for _, b := range v.BindingsByNode(replacedID) {
		if !b.Released && n.HasLocalVolume(b.Volume) {
			ops = append(ops, rebind(v, b.Volume, replacedID, n)...)
		}
	}
	return ops
}
