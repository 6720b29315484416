package leader

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// addressModel has a small overlay network, and a LAN to which all nodes except n4 are connected.
type addressModel struct {
	*model
	id string
}

func newAddressModel(t fataler) *addressModel {
	m := &addressModel{model: newModel(t, 4)}
	m.plan()
	for i := 1; i <= 3; i++ {
		m.node(fmt.Sprint("n", i), func(n *api.Node) {
			n.LAN.Interfaces = []api.LANInterface{
				{Name: "eth0", Addrs: []netip.Addr{netip.AddrFrom4([4]byte{192, 168, 1, byte(1 + i)})}}}
		})
	}
	// The API rejects a new label with another service's address. The range keeps the drawn addresses free instead.
	m.network("app", swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.9.0.0/24"),
		Range: netip.MustParsePrefix("10.9.0.0/26")})
	lan := &api.Network{}
	lan.ID, lan.Spec.Name, lan.Spec.Scope = "lan-id", "lan", api.ScopeSwarm
	lan.Spec.DriverConfiguration = &swarm.Driver{Name: api.DriverMacvlan}
	lan.Spec.IPAMOptions = &swarm.IPAMOptions{
		Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("192.168.1.0/24")}}}
	m.commit(api.Create(lan))
	return m
}

func onNetworks(spec swarm.ServiceSpec, ids ...string) swarm.ServiceSpec {
	for _, id := range ids {
		spec.TaskTemplate.Networks = append(spec.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: id})
	}
	return spec
}

// advance lets the nodes take one step. Like an agent, a node starts no task that lacks the grant.
func (m *addressModel) advance() {
	m.plan()
	for _, t := range m.view().Tasks() {
		n, next := m.view().Node(t.NodeID), step(t)
		waits := next == swarm.TaskStateRunning && t.UsesServiceAddrs() && !t.ServiceAddrs.Granted
		if n != nil && n.Status.State == swarm.NodeStateReady && next != "" && !waits {
			m.report(t, next)
		}
	}
	m.now = m.now.Add(3 * time.Second)
}

func (m *addressModel) rest() {
	for range 20 {
		m.advance()
		m.commit(api.ReleaseUpTo(m.index))
	}
}

// checkUnique fails if two running tasks may use one address, or if a task has the address of a node.
func (m *addressModel) checkUnique() {
	users := map[netip.Addr]string{}
	for _, n := range m.view().Nodes() {
		for _, i := range n.LAN.Interfaces {
			users[i.Addrs[0]] = n.ID
		}
	}
	for _, t := range m.view().Tasks() {
		for _, a := range t.NetworksAttachments {
			if t.Status.State != swarm.TaskStateRunning || t.Withholds(a.Network.ID) {
				continue
			}
			if other := users[a.Addresses[0].Addr()]; other != "" {
				m.t.Fatalf("%s and %s use %s", other, t.ID, a.Addresses[0])
			}
			users[a.Addresses[0].Addr()] = t.ID
		}
	}
}

func (m *addressModel) change(t *rapid.T, serial int) {
	node := fmt.Sprint("n", rapid.IntRange(1, 2).Draw(t, "node"))
	switch rapid.IntRange(0, 9).Draw(t, "change") {
	case 0:
		m.update(m.id, func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ForceUpdate++
			s.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: rapid.SampledFrom(
				[]swarm.UpdateOrder{swarm.UpdateOrderStartFirst, swarm.UpdateOrderStopFirst}).Draw(t, "order")}
		})
	case 1:
		m.scale(m.id, rapid.Uint64Range(0, 3).Draw(t, "replicas"))
	case 2:
		m.update(m.id, func(s *swarm.ServiceSpec) {
			s.Labels[labels.Address] = fmt.Sprint("10.9.0.", rapid.IntRange(100, 102).Draw(t, "address"))
		})
	case 3:
		if s := m.view().Service(m.id).Copy(); s.PreviousSpec != nil {
			s.RollBack(m.now, "requested")
			m.commit(api.Update(s))
		}
	case 4:
		old := m.view().Service(m.id).Copy()
		m.commit(api.Delete(old))
		old.Spec.Name = fmt.Sprint("db", serial)
		m.id = m.create(old.Spec)
	case 5:
		m.kill(node)
	case 6:
		m.revive(node)
	case 7:
		choices := []swarm.NodeAvailability{swarm.NodeAvailabilityDrain, swarm.NodeAvailabilityActive}
		m.setAvailability(node, rapid.SampledFrom(choices).Draw(t, "availability"))
	case 8:
		m.elect()
	case 9:
		m.commit(api.ReleaseUpTo(m.index))
	}
}

// Whatever happens to a service, no two tasks use one address, and the service ends up at the address of its label.
func TestServiceKeepsItsAddress(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newAddressModel(t)
		defer m.stop()
		spec := onNetworks(replicatedSpec("db", 1), "app-id", "lan-id")
		spec.Labels = map[string]string{labels.Address: "10.9.0.2"} // the first dynamic address
		m.create(onNetworks(replicatedSpec("a-client", 2), "app-id"))
		m.id, m.committed = m.create(spec), m.checkUnique
		for i := range rapid.IntRange(0, 10).Draw(t, "changes") {
			for range rapid.IntRange(1, 4).Draw(t, "steps") {
				m.advance()
			}
			m.change(t, i)
		}
		m.rest()
		s := m.view().Service(m.id)
		want := s.Spec.Labels[labels.Address] + "/24"
		if got := fmt.Sprint(s.VirtualIPs("app-id")); got != "["+want+"]" {
			t.Fatalf("the service has %s, want %s: %v", got, want, m.s.alloc.Errors())
		}
		m.mustRun(m.id, int(s.Replicas()))
		for _, task := range m.running(m.id) {
			onLAN := task.NetworksAttachments[1].Addresses
			if (task.NetworksAttachments[0].Addresses[0].String() == want) != s.HasOneTask() || task.NodeID == "n4" ||
				slices.Equal(onLAN, s.VirtualIPs("lan-id")) != s.HasOneTask() {
				t.Fatalf("task %s has %v:\n%s", task.ID, task.NetworksAttachments, m.dump(m.id))
			}
		}
	})
}

func TestReplacementOfALostTaskIsATakeover(t *testing.T) {
	m := newAddressModel(t)
	m.id = m.create(onNetworks(replicatedSpec("hub", 1), "lan-id"))
	m.rest()
	old := m.running(m.id)[0]
	m.kill(old.NodeID)
	m.rest()
	next := m.running(m.id)[0]
	if old.ServiceAddrs.Takeover || !next.ServiceAddrs.Takeover || !m.view().Task(old.ID).Withholds("lan-id") ||
		!slices.Equal(next.NetworksAttachments[0].Addresses, old.NetworksAttachments[0].Addresses) {
		t.Fatalf("the tasks have %+v and %+v", m.view().Task(old.ID).ServiceAddrs, next.ServiceAddrs)
	}
	m.setAvailability(old.NodeID, swarm.NodeAvailabilityDrain)
	m.update(m.id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ForceUpdate++ })
	m.rest()
	if m.running(m.id)[0].ServiceAddrs.Takeover {
		t.Error("a drained node still requires the gateway")
	}
}

func TestNodeWithoutParentRunsNoTask(t *testing.T) {
	m := newAddressModel(t)
	global := m.create(onNetworks(globalSpec("probe"), "lan-id"))
	pinned := onNetworks(replicatedSpec("hub", 1), "lan-id")
	pinned.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname==n4"}}
	m.id = m.create(pinned)
	m.rest()
	if len(m.view().TasksByService(global)) != 3 ||
		!strings.Contains(m.dump(m.id), "n4: no parent interface is in the subnet 192.168.1.0/24") {
		t.Fatal(m.dump(global), m.dump(m.id))
	}
	m.node("n4", func(n *api.Node) {
		n.LAN.Interfaces = []api.LANInterface{{Name: "wlan0", Addrs: []netip.Addr{netip.MustParseAddr("192.168.1.99")}}}
	})
	m.rest()
	m.mustRun(global, 4)
	m.mustRun(m.id, 1)
}
