package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"shoal/node/netview"
	"shoal/overlay/gossip"
)

func printGossip(w io.Writer, g netview.Gossip) {
	row(w, "NODE", "NAME", "ADDRESS", "STATE", "LAST COMPARED", "ERROR")
	for _, m := range g.Members {
		sync := g.Peers[m.NodeID]
		at := "-"
		if !sync.At.IsZero() {
			at = sync.At.Format("15:04:05.000")
		}
		row(w, m.NodeID, m.Name, m.Addr, m.State, at, sync.Error)
	}
	fmt.Fprintf(w, "table digest %016x, behind on %d owners, queues: events %d, publish %d\n",
		g.DigestSum, len(g.Behind), g.EventQueue, g.PublishQueue)
	printRefused(w, g)
	fmt.Fprintln(w, "keys:", describeKeys(g.Keys))
}

// printRefused lists the senders of refused data about other nodes.
func printRefused(w io.Writer, g netview.Gossip) {
	for _, from := range slices.Sorted(maps.Keys(g.Refused)) {
		who := "what came in packets"
		if at := slices.IndexFunc(g.Members, func(m gossip.Member) bool { return m.NodeID == from }); at >= 0 {
			who = "what node " + g.Members[at].Name + " said"
		} else if from != gossip.AnyNode {
			who = "what node " + from + " said"
		}
		r := g.Refused[from]
		fmt.Fprintf(w, "refused: %s, %d times, last at %s: endpoints %s\n", who, r.Count,
			r.At.Local().Format("2006-01-02 15:04:05"), r.Last)
	}
}

// describeKeys describes the progress of a rotation of the gossip keys and the nodes that it waits for.
func describeKeys(k netview.GossipKeys) string {
	since := k.Since.Local().Format("2006-01-02 15:04:05")
	switch k.Phase {
	case "":
		return "the leader has not begun to count their changes"
	case "settled":
		return "settled since " + since
	}
	text := fmt.Sprintf("a change goes on (step %d, %s since %s): ", k.Step, k.Phase, since)
	switch {
	case len(k.Waiting) > 0:
		return text + "waits for " + strings.Join(k.Waiting, ", ")
	case k.Waiting != nil:
		return text + "waits for no node"
	case k.Made < k.Step:
		return text + "waits for this node, and managers know for whom else"
	}
	return text + "this node has made the step, managers know for whom it waits"
}
