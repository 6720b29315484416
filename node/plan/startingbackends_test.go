package plan

import (
	"fmt"
	"testing"

	"shoal/dns/zone"
	"shoal/overlay/endpoint"
)

// named returns a record with a state and a host name.
func named(r endpoint.Record, hostname string, s endpoint.State) endpoint.Record {
	r.Value.Hostname, r.Value.State = hostname, s
	return r
}

// TestClusterMeets: members of a cluster find each other before any of them is ready, by tasks.NAME and by a host name
// that is also the service's name or its alias. Once a task is ready, others find only that one.
func TestClusterMeets(t *testing.T) {
	one, two := rec("n1", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t2", "web", 2, "net", "10.0.1.4")
	tests := []struct {
		name, hostname string
		first, second  endpoint.State
		balanced       string
		others, group  string // who tasks.web is, for other tasks and for those of the service
	}{
		{"all start", "", endpoint.Starting, endpoint.Starting, "[]", "[10.0.1.3 10.0.1.4]", "[10.0.1.3 10.0.1.4]"},
		{"one is ready", "", endpoint.Starting, endpoint.Ready, "[10.0.1.4]", "[10.0.1.4]", "[10.0.1.4 10.0.1.3]"},
		{"one drains", "", endpoint.Starting, endpoint.Draining, "[10.0.1.4 draining]", "[10.0.1.3]", "[10.0.1.3]"},
		{"all start under the service's name", "Web", endpoint.Starting, endpoint.Starting, "[10.0.1.3 10.0.1.4]",
			"[10.0.1.3 10.0.1.4]", "[10.0.1.3 10.0.1.4]"},
		{"all start under an alias", "shop", endpoint.Starting, endpoint.Starting, "[10.0.1.3 10.0.1.4]",
			"[10.0.1.3 10.0.1.4]", "[10.0.1.3 10.0.1.4]"},
		{"one is ready under the service's name", "web", endpoint.Starting, endpoint.Ready,
			"[10.0.1.4 10.0.1.3 draining]", "[10.0.1.4]", "[10.0.1.4 10.0.1.3]"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			in := world(named(one, tt.hostname, tt.first), named(two, tt.hostname, tt.second))
			in.Services[0].Spec.TaskTemplate.Networks[0].Aliases = []string{"shop"}
			out := Compile(in)
			if got := fmt.Sprint(out.Balancers[0].Services[0].Backends); got != tt.balanced {
				t.Errorf("balanced over %s, want %s", got, tt.balanced)
			}
			z := zone.Build(out.Zone)
			for service, want := range map[string]string{"": tt.others, "db": tt.others, "web": tt.group} {
				for _, name := range []string{"tasks.web", "tasks.shop"} {
					got, _ := z.AddrsFor(zone.Client{Networks: []string{"net"}, Service: service}, name)
					if fmt.Sprint(got) != want {
						t.Errorf("for a task of %q, %s is %v, want %s", service, name, got, want)
					}
				}
			}
		})
	}
}

// TestNameWithoutVirtualIP: in mode dnsrr the service's name stands for ready tasks, or without any, for starting ones
// with that host name.
func TestNameWithoutVirtualIP(t *testing.T) {
	one, two := rec("n1", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t2", "web", 2, "net", "10.0.1.4")
	for _, tt := range []struct {
		hostname string
		second   endpoint.State
		want     string
	}{
		{"", endpoint.Starting, "[]"}, {"", endpoint.Ready, "[10.0.1.4]"},
		{"web", endpoint.Starting, "[10.0.1.3 10.0.1.4]"}, {"web", endpoint.Ready, "[10.0.1.4]"},
	} {
		in := world(named(one, tt.hostname, endpoint.Starting), named(two, tt.hostname, tt.second))
		in.Services[0].Endpoint.VirtualIPs = nil
		if got, _ := zone.Build(Compile(in).Zone).Addrs([]string{"net"}, "web"); fmt.Sprint(got) != tt.want {
			t.Errorf("host name %q, the second task %s: web is %v, want %s", tt.hostname, tt.second, got, tt.want)
		}
	}
}

// TestStartingTaskReachesItself: the virtual IP leads a starting task to itself, and no other task to it, until a task
// of the service is ready.
func TestStartingTaskReachesItself(t *testing.T) {
	one, two := rec("n1", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t2", "web", 2, "net", "10.0.1.4")
	for second, want := range map[endpoint.State]string{
		endpoint.Starting: "[10.0.1.3] []", endpoint.Ready: "[10.0.1.4] [10.0.1.4]",
	} {
		in := world(named(one, "", endpoint.Starting), named(two, "", second))
		own := localTask("t1", "net", "10.0.1.3/24")
		own.Task.ServiceID = "web"
		in.Local = append(in.Local, own)
		out := Compile(in)
		got := fmt.Sprint(out.Balancers[1].Services[0].Backends, out.Balancers[0].Services[0].Backends)
		if got != want {
			t.Errorf("the second task is %s: the backends are %s, want %s", second, got, want)
		}
	}
}

func TestHoldingTaskIsTheLastResort(t *testing.T) {
	old, next := rec("n1", "t1", "web", 1, "net", "10.0.1.3"), rec("n2", "t2", "web", 1, "net", "10.0.1.4")
	for _, tt := range []struct {
		old      endpoint.State
		hostname string
		silent   bool
		want     string
	}{
		{endpoint.Ready, "", false, "[10.0.1.3 10.0.1.4 draining]"},
		{endpoint.Draining, "", false, "[10.0.1.3 draining 10.0.1.4]"},
		{endpoint.Draining, "web", false, "[10.0.1.3 draining 10.0.1.4]"},
		{endpoint.Draining, "", true, "[10.0.1.3 draining 10.0.1.4 draining]"},
	} {
		in := world(named(old, tt.hostname, tt.old), named(next, tt.hostname, endpoint.Holding))
		in.FailedNodes = map[string]bool{"n2": tt.silent}
		if got := fmt.Sprint(Compile(in).Balancers[0].Services[0].Backends); got != tt.want {
			t.Errorf("%+v: the backends are %s", tt, got)
		}
	}
}
