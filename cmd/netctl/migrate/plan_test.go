package migrate

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/cmd/netctl/transfer"
)

func aSwarm(name string) *Swarm {
	s := &Swarm{Host: &transfer.Host{Name: name}}
	for _, host := range []string{"h1", "h2", "h3"} {
		n := swarm.Node{ID: name + host, Description: swarm.NodeDescription{Hostname: host}}
		n.Status.State, n.Spec.Availability = swarm.NodeStateReady, swarm.NodeAvailabilityActive
		s.Nodes = append(s.Nodes, n)
	}
	return s
}

// run adds a service with a task on each of the hosts.
func (s *Swarm) run(name string, hosts ...string) *swarm.ServiceSpec {
	service := swarm.Service{ID: s.Name + name}
	service.Spec.Name, service.Spec.TaskTemplate.ContainerSpec = name, &swarm.ContainerSpec{Image: "box:1"}
	service.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(len(hosts)))}
	for _, host := range hosts {
		s.Tasks = append(s.Tasks, swarm.Task{ServiceID: service.ID, NodeID: s.Name + host,
			DesiredState: swarm.TaskStateRunning, Status: swarm.TaskStatus{State: swarm.TaskStateRunning}})
	}
	s.Services = append(s.Services, service)
	return &s.Services[len(s.Services)-1].Spec
}

func withVolume(spec *swarm.ServiceSpec, name string) *swarm.ServiceSpec {
	spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: name, Target: "/data"}}
	return spec
}

func (s *Swarm) join(spec *swarm.ServiceSpec, name, driver, subnet string) {
	if s.Network(name) == nil {
		prefix, _ := netip.ParsePrefix(subnet) // "" stands for no subnet
		s.Networks = append(s.Networks, network.Network{ID: name + "id", Name: name, Driver: driver,
			IPAM: network.IPAM{Config: []network.IPAMConfig{{Subnet: prefix}}}})
	}
	spec.TaskTemplate.Networks = append(spec.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: name + "id"})
}

func decided(t *testing.T, from, to *Swarm) (*Plan, string) {
	t.Helper()
	p, err := Decide(from, to, Choice{})
	var out strings.Builder
	if err != nil || p.Print(&out) != nil {
		t.Fatal(err)
	}
	return p, out.String()
}

func TestMigrationReport(t *testing.T) {
	for want, arrange := range map[string]func(old, own *Swarm){
		"gets the constraint node.hostname==h2": func(old, _ *Swarm) { withVolume(old.run("db", "h2"), "v") },
		"gets the constraint node.hostname!=h2": func(old, _ *Swarm) { withVolume(old.run("db", "h1", "h3"), "v") },
		"stays      mount source v{{.Task.Slot}} depends on the task slot": func(old, _ *Swarm) {
			withVolume(old.run("db", "h1", "h3"), "v{{.Task.Slot}}")
		},
		"stays      mount source {{.Node.ID}} contains an ID": func(old, _ *Swarm) {
			withVolume(old.run("db", "h1"),
				"{{.Node.ID}}")
		},
		"stays      a task is on a node that is down": func(old, _ *Swarm) {
			withVolume(old.run("db", "h1"), "v")
			old.Nodes[0].Status.State = swarm.NodeStateDown
		},
		"stays      only 1 of 2 tasks are running": func(old, _ *Swarm) {
			withVolume(old.run("db", "h1"), "v").Mode.Replicated.Replicas = new(uint64(2))
		},
		"stays      the service cannot run on h3": func(old, own *Swarm) {
			withVolume(old.run("db", "h3"), "v")
			own.Nodes = own.Nodes[:2]
		},
		"stays      Shoal already has a service with this name": func(old, own *Swarm) { old.run("db"); own.run("db") },
		`stays      the service sets the field "Colour"`: func(old, _ *Swarm) {
			old.run("db")
			old.Unknown = map[string]string{"db": unknownField([]byte(`{"Spec": {"TaskTemplate": {"Colour": 1}}}`))}
		},
		"stays      network lan uses the driver macvlan, and both swarms would assign": func(old, _ *Swarm) {
			old.join(old.run("db"), "lan", "macvlan", "")
		},
		"network app gets new subnets": func(old, own *Swarm) {
			old.join(old.run("db"), "app", overlayDriver, "10.0.0.0/16")
			own.join(own.run("web"), "ingress", overlayDriver, "10.0.0.0/24")
		},
		"stays      secret key uses a driver or a template": func(old, _ *Swarm) {
			old.Secrets = []swarm.Secret{{Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"},
				Templating: &swarm.Driver{Name: "golang"}}}}
		},
		"stays      dockerd's network docker_gwbridge overlaps": func(old, own *Swarm) {
			old.join(new(swarm.ServiceSpec), "docker_gwbridge", "bridge", "172.18.0.0/16")
			own.join(new(swarm.ServiceSpec), "bridge", "bridge", "172.18.0.0/16")
		},
	} {
		old, own := aSwarm(transfer.Dockerd), aSwarm(transfer.Shoal)
		arrange(old, own)
		if _, out := decided(t, old, own); !strings.Contains(out, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
}

// TestConstraintStaysUnlessABindingReplacesIt generates the combinations of policy, replicas and mounts.
func TestConstraintStaysUnlessABindingReplacesIt(t *testing.T) {
	volume := mount.Mount{Type: mount.TypeVolume, Source: "v", Target: "/v"}
	path := mount.Mount{Type: mount.TypeBind, Source: "/srv/db", Target: "/db"}
	for _, swarmPolicy := range []string{"", "move", "stay"} {
		for _, ownPolicy := range []string{"", "move", "stay"} {
			for _, hosts := range [][]string{{"h2"}, {"h2", "h2"}, {"h1", "h2"}} {
				for i, mounts := range [][]mount.Mount{{volume}, {path}, {volume, path}} {
					old, own := aSwarm(transfer.Dockerd), aSwarm(transfer.Shoal)
					own.Swarm.Cluster = &swarm.ClusterInfo{}
					own.Swarm.Cluster.Spec.Labels = map[string]string{"shoal.volume.default": swarmPolicy}
					spec := old.run("db", hosts...)
					spec.Labels = map[string]string{"shoal.volume": ownPolicy}
					spec.TaskTemplate.ContainerSpec.Mounts = mounts
					p, out := decided(t, old, own)
					bound := cmp.Or(ownPolicy, swarmPolicy) == "stay" && len(hosts) == 1 && i == 0
					m := p.services[0]
					if len(constraintsOf(m.spec)) == 0 || slices.Equal(m.temporary, constraintsOf(m.spec)) != bound ||
						strings.Contains(out, "gets the constraint") == bound {
						t.Errorf("policies %q and %q on %v with %v:\n%s", swarmPolicy, ownPolicy, hosts, mounts, out)
					}
					if again := (&Plan{from: own}).resumed(m); (len(constraintsOf(again.spec)) == 0) != bound {
						t.Errorf("a failed undo leaves the constraints %v:\n%s", constraintsOf(again.spec), out)
					}
				}
			}
		}
	}
}

func TestGroups(t *testing.T) {
	old := aSwarm(transfer.Dockerd)
	old.join(old.run("a"), "one", overlayDriver, "10.0.1.0/24")
	old.join(old.run("b"), "two", overlayDriver, "10.0.2.0/24")
	old.run("c")
	both := old.run("d")
	old.join(both, "one", "", "")
	old.join(both, "two", "", "")
	p, _ := decided(t, old, aSwarm(transfer.Shoal))
	var got [][]string
	for i, group := range p.groups() {
		got = append(got, nil)
		for _, m := range group {
			got[i] = append(got[i], m.name)
		}
	}
	if fmt.Sprint(got) != "[[a d b] [c]]" {
		t.Error(got)
	}
}

// TestWayBack: a parked service returns with its definition and its chosen port, to the node that has its data now.
func TestWayBack(t *testing.T) {
	old, own := aSwarm(transfer.Dockerd), aSwarm(transfer.Shoal)
	spec := withVolume(old.run("db", "h1"), "v")
	spec.Labels = map[string]string{"a": "b"}
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	old.Services[0].Endpoint.Ports = []swarm.PortConfig{{TargetPort: 80, PublishedPort: 30001}}
	want := withPorts(*spec, old.Services[0].Endpoint.Ports)
	*spec, old.Tasks = parked(withChosenPorts(old.Services[0]), []string{"h1"}), nil
	if *spec.Mode.Replicated.Replicas != 0 || len(portsOf(*spec)) != 0 {
		t.Fatalf("parked: %+v", spec)
	}
	for _, host := range []string{"h1", "h2"} { // at first Shoal has no such service
		p, out := decided(t, own, old)
		if m := p.services[0]; !m.stopFirst ||
			!reflect.DeepEqual(m.spec, withConstraints(want, []string{"node.hostname==" + host})) {
			t.Errorf("%+v\n%s", m.spec, out)
		}
		own.run("db", "h2")
	}
}

// TestUnknownField checks that a field of a newer dockerd blocks a service only if the field is set.
func TestUnknownField(t *testing.T) {
	for resources, want := range map[string]string{
		`{"Limits": {}, "Reservations": {}, "MemorySwappiness": null}`:     "", // Docker 29.0 and 29.1
		`{"MemorySwappiness": -1, "SwapBytes": null}`:                      "",
		`{"Limits": {"MemoryBytes": 9223372036854775807, "Future": null}}`: "",
		`{"Reservations": {"GenericResources": [{"Future": null}]}}`:       "",
		`{"MemorySwappiness": 0}`:                                          "", // Plan.Check rejects it
		`{"MemorySwappiness": null, "SwapBytes": -1}`:                      "",
		`{"Future": 0}`: `"Future"`,
		`{"Reservations": {"GenericResources": [{"Future": {"Count": 1}}]}}`: `"Future"`,
	} {
		service := `{"ID": "x", "Spec": {"Name": "web", "TaskTemplate": {"Resources": ` + resources + `}}}`
		if got := unknownField([]byte(service)); got != want {
			t.Errorf("%s: got %q, want %q", resources, got, want)
		}
	}
}
