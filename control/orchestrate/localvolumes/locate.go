package localvolumes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/scheduler"
)

// Locate returns the nodes on which a waiting task can run with its volumes.
func Locate(v View, t *api.Task) (at scheduler.Location) {
	s := v.Service(t.ServiceID)
	if s == nil {
		return at
	}
	if orchestrate.TakesOver(t) {
		if m := awaitedMove(v, s, t); m != nil {
			return scheduler.Location{Bound: true, Nodes: []string{m.To}, Moving: true}
		}
	}
	if volume := awaitsUnknownCopy(v, s, t); volume != "" {
		return scheduler.Location{Bound: true, Moving: true, Wait: "a node has a standby copy of volume " + volume}
	}
	volumes := orchestrate.BoundVolumes(v, s, t)
	at.Bound = len(volumes) > 0
	var located []string
	for _, volume := range volumes {
		if wait := moveWait(v, volume, claimOf(s, t)); wait != "" {
			return scheduler.Location{Bound: true, Wait: wait, Moving: true}
		}
		if nodes := unreported(v, s, t, volume, true); len(nodes) > 0 {
			return scheduler.Location{Bound: true, Moving: true, Wait: fmt.Sprintf(
				"node %s has not reported yet whether it has path %s", hostnames(v, volume, nodes), volume)}
		}
		nodes, wait := candidates(v, s, t, volume)
		if wait != "" {
			return scheduler.Location{Bound: true, Wait: wait}
		}
		if len(nodes) == 0 {
			avoidReleased(v, &at, volume)
			continue
		}
		if len(located) > 0 {
			both := intersect(nodes, at.Nodes)
			if len(both) == 0 {
				return scheduler.Location{Bound: true, Wait: separated(v, located[0], at.Nodes[0], volume, nodes[0])}
			}
			nodes = both
		}
		at.Nodes, located = nodes, append(located, volume)
	}
	if len(located) == 0 {
		if at.Bound {
			at.Prefer = firstNodes(v, s, t, nil)
		}
		return at
	}
	first := at.Nodes[0]
	if v.Node(first).HasSharedVolume(located[0]) {
		at.Hint = sharedHint(v, located[0], at.Nodes)
	} else if !slices.Contains(at.Avoid, first) {
		at.Hint = fmt.Sprintf("%s is on node %s: to run the task elsewhere, %s",
			noun(located[0]), hostnames(v, located[0], at.Nodes), moveAdvice(v, located[0], first, "NODE"))
	}
	unusable := func(id string) bool { return obstacle(v, located, id) != "" }
	if at.Nodes = slices.DeleteFunc(at.Nodes, unusable); len(at.Nodes) == 0 {
		at.Wait = obstacle(v, located, first)
	} else {
		at.Prefer = firstNodes(v, s, t, at.Nodes)
	}
	return at
}

func sharedHint(v View, volume string, nodeIDs []string) string {
	if api.IsHostPath(volume) {
		return fmt.Sprintf("path %s is on shared storage only on node %s: mount that file system on another node",
			volume, hostnames(v, volume, nodeIDs))
	}
	return fmt.Sprintf("volume %s is on shared storage, but is defined only on node %s: create it with the same "+
		"options on another node", volume, hostnames(v, volume, nodeIDs))
}

// avoidReleased keeps a task that needs a new volume away from the nodes where it would find released data.
func avoidReleased(v View, at *scheduler.Location, volume string) {
	for _, b := range v.Bindings(volume) {
		if b.Released && v.Node(b.NodeID).HasLocalVolume(volume) {
			at.Avoid = append(at.Avoid, b.NodeID)
			at.Hint = fmt.Sprintf("node %s has a released copy of volume %s: remove it on that node with "+
				"`netctl volume rm`, or use it with `netctl volume move --no-copy %[2]s %[1]s`",
				Ref(v, volume, b.NodeID), volume)
			if api.IsHostPath(volume) {
				at.Hint = fmt.Sprintf("node %s has a released copy of path %s: rename it on that node, or use it with "+
					"`netctl volume move --no-copy %s %[1]s`", Ref(v, volume, b.NodeID), volume, Arg(volume))
			}
		}
	}
}

func separated(v View, volume, nodeID, other, otherNodeID string) string {
	// A lost volume cannot be moved. A failover leaves an excluded volume on the lost node.
	isLost := func(volume, nodeID string) bool {
		b := bindingOn(v, volume, nodeID)
		return orchestrate.Down(v.Node(nodeID)) || b != nil && isMissing(v, b)
	}
	if isLost(volume, nodeID) {
		return unavailable(v, volume, nodeID)
	}
	if isLost(other, otherNodeID) {
		return unavailable(v, other, otherNodeID)
	}
	if api.IsHostPath(other) { // a volume is easier to move
		volume, nodeID, other, otherNodeID = other, otherNodeID, volume, nodeID
	}
	host := hostname(v, volume, nodeID)
	return fmt.Sprintf("%s is on node %s, but %s is on node %s: %s",
		noun(volume), host, noun(other), hostname(v, other, otherNodeID), moveAdvice(v, other, otherNodeID, host))
}

// moveWait describes the move for which a slot must wait, or returns "".
func moveWait(v View, volume string, claim api.VolumeClaim) string {
	for _, m := range v.Moves(volume) {
		if !suspendsTasks(v, m, volume) {
			continue
		}
		if b := claimedBy(v, volume, claim); b == nil || b.NodeID == m.From || b.NodeID == m.To {
			if r := resultOf(v, m, m.To); m.Failover && r != nil && r.Error != "" {
				return fmt.Sprintf("node %s cannot activate the standby copy of volume %s, and keeps trying: %s",
					hostname(v, volume, m.To), volume, r.Error)
			}
			return fmt.Sprintf("volume %s is being moved from node %s to node %s", volume,
				hostname(v, volume, m.From), hostname(v, volume, m.To))
		}
	}
	return ""
}

// suspendsTasks reports whether neither copy may be used: the move is about to be decided, or its result is not yet
// in the bindings.
func suspendsTasks(v View, m *api.VolumeMove, volume string) bool {
	b := bindingOn(v, volume, m.From)
	return m.Phase == api.MoveStopping || m.Phase == api.MoveCommitted && !m.Finished && b != nil && !b.Released
}

// obstacle returns why no task can start on the node that has the volumes, or "".
func obstacle(v View, volumes []string, nodeID string) string {
	for _, volume := range volumes {
		if why := unavailable(v, volume, nodeID); why != "" {
			return why
		}
	}
	return ""
}

// unavailable returns why no task can start with a node's copy and how to end the wait, or "".
func unavailable(v View, volume, nodeID string) string {
	n, b, host := v.Node(nodeID), bindingOn(v, volume, nodeID), Ref(v, volume, nodeID)
	what := noun(volume)
	switch newer := forgottenFailover(v, volume, nodeID); {
	case newer != "":
		return fmt.Sprintf("%s is bound to node %s, but was failed over to node %s: use that newer copy with `netctl "+
			"volume move --no-copy %s %[3]s`, or ignore it with `netctl volume release --from %[3]s %[4]s`", what,
			host, Ref(v, volume, newer), volume)
	case n == nil:
		return fmt.Sprintf("%s is on node %s, which was removed: %s", what, host, replace(v, volume, nodeID))
	case n.HasSharedVolume(volume) && !orchestrate.Available(n):
		return sharedHint(v, volume, sharingNodes(v, volume))
	case rejoinedAs(v, volume, n) != nil:
		return fmt.Sprintf("%s is on node %s, whose machine has joined again as a new node: run `netctl node "+
			"rm --force %s`, and then `netctl volume move --no-copy %s %s`", what, n.Description.Hostname, nodeID,
			copyArgs(v, volume, nodeID), rejoinedAs(v, volume, n).ID)
	case len(n.Survivors) > 0:
		return fmt.Sprintf("%s is on node %s, whose address responds, so its tasks may still be running: "+
			"bring that node back into the swarm, or run `netctl node rm --force %[2]s` if the machine was replaced",
			what, host)
	case n.MayRunTasks() && b != nil && ExcludedBy(v, b) != "":
		return fmt.Sprintf("%s is excluded from standby copies, and its node %s is down: bring it back into the "+
			"swarm, or %s", what, host, replace(v, volume, nodeID))
	case n.MayRunTasks() && failoverAdvice(v, volume, nodeID) != "":
		return fmt.Sprintf("%s is on node %s, which is down, but may still be running its tasks: bring it back into "+
			"the swarm, or %s%s", what, host, failoverAdvice(v, volume, nodeID),
			newerData(v, volume, nodeID, reachableStandby(v, volume, nodeID)))
	case n.MayRunTasks():
		return fmt.Sprintf("%s is on node %s, which is down, but may still be running its tasks: bring it back "+
			"into the swarm, or run `netctl node rm --force %[2]s` if the node is lost or has left", what, host)
	case n.Status.State != swarm.NodeStateReady:
		return fmt.Sprintf("%s is on node %s, which is down: start the node, or %s", what, host,
			replace(v, volume, nodeID))
	case b != nil && b.Confirmed && n.LacksLocalVolume(volume):
		return fmt.Sprintf("%s is missing from node %s: %s", what, host, replace(v, volume, nodeID))
	case IsOutdated(v, volume, nodeID):
		return checkNotOlder(v, nodeID, volume).Error()
	case n.Spec.Availability != swarm.NodeAvailabilityActive:
		state := "paused"
		if orchestrate.Drained(n) {
			state = "drained"
		}
		return fmt.Sprintf("%s is on node %s, which is %s: %s, or "+
			"`netctl node update --availability active %[2]s`", what, host, state,
			moveAdvice(v, volume, nodeID, "NODE"))
	}
	return ""
}

// replace lists the commands that replace a lost copy.
func replace(v View, volume, nodeID string) string {
	args := copyArgs(v, volume, nodeID)
	release := fmt.Sprintf("start without the data with `netctl volume release %s`", args)
	if api.IsHostPath(volume) {
		return fmt.Sprintf("restore the path on a node and run `netctl volume move --no-copy %s NODE`, or %s", args,
			release)
	}
	failover := cmp.Or(failoverAdvice(v, volume, nodeID), foundAdvice(v, volume))
	if failover != "" && len(unknownCopies(v, volume)) > 0 { // the operator may have intended a new start
		failover += ", or " + release
	}
	advice := cmp.Or(failover, fmt.Sprintf("restore a backup with `netctl volume import %s NODE`, or %s", volume,
		release))
	offered := cmp.Or(reachableStandby(v, volume, nodeID), foundStandby(v, volume))
	if other := unboundAdvice(v, volume, nodeID); other != "" {
		advice = other + ", or " + cmp.Or(failover, release)
	} else if b := bindingOn(v, volume, nodeID); b != nil && b.Live {
		advice = fmt.Sprintf("restore its backup with `netctl backup restore %s`, or %s", volume, release)
	}
	return advice + newerData(v, volume, nodeID, offered)
}

// unboundAdvice says how to replace a node's lost copy with another node's volume of that name, or returns "".
func unboundAdvice(v View, volume, nodeID string) string {
	others := unboundCopies(v, volume)
	if len(others) == 0 || slices.Contains(others, nodeID) {
		return ""
	}
	return fmt.Sprintf("use the copy on %s with `netctl volume move --no-copy %s %[1]s`", Ref(v, volume, others[0]),
		copyArgs(v, volume, nodeID))
}

// copyArgs returns the command-line arguments that select a node's copy.
func copyArgs(v View, volume, nodeID string) string {
	if len(defaultCopies(v, volume)) > 1 {
		return "--from " + Ref(v, volume, nodeID) + " " + Arg(volume)
	}
	return Arg(volume)
}
