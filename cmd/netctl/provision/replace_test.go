package provision

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// threeManagers returns a cluster and its servers.
func threeManagers(t *testing.T) (c cluster, servers []*server) {
	for i := range 3 {
		servers = append(servers, host(t, i+1))
		c.admit(servers[i], true)
	}
	return c, servers
}

func TestRebuiltServerTakesOverOnlyOnRequest(t *testing.T) {
	for _, rebuilt := range []*server{host(t, 1), host(t, 9, "hostname h1"), host(t, 1, "hostname new")} {
		c, servers := threeManagers(t)
		servers[0] = rebuilt
		_, err := planInstall(servers, c, InstallOptions{Replace: true})
		expectError(t, err, "requires a node that is down")
		c.nodes[0].Status.State = swarm.NodeStateDown
		_, err = planInstall(servers, c, InstallOptions{})
		expectError(t, err, "add --replace")
		for _, step := range []func(){
			func() {},
			func() {
				c.nodes[0].Spec = swarm.NodeSpec{Annotations: swarm.Annotations{Labels: map[string]string{
					labelReplacedRole: "manager"}}}
			},
			func() { c.admit(rebuilt, true); c.nodes[3].ID, rebuilt.membership.NodeID = "new", "new" },
		} {
			step() // a run was interrupted at this point
			plan, err := planInstall(servers, c, InstallOptions{Replace: true})
			if err != nil || roles(plan) != "MMM" || plan[0].replaces.ID != "id-h1" || plan[1].replaces != nil {
				t.Fatalf("got %s, %v and %+v", roles(plan), err, plan)
			}
		}
	}
}

func TestRebootKeepsTheQuorum(t *testing.T) {
	c, _ := threeManagers(t)
	if ids, err := planReboot(c, []string{"H2\r", "id-h2"}, false); err != nil || len(ids) != 1 {
		t.Errorf("got %v and %v", ids, err)
	}
	_, err := planReboot(c, []string{"h9"}, false)
	expectError(t, err, `does not list a node "h9"`)
	two := cluster{nodes: c.nodes[:2]}
	_, err = planReboot(two, nil, false)
	expectError(t, err, "no quorum")
	if ids, err := planReboot(two, nil, true); err != nil || len(ids) != 2 {
		t.Errorf("with force: got %v and %v", ids, err)
	}
	c.nodes[2].Status.State = swarm.NodeStateDown
	_, err = planReboot(c, []string{"h1"}, true)
	expectError(t, err, "node h3 is down")
}

func TestFailoverIsOfferedOnceForEachLostGroup(t *testing.T) {
	copies := []api.VolumeCopy{{Name: "kept", NodeID: "new"}, {Name: "cache", NodeID: "old", Status: "bound"}}
	for _, group := range [][]string{{"data", "wal"}, {"kept"}} {
		for _, name := range group {
			copies = append(copies, api.VolumeCopy{Name: name, NodeID: "old", Hostname: "h1", Status: "bound"},
				api.VolumeCopy{Name: name, NodeID: "other", Standby: &api.StandbyStatus{Volumes: group, From: "h1"}})
		}
	}
	if lost := recoverable(copies, "old", "new"); len(lost) != 1 || lost[0].Name != "data" {
		t.Errorf("got %+v, want only data", lost)
	}
}

func TestVolumeIsNotLostAfterFailover(t *testing.T) {
	lost := lostVolumes([]api.VolumeCopy{
		{Name: "data", NodeID: "old", Status: "unbound"}, {Name: "data", NodeID: "other", Status: "bound"},
		{Name: "part", NodeID: "old", Status: "bound"}, {Name: "part", NodeID: "other", Status: "bound"},
		{Name: "cache", NodeID: "old", Status: "unbound"},
	}, "old")
	if len(lost) != 2 || lost[0] != "part" || lost[1] != "cache" {
		t.Errorf("got %v, want part and cache", lost)
	}
}
