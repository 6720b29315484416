package plan

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/overlay/endpoint"
)

func TestBalancerSettings(t *testing.T) {
	here, there := rec("n1", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t2", "web", 2, "net", "10.0.1.4")
	beyond := rec("n3", "t3", "web", 3, "net", "10.0.1.5")
	all := []endpoint.Record{here, there, beyond}
	tests := []struct {
		name    string
		labels  map[string]string
		records []endpoint.Record
		silent  string
		want    []string
	}{
		{"nothing is said", nil, all, "", []string{"10.0.1.3", "10.0.1.4", "10.0.1.5"}},
		{"the nearest first", map[string]string{labels.Prefer: "local"}, all, "",
			[]string{"10.0.1.3", "10.0.1.4 draining", "10.0.1.5 draining"}},
		{"none is near", map[string]string{labels.Prefer: "local"}, all[1:], "", []string{"10.0.1.4", "10.0.1.5"}},
		{"the near one drains", map[string]string{labels.Prefer: "local"}, []endpoint.Record{draining(here), there},
			"",
			[]string{"10.0.1.3 draining", "10.0.1.4"}},
		{"silence with a near one left", map[string]string{labels.Prefer: "local"}, all, "n2",
			[]string{"10.0.1.3", "10.0.1.4 draining", "10.0.1.5 draining"}},
		{"silence where the near one drains", map[string]string{labels.Prefer: "local"},
			[]endpoint.Record{draining(here), there}, "n2", []string{"10.0.1.3 draining", "10.0.1.4"}},
		{"weights of nodes", map[string]string{labels.Algorithm: "wrr"}, all, "",
			[]string{"10.0.1.3", "10.0.1.4 weight 5", "10.0.1.5"}},
		{"weights of the service", map[string]string{labels.Algorithm: "wrr", labels.Weight: "host2=2,n3=7"}, all,
			"",
			[]string{"10.0.1.3", "10.0.1.4 weight 2", "10.0.1.5 weight 7"}},
		{"weights that nobody heeds", map[string]string{labels.Weight: "host2=2,n3=7"}, all, "",
			[]string{"10.0.1.3", "10.0.1.4", "10.0.1.5"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			in := world(tt.records...)
			in.Services[0].Spec.Labels = tt.labels
			in.Nodes = []*api.Node{nodeIn("n1", "ready"), nodeIn("n2", "ready"), nodeIn("n3", "ready")}
			in.Nodes[1].Description.Hostname = "host2"
			in.Nodes[1].Spec.Labels = map[string]string{labels.Weight: "5"}
			in.Nodes[2].Spec.Labels = map[string]string{labels.Weight: "heavy"}
			in.FailedNodes = map[string]bool{tt.silent: true}
			var got []string
			for _, b := range Compile(in).Balancers[0].Services[0].Backends {
				got = append(got, fmt.Sprint(b))
			}
			if !slices.Equal(got, tt.want) {
				t.Errorf("balanced over %q, want %q", got, tt.want)
			}
		})
	}
}

func TestStickyService(t *testing.T) {
	in := world(rec("n1", "t1", "web", 1, "net", "10.0.1.3"))
	in.Services[0].Spec.Labels = map[string]string{labels.Sticky: "90s", labels.Algorithm: "lc"}
	if s := Compile(in).Balancers[0].Services[0]; s.Sticky != 90*time.Second || s.Algorithm != lb.LeastConn {
		t.Errorf("balanced as %+v", s)
	}
}

func TestPreferANodeLabel(t *testing.T) {
	for _, tt := range []struct {
		name   string
		sites  []string // of n1, which is this node and has no task, and of n2 to n4
		silent string
		want   []string
	}{
		{"the same site", []string{"a", "a", "b", "a"}, "", []string{"web.2", "web.4"}},
		{"no task in the site", []string{"c", "a", "b", ""}, "", []string{"web.2", "web.3", "web.4"}},
		{"no label on this node", []string{"", "a", "b", ""}, "", []string{"web.2", "web.3", "web.4"}},
		{"the site's task is unreachable", []string{"a", "a", "b", ""}, "n2", []string{"web.3", "web.4"}},
	} {
		var records []endpoint.Record
		for i := 2; i <= 4; i++ {
			records = append(records, rec(fmt.Sprint("n", i), fmt.Sprint("t", i), "web", i,
				"net", fmt.Sprint("10.0.1.1", i), "ingress", fmt.Sprint("10.0.0.1", i)))
		}
		in := world(records...)
		in.Networks, in.Nodes = append(in.Networks, ingressNetwork()), nil
		publish(in.Services[0], 80, 8080, swarm.PortConfigPublishModeIngress)
		in.Services[0].Spec.Labels = map[string]string{labels.HTTPHost: "web.test", labels.Prefer: "node.labels.Site"}
		for i, site := range tt.sites {
			in.Nodes = append(in.Nodes, nodeIn(fmt.Sprint("n", i+1), swarm.NodeStateReady))
			in.Nodes[i].Spec.Labels = map[string]string{"Site": site}
		}
		in.FailedNodes = map[string]bool{tt.silent: true}
		out, got := Compile(in), map[string][]string{"mesh": nil, "virtual IP": nil, "proxy": nil}
		for i, path := range []string{"mesh", "virtual IP"} {
			for _, b := range out.Balancers[i].Services[0].Backends {
				if !b.Draining {
					got[path] = append(got[path], b.Task)
				}
			}
		}
		for _, u := range out.Proxy.Config.Pools[poolKey("web", 80, &labels.HTTP{})].Upstreams {
			if !u.Backup {
				got["proxy"] = append(got["proxy"], u.Task)
			}
		}
		for path, tasks := range got {
			if !slices.Equal(tasks, tt.want) {
				t.Errorf("%s: the %s uses %q, want %q", tt.name, path, tasks, tt.want)
			}
		}
	}
}
