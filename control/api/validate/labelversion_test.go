package validate

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func TestNoLabelRequiresAFutureVersion(t *testing.T) {
	for _, name := range labels.Names(^labels.Object(0)) {
		if since := labels.Lookup(name).Since; since > api.ProtocolVersion {
			t.Errorf("%s requires version %d, so no cluster accepts it: raise api.ProtocolVersion", name, since)
		}
	}
}

func TestLabelsWaitForUpgrades(t *testing.T) {
	node := func(name string, role swarm.NodeRole, version int) *api.Node {
		n := &api.Node{}
		n.Spec.Role, n.Description = role, api.WithVersion(swarm.NodeDescription{Hostname: name}, version)
		return n
	}
	const manager, worker = swarm.NodeRoleManager, swarm.NodeRoleWorker
	oldWorker := []*api.Node{node("h1", manager, 3), node("h2", worker, 2)}
	oldManagers := []*api.Node{node("h1", manager, 3), node("h2", manager, 2), node("h3", manager, 2)}
	for _, tt := range []struct {
		name, label string
		nodes       []*api.Node
		stored      bool
		want        string
	}{
		{"an old worker", labels.Handover, oldWorker, false,
			"label shoal.handover requires every node to run Shoal protocol version 3 or newer: h2 runs version 2"},
		{"old managers", labels.Move, oldManagers, false, "label shoal.move requires every manager to run Shoal " +
			"protocol version 3 or newer: h2 and h3 run version 2"},
		{"workers do not count", labels.Move, oldWorker, false, ""},
		{"new enough", labels.Socket, oldWorker, false, ""},
		{"the service has it already", labels.Handover, oldWorker, true, ""},
		{"the cluster's version has not followed yet", labels.Handover, oldWorker[:1], false, ""},
	} {
		set := map[string]string{tt.label: "x"}
		var stored []map[string]string
		if tt.stored {
			stored = append(stored, set)
		}
		got := ""
		if err := Change(func(r *Violations, set map[string]string) {
			LabelVersionRules(r, set, &api.Cluster{}, func() []*api.Node { return tt.nodes })
		}, set, stored...); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestSRVNamesWaitForUpgrades(t *testing.T) {
	old := &api.Node{}
	old.Description = api.WithVersion(swarm.NodeDescription{Hostname: "h2"}, 4)
	for value, rejected := range map[string]bool{"example.com, 10.0.0.0/8": false, "a.com, _sip._udp.a.com": true} {
		err := Change(func(r *Violations, set map[string]string) {
			LabelVersionRules(r, set, &api.Cluster{}, func() []*api.Node { return []*api.Node{old} })
		}, map[string]string{labels.AllowTo: value})
		if (err != nil) != rejected || rejected && !strings.Contains(err.Error(), "_sip._udp.a.com") {
			t.Errorf("%s: got %v", value, err)
		}
	}
}

func TestNewValuesWaitForUpgrades(t *testing.T) {
	old := &api.Node{}
	old.Description = api.WithVersion(swarm.NodeDescription{Hostname: "h2"}, 4)
	for text, accepted := range map[string]bool{
		"lb.prefer=local": true, "lb.prefer=node.labels.site": false,
		"http.host.81=a.com": true, "http.host.81=a.com,*.a.com/b": false, "http.redirect=*.a.com": false,
	} {
		label, value, _ := strings.Cut("shoal."+text, "=")
		err := LabelVersions(map[string]string{label: value}, &api.Cluster{},
			func() []*api.Node { return []*api.Node{old} })
		if (err == nil) != accepted {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestDevicePathsWaitForTheAgreedVersion(t *testing.T) {
	cluster := &api.Cluster{ClusterVersion: api.ClusterVersion{Managers: 5, Nodes: 4}}
	for value, accepted := range map[string]bool{"a.com/b=c": true, "a.com/b=c,/dev/dri": false} {
		err := LabelVersions(map[string]string{labels.Devices: value}, cluster, func() []*api.Node { return nil })
		if (err == nil) != accepted {
			t.Errorf("%s: %v", value, err)
		}
	}
}

func TestHTTPOptionsWaitForTheEndOfAnUpgrade(t *testing.T) {
	cluster := &api.Cluster{ClusterVersion: api.ClusterVersion{Managers: 4, Nodes: 4}}
	cluster.Spec.Labels = map[string]string{"netctl.upgrade": "pending"}
	const options = "hsts=on header.A=b compress=on max-body=1m rate=1 protocol=HTTPS protocol=h2c"
	for text := range strings.FieldsSeq(options) {
		label, value, _ := strings.Cut("shoal.http."+text, "=")
		err := LabelVersions(map[string]string{label: value}, cluster, func() []*api.Node { return nil })
		if (err == nil) != (value == "h2c") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
