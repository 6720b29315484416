package alloc

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func (w *world) webTask() string {
	t := &api.Task{ServiceLabels: map[string]string{labels.HTTPHost: "a.example"}}
	t.ID, t.ServiceID, t.DesiredState, t.Status.State = api.NewID(), "web", swarm.TaskStateRunning, swarm.TaskStateNew
	w.put(t)
	w.plan()
	return t.ID
}

func TestAllocationContinuesInAnAddedSubnet(t *testing.T) {
	w := newWorld()
	w.network("ingress", config("10.0.0.0/29"))
	w.service("web", nil)
	w.plan()
	for range 5 {
		w.webTask()
	}
	waiting := w.webTask()
	if got := w.tasks[waiting].Status.Err; !strings.Contains(got, "netctl network extend-ingress") {
		t.Fatalf("the sixth task has the error %q", got)
	}
	next, err := AddSubnet(w.store.View(), w.networks["ingress"], netip.Prefix{})
	if err != nil {
		t.Fatal(err)
	}
	w.put(next)
	w.network("app")
	w.plan()
	w.a = Load(w.store.View()) // a new leader
	for id, want := range map[string]string{waiting: "10.0.1.2/24", w.webTask(): "10.0.1.3/24"} {
		if on := w.tasks[id].NetworksAttachments; len(on) != 1 || len(on[0].Addresses) != 1 ||
			on[0].Addresses[0].String() != want {
			t.Errorf("got %+v, want the address %s", on, want)
		}
	}
	if got := w.networks["app"].IPAMOptions.Configs[0].Subnet.String(); got != "10.0.2.0/24" {
		t.Errorf("the next network has the subnet %s", got)
	}
}

func TestAddSubnetRejections(t *testing.T) {
	w := newWorld()
	w.network("ingress", config("10.0.0.0/24"))
	w.network("app", config("10.5.0.0/24"))
	w.plan()
	for subnet, want := range map[string]string{
		"10.0.0.0/24": "overlap", "10.0.0.0/20": "overlap", "10.5.0.128/25": "overlap", "fd00::/64": "IP family",
		"10.6.0.1/32": "10.6.0.1/32", "127.0.0.0/24": "127.0.0.0/24", "169.254.0.0/16": "169.254.0.0/16",
	} {
		_, err := AddSubnet(w.store.View(), w.networks["ingress"], netip.MustParsePrefix(subnet))
		if api.KindOf(err) != api.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", subnet, err, want)
		}
	}
	if got := w.networks["ingress"].IPAMOptions.Configs; len(got) != 1 {
		t.Errorf("the stored network was changed: %v", got)
	}
}
