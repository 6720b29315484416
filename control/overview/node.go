package overview

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
)

// removeAfter is how long a worker must be down until its removal is offered. A reboot takes less.
const removeAfter = 15 * time.Minute

// ManagerProblemID is the ID of the problem that OfManager returns.
const ManagerProblemID = "managers"

// OfManager returns the problem for the error that `docker info` shows on this manager. A manager with a fault of its
// own also knows no leader, but the other managers may have one, so it must not suggest a new cluster.
func OfManager(now time.Time, infoError string) Problem {
	p := Problem{ID: ManagerProblemID, Code: problem.OfInfoError(infoError), Since: now, Reason: infoError}
	if p.Code == problem.NoLeader {
		p.Reason = "this manager cannot reach a majority of the managers and is showing the last known state"
	}
	return p.described(problem.Args{})
}

// OfNode returns the problems of a node. nodes lists all nodes, and is nil if they are unknown.
func OfNode(now time.Time, n *api.Node, nodes func() []*api.Node) Findings {
	f := Findings{now: now}
	add := func(key string, p Problem, args problem.Args) {
		args["node"], args["node-id"] = n.Description.Hostname, n.ID
		p = p.described(args)
		p.ID, p.NodeID = string(p.Kind)+"/"+n.ID+key, n.ID
		if !slices.ContainsFunc(f.Problems, func(other Problem) bool { return other.ID == p.ID }) {
			f.Problems = append(f.Problems, p)
		}
	}
	if orchestrate.Down(n) {
		add("", f.down(n, nodes), problem.Args{})
		return f
	}
	if m := n.ManagerStatus; m != nil && m.Reachability == swarm.ReachabilityUnreachable {
		add("", Problem{Code: problem.ManagerUnreachable, Since: n.UpdatedAt,
			Reason: "the leader gets no response from " + m.Addr}, problem.Args{})
	}
	for _, c := range problem.ConditionsOf(n) {
		if c.Code == problem.PortWithoutAddress { // see serviceCheck.unpublished
			continue
		}
		if f.isSymptom(n, c, nodes) {
			continue
		}
		if problem.Lookup(c.Code).Kind != problem.KindNode {
			c.Code = problem.UnknownCondition
		}
		// The key is a hash, because users who may not read the condition see the ID.
		key := crc32.ChecksumIEEE([]byte(string(c.Code) + cmp.Or(c.Object, c.Message)))
		add(fmt.Sprintf("/%08x", key), Problem{Code: c.Code, Reason: c.Message, Since: n.UpdatedAt}, problem.Args{})
	}
	ofContainers(n, add)
	return f
}

func (f *Findings) down(n *api.Node, nodes func() []*api.Node) Problem {
	p := Problem{Code: problem.NodeDown, Since: n.DownSince, Reason: n.Status.Message}
	f.ReadsNodes = nodes != nil
	if f.ReadsNodes && slices.ContainsFunc(nodes(), func(other *api.Node) bool { return other.Supersedes(n) }) {
		p.Reason = "a newer node has the same host name or address, and the old node has the ID " + n.ID
		if n.ManagerStatus != nil {
			p.Reason += ". No new manager can use its address until it is demoted"
		}
	}
	if n.ManagerStatus != nil {
		p.Code = problem.ManagerDown
		return p
	}
	if orchestrate.Drained(n) { // the operator has prepared for the outage
		p.Code = problem.DrainedNodeDown
	} else if n.Tunneled {
		p.Cause = problem.CauseTunnelNode
	}
	if f.passed(n.DownSince.Add(removeAfter)) {
		p.Remedy = RemoveNode
	}
	return p
}
