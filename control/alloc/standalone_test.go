package alloc

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// standaloneWorld has the networks a and b. b has one address for containers.
func standaloneWorld() *world {
	w := newWorld()
	w.network("a", swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.1.0.0/24")})
	w.network("b", swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.2.0.0/30")})
	w.plan()
	return w
}

// request does what the dispatcher does for a container, and plans. Each network is NAME or NAME=ADDRESS.
func (w *world) request(id, node string, networks ...string) {
	t := &api.Task{}
	t.ID, t.NodeID, t.DesiredState, t.Status.State = id, node, swarm.TaskStateRunning, swarm.TaskStateNew
	if old := w.tasks[id]; old != nil {
		t = old.Copy()
	}
	t.Spec = swarm.TaskSpec{Runtime: swarm.RuntimeNetworkAttachment}
	t.Attach = api.Attach{StaticAddrs: map[string][]netip.Addr{}}
	for _, n := range networks {
		name, addr, static := strings.Cut(n, "=")
		t.Spec.Networks = append(t.Spec.Networks, swarm.NetworkAttachmentConfig{Target: name})
		if static {
			t.Attach.StaticAddrs[name] = []netip.Addr{netip.MustParseAddr(addr)}
		}
	}
	w.put(t)
	w.plan()
	if t = w.tasks[id].Copy(); t.Status.State == swarm.TaskStatePending {
		t.Status.State = swarm.TaskStateRunning
		w.put(t)
	}
}

func (w *world) wantAddresses(t *testing.T, id, want string) {
	t.Helper()
	var got []netip.Prefix
	for _, at := range w.tasks[id].NetworksAttachments {
		got = append(got, at.Addresses...)
	}
	if fmt.Sprint(got) != want {
		t.Errorf("task %s has %v, want %s", id, got, want)
	}
}

func TestRunningContainerChangesNetworks(t *testing.T) {
	w := standaloneWorld()
	w.request("t1", "n1", "a")
	w.request("t1", "n1", "a", "b")
	w.wantAddresses(t, "t1", "[10.1.0.2/24 10.2.0.2/30]")
	if state := w.tasks["t1"].Status.State; state != swarm.TaskStateRunning {
		t.Errorf("the task is %s", state)
	}

	w.request("t2", "n1", "a")
	w.request("t2", "n1", "a", "b")
	w.wantAddresses(t, "t2", "[10.1.0.3/24]")
	if task := w.tasks["t2"]; !strings.Contains(task.Attach.Err, "no address left") || task.Status.Err != "" {
		t.Errorf("a full network gives %q, and the status %q", task.Attach.Err, task.Status.Err)
	}

	w.request("t1", "n1", "a")
	w.wantAddresses(t, "t1", "[10.1.0.2/24]")
	w.release()
	if w.plan() != 0 {
		t.Error("a failed request is retried although the client has received the error")
	}
	w.request("t2", "n1", "a", "b")
	w.wantAddresses(t, "t2", "[10.1.0.3/24 10.2.0.2/30]")
}

func TestStaticAddress(t *testing.T) {
	w := standaloneWorld()
	w.request("t1", "n1", "a=10.1.0.2")
	w.request("dynamic", "n1", "a")
	w.wantAddresses(t, "t1", "[10.1.0.2/24]")
	w.wantAddresses(t, "dynamic", "[10.1.0.3/24]")

	w.request("other", "n2", "a=10.1.0.2")
	if err := w.tasks["other"].Status.Err; !strings.Contains(err, "Address already in use") {
		t.Errorf("an address of another node's container gives %q", err)
	}
	w.commit(api.Delete(w.tasks["other"]))

	// docker restart: the new task arrives before the report of the old task's end, and then waits for the release.
	w.request("t2", "n1", "a=10.1.0.2")
	for _, step := range []func(){func() { w.end("t1") }, w.release} {
		if task := w.tasks["t2"]; len(task.NetworksAttachments) > 0 || task.Status.Err != "" {
			t.Fatalf("before the release the task has %v, and the error %q", task.NetworksAttachments, task.Status.Err)
		}
		step()
		w.plan()
	}
	w.wantAddresses(t, "t2", "[10.1.0.2/24]")
}

func TestCheckStaticAddrs(t *testing.T) {
	n := standaloneWorld().networks["a"]
	for text, valid := range map[string]bool{
		"": true, "10.1.0.200": true, "10.1.0.0": false, "10.1.0.1": false, "10.1.0.255": false, "10.9.0.2": false,
		"fd00::2": false, "10.1.0.2 10.1.0.3": false,
	} {
		var addrs []netip.Addr
		for addr := range strings.FieldsSeq(text) {
			addrs = append(addrs, netip.MustParseAddr(addr))
		}
		if err := CheckStaticAddrs(n, addrs); (err == nil) != valid {
			t.Errorf("%q: %v", text, err)
		}
	}
}
