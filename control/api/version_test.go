package api

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestVersionOfADescription(t *testing.T) {
	d := swarm.NodeDescription{}
	d.Engine.Plugins = []swarm.PluginDescription{{Type: "Log", Name: "json-file"}}
	if v := VersionOf(d); v != 1 {
		t.Errorf("one that does not say is of version %d", v)
	}
	for _, version := range []int{2, 7, 7, 1, 0} {
		d = WithVersion(d, version)
		if v := VersionOf(d); v != max(version, 1) {
			t.Errorf("%d reads as %d", version, v)
		}
		if want := 1 + min(1, max(version-1, 0)); len(d.Engine.Plugins) != want {
			t.Errorf("version %d: %+v", version, d.Engine.Plugins)
		}
	}
}

func TestLowestVersion(t *testing.T) {
	tests := []struct {
		name  string
		nodes []*Node
		want  ClusterVersion
	}{
		{"nobody", nil, ClusterVersion{ProtocolVersion, ProtocolVersion}},
		{"all are new", []*Node{member("a", 2, true), member("b", 2, false)}, ClusterVersion{2, 2}},
		{"an old worker", []*Node{member("a", 2, true), member("b", 1, false)}, ClusterVersion{2, 1}},
		{"an old manager", []*Node{member("a", 1, true), member("b", 2, false)}, ClusterVersion{1, 1}},
		{"a newer one", []*Node{member("a", 9, true)}, ClusterVersion{ProtocolVersion, ProtocolVersion}},
	}
	demoted := member("c", 1, false)
	demoted.ManagerStatus = &swarm.ManagerStatus{}
	tests = append(tests, struct {
		name  string
		nodes []*Node
		want  ClusterVersion
	}{"an old one that Raft still counts", []*Node{member("a", 2, true), demoted}, ClusterVersion{1, 1}})
	for _, tt := range tests {
		if got := LowestVersion(tt.nodes); got != tt.want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

func TestCheckVersion(t *testing.T) {
	mixed := &Cluster{ClusterVersion: ClusterVersion{Managers: 2}}
	upgraded := &Cluster{ClusterVersion: ClusterVersion{Managers: 2, Nodes: 2}}
	tests := []struct {
		name    string
		cluster *Cluster
		node    *Node
		refusal string
	}{
		{"no cluster yet", nil, member("h4", 1, true), ""},
		{"an old cluster", &Cluster{}, member("h4", 1, true), ""},
		{"an old worker among old workers", mixed, member("h4", 1, false), ""},
		{
			"an old manager",
			mixed,
			member("h4", 1, true),
			"h4 runs Shoal protocol version 1, but this cluster requires every manager to run version 2 or newer: " +
				"upgrade shoald on that node first",
		},
		{"an old worker", upgraded, member("h4", 1, false), "this cluster requires every node"},
		{"a newer one", upgraded, member("h4", 3, true), ""},
	}
	for _, tt := range tests {
		err := tt.cluster.CheckVersion(tt.node)
		if tt.refusal == "" && err != nil ||
			tt.refusal != "" && (err == nil || !strings.Contains(err.Error(), tt.refusal)) {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}
