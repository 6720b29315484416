package overview

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

func TestColocatedMembers(t *testing.T) {
	members := func(w *world, label, secondNode string) {
		w.web.Spec.Labels[labels.Quorum], w.others = label, append(w.others, w.web)
		w.runs(1, 600).NodeID = "h1"
		w.runs(2, 600).NodeID = secondNode
	}
	const notice = "notice unplaced …quorum of web run on h1: web.1 and web.2 share the node [h1]"
	checkServices(t, []serviceCase{
		{"one node", func(w *world) { members(w, "on", "h1") }, notice},
		{"group", func(w *world) { members(w, "db", "h1") }, notice},
		{"two nodes", func(w *world) { members(w, "on", "h2") }, ""},
		{"no quorum", func(w *world) { members(w, "off", "h1") }, ""},
		{"no other node", func(w *world) {
			members(w, "on", "h1")
			w.h2.Spec.Availability = swarm.NodeAvailabilityDrain
		}, ""},
	})
}
