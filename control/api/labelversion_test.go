package api

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// TestNewLabelsStateTheirVersion fails for a new label that nodes of the version before would be given and ignore.
func TestNewLabelsStateTheirVersion(t *testing.T) {
	first := []string{LabelAlgorithm, LabelWeight, LabelSticky, LabelPrefer, LabelSource, LabelPublish, LabelReady,
		LabelReadyTimeout}
	switchOff := []string{LabelRemote, LabelRebalance}
	for _, l := range serviceLabels {
		_, stated := labelNeeds[l.name]
		needsAnother := strings.HasPrefix(l.name, LabelScale+".") || strings.HasPrefix(l.name, LabelSchedule+".")
		if stated == (needsAnother || slices.Contains(first, l.name) || slices.Contains(switchOff, l.name)) {
			t.Errorf("%s must be in labelNeeds or in a list of this test, and not in both", l.name)
		}
	}
}

func TestLabelsWaitForUpgrades(t *testing.T) {
	node := func(name string, role swarm.NodeRole, version int) *Node {
		n := &Node{}
		n.Spec.Role, n.Description = role, WithVersion(swarm.NodeDescription{Hostname: name}, version)
		return n
	}
	const manager, worker = swarm.NodeRoleManager, swarm.NodeRoleWorker
	oldWorker := []*Node{node("h1", manager, 3), node("h2", worker, 2)}
	oldManagers := []*Node{node("h1", manager, 3), node("h2", manager, 2), node("h3", manager, 2)}
	for _, tt := range []struct {
		name, label string
		nodes       []*Node
		stored      bool
		want        string
	}{
		{"an old worker", LabelHandover, oldWorker, false,
			"label shoal.handover needs every node to run version 3 of Shoal's protocol or newer; h2 runs version 2"},
		{"old managers", LabelMove, oldManagers, false, "label shoal.move needs every manager to run version 3 of " +
			"Shoal's protocol or newer; h2 and h3 run version 2"},
		{"workers do not count", LabelMove, oldWorker, false, ""},
		{"new enough", LabelSocket, oldWorker, false, ""},
		{"the service has it already", LabelHandover, oldWorker, true, ""},
		{"the cluster's version has not followed yet", LabelHandover, oldWorker[:1], false, ""},
	} {
		labels := map[string]string{tt.label: "x"}
		var stored []map[string]string
		if tt.stored {
			stored = append(stored, labels)
		}
		got := ""
		if err := CheckChange(func(r *Refusals, labels map[string]string) {
			LabelVersionRules(r, labels, &Cluster{}, func() []*Node { return tt.nodes })
		}, labels, stored...); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}
