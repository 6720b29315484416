package localvolumes

import (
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
	volumes := orchestrate.BoundVolumes(v, s, t)
	at.Bound = len(volumes) > 0
	var located []string
	for _, volume := range volumes {
		if wait := moveWait(v, volume, claimOf(s, t)); wait != "" {
			return scheduler.Location{Bound: true, Wait: wait, Moving: true}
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
		return at
	}
	first := at.Nodes[0]
	if v.Node(first).HasSharedVolume(located[0]) {
		at.Hint = sharedHint(v, located[0], at.Nodes)
	} else if !slices.Contains(at.Avoid, first) {
		at.Hint = fmt.Sprintf("volume %s is on node %s: to run the task elsewhere, run `netctl volume move %s NODE`",
			located[0], hostnames(v, located[0], at.Nodes), copyArgs(v, located[0], first))
	}
	unusable := func(id string) bool { return obstacle(v, located, id) != "" }
	if at.Nodes = slices.DeleteFunc(at.Nodes, unusable); len(at.Nodes) == 0 {
		at.Wait = obstacle(v, located, first)
	}
	return at
}

func sharedHint(v View, volume string, nodeIDs []string) string {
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
		}
	}
}

func separated(v View, volume, nodeID, other, otherNodeID string) string {
	host := hostname(v, volume, nodeID)
	return fmt.Sprintf("volume %s is on node %s, but volume %s is on node %s: run `netctl volume move %s %s`",
		volume, host, other, hostname(v, other, otherNodeID), copyArgs(v, other, otherNodeID), host)
}

// moveWait describes the move for which a slot must wait, or returns "".
func moveWait(v View, volume string, claim api.VolumeClaim) string {
	for _, m := range v.Moves(volume) {
		if !suspendsTasks(v, m, volume) {
			continue
		}
		if b := claimedBy(v, volume, claim); b == nil || b.NodeID == m.From || b.NodeID == m.To {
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
	switch {
	case n == nil:
		return fmt.Sprintf("volume %s is on node %s, which was removed: %s", volume, host, replace(v, volume, nodeID))
	case n.HasSharedVolume(volume) && !orchestrate.Available(n):
		return sharedHint(v, volume, sharingNodes(v, volume))
	case rejoinedAs(v, volume, n) != nil:
		return fmt.Sprintf("volume %s is on node %s, whose machine has joined again as a new node: run `netctl node "+
			"rm --force %s`, and then `netctl volume move --no-copy %s %s`", volume, n.Description.Hostname, nodeID,
			copyArgs(v, volume, nodeID), rejoinedAs(v, volume, n).ID)
	case len(n.Survivors) > 0:
		return fmt.Sprintf("volume %s is on node %s, whose address responds, so its tasks may still be running: "+
			"start shoald on that node, or run `netctl node rm --force %[2]s` if the machine was replaced",
			volume, host)
	case n.MayRunTasks():
		return fmt.Sprintf("volume %s is on node %s, which is down, but may still be running its tasks: start the "+
			"node or its shoald, or run `netctl node rm --force %[2]s` if the node is lost or has left", volume, host)
	case n.Status.State != swarm.NodeStateReady:
		return fmt.Sprintf("volume %s is on node %s, which is down: start the node, or %s", volume, host,
			replace(v, volume, nodeID))
	case b != nil && b.Confirmed && n.LacksLocalVolume(volume):
		return fmt.Sprintf("volume %s is missing from node %s: %s", volume, host, replace(v, volume, nodeID))
	case n.Spec.Availability != swarm.NodeAvailabilityActive:
		state := "paused"
		if orchestrate.Drained(n) {
			state = "drained"
		}
		return fmt.Sprintf("volume %s is on node %s, which is %s: run `netctl volume move %s NODE`, or "+
			"`netctl node update --availability active %[2]s`", volume, host, state, copyArgs(v, volume, nodeID))
	}
	return ""
}

// replace lists the commands that replace a lost copy.
func replace(v View, volume, nodeID string) string {
	args := copyArgs(v, volume, nodeID)
	release := fmt.Sprintf("start without the data with `netctl volume release %s`", args)
	if others := unboundCopies(v, volume); len(others) > 0 && !slices.Contains(others, nodeID) {
		return fmt.Sprintf("use the copy on %s with `netctl volume move --no-copy %s %[1]s`, or %[3]s",
			Ref(v, volume, others[0]), args, release)
	}
	return fmt.Sprintf("restore a backup with `netctl volume import %s NODE`, or %s", volume, release)
}

// copyArgs returns the command-line arguments that select a node's copy.
func copyArgs(v View, volume, nodeID string) string {
	if len(defaultCopies(v, volume)) > 1 {
		return "--from " + Ref(v, volume, nodeID) + " " + volume
	}
	return volume
}
