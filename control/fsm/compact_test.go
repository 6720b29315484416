package fsm

import (
	"bytes"
	"fmt"
	"net/netip"
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// newTasks returns operations that create n tasks of one service.
func newTasks(n int) []api.Op {
	network := swarm.Network{ID: "net", Meta: swarm.Meta{CreatedAt: day, UpdatedAt: day},
		IPAMOptions: &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/16")}}}}
	spec := swarm.TaskSpec{
		ContainerSpec: &swarm.ContainerSpec{Image: "web:1", Env: []string{"A=1", "B=2"}},
		Placement:     &swarm.Placement{Constraints: []string{"node.role == worker"}},
		Networks:      []swarm.NetworkAttachmentConfig{{Target: network.ID}},
	}
	ops := make([]api.Op, n)
	for i := range ops {
		t := &api.Task{ServiceName: "web"}
		t.ID, t.ServiceID, t.Slot, t.Spec = fmt.Sprint("t", i), "s1", i+1, spec
		t.Status = swarm.TaskStatus{Timestamp: day, State: swarm.TaskStateAssigned}
		addr := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 16)
		t.NetworksAttachments = []swarm.NetworkAttachment{{Network: network, Addresses: []netip.Prefix{addr}}}
		ops[i] = api.Create(t)
	}
	return ops
}

func roundTrip(t testing.TB, version int, ops []api.Op) ([]byte, Command) {
	t.Helper()
	raw, err := EncodeFor(version, Command{Now: day, Ops: ops})
	if err != nil {
		t.Fatal(err)
	}
	c, err := Decode(raw)
	if err != nil {
		t.Fatal(err)
	}
	return raw, c
}

// TestFormatsDecodeToTheSameCommand includes tasks whose specs and networks differ although their keys are equal.
func TestFormatsDecodeToTheSameCommand(t *testing.T) {
	ops := newTasks(6)
	task := func(i int) *api.Task { return ops[i].Object.(*api.Task) }
	task(3).Spec.ContainerSpec = &swarm.ContainerSpec{Image: "web:2"}
	task(4).NetworksAttachments[0].Network.Spec.Internal = true
	task(5).Version.Index, task(5).NetworksAttachments = 7, []swarm.NetworkAttachment{}
	ops = append(ops, api.Update(task(5)), api.Delete(task(0)), api.Create(service(1)),
		api.Status(&api.Task{Task: swarm.Task{ID: "t1"}}), api.NodeStatus(api.PartState, &api.Node{}))
	old, want := roundTrip(t, compactVersion-1, ops)
	raw, got := roundTrip(t, compactVersion, ops)
	if old[0] != formatJSON || raw[0] != formatCompact {
		t.Errorf("older managers get format %d, current managers get format %d", old[0], raw[0])
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the commands differ:\n%s\n%s", old, raw)
	}
}

func TestCompactEntryStoresASpecOnce(t *testing.T) {
	raw, _ := roundTrip(t, compactVersion, newTasks(10))
	for _, text := range []string{"web:1", "Subnet"} {
		if n := bytes.Count(raw, []byte(text)); n != 1 {
			t.Errorf("the entry contains %q %d times", text, n)
		}
	}
}

func TestDecodeRejectsBrokenCompactEntries(t *testing.T) {
	for _, text := range []string{
		`{"Ops":[{}]}`,
		`{"Ops":[{"Action":"create","Task":{"Spec":0}}]}`,
		`{"Specs":[{}],"Ops":[{"Action":"create","Task":{"Spec":-1}}]}`,
		`{"Specs":[{}],"Ops":[{"Action":"create","Task":{"NetworksAttachments":[{"Network":0}]}}]}`,
	} {
		if _, err := Decode(append([]byte{formatCompact}, text...)); err == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}

// BenchmarkEntry encodes and decodes an entry that creates 500 tasks.
func BenchmarkEntry(b *testing.B) {
	ops := newTasks(500)
	for _, version := range []int{compactVersion - 1, compactVersion} {
		b.Run(fmt.Sprint("version ", version), func(b *testing.B) {
			for b.Loop() {
				roundTrip(b, version, ops)
			}
		})
	}
}

func TestEveryFormatCarriesTheAuthor(t *testing.T) {
	for _, version := range []int{1, compactVersion} {
		raw, err := EncodeFor(version, Command{Now: day, Author: "anna", Ops: newTasks(1)})
		if err != nil {
			t.Fatal(err)
		}
		if c, err := Decode(raw); err != nil || c.Author != "anna" {
			t.Errorf("version %d: the author is %q, %v", version, c.Author, err)
		}
		// Existing logs have no author.
		c, err := Decode(bytes.Replace(raw, []byte(`"Author":"anna",`), nil, 1))
		if err != nil || c.Author != "" || len(c.Ops) != 1 {
			t.Errorf("version %d: an entry without an author decodes to %+v, %v", version, c, err)
		}
	}
}
