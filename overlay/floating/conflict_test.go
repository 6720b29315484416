package floating

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

// addCluster starts two nodes of another cluster with the same addresses and the highest source addresses.
func (n *network) addCluster(tag uint16, vrid uint8) (added []*node) {
	for i := range byte(2) {
		source := n.nodes[0].link.Source.AsSlice()
		source[len(source)-1] = 200 + i
		h := &node{net: n, cfg: Config{VRID: vrid, Tag: tag, Addrs: n.addrs, Rank: int(i)},
			link: Link{Index: 1, MAC: MAC{2, 5: 200 + i}}}
		h.link.Source, _ = netip.AddrFromSlice(source)
		n.nodes, added = append(n.nodes, h), append(added, h)
		h.start()
	}
	return added
}

func (h *node) wantReason(state State, part string) {
	h.net.t.Helper()
	if s := h.Status(); s.State != state || !strings.Contains(s.Reason, part) || h.assigned() != (state == Holder) {
		h.net.t.Fatalf("the status is %+v (assigned: %v), want %s because of %q", s, h.assigned(), state, part)
	}
}

func TestSecondClusterNeverTakesTheAddress(t *testing.T) {
	for name, fault := range map[string]func(*node){
		"power cut": func(h *node) { h.Election, h.expires = nil, time.Time{} },
		"drain":     func(h *node) { h.configure(true, false) },
		"release":   (*node).release,
	} {
		t.Run(name, func(t *testing.T) {
			forSeeds(t, func(n *network, holder *node) {
				first := n.nodes
				second := n.addCluster(2, uint8(7+n.random.IntN(2)))
				second[0].configure(false, true)
				n.observe = func() {
					if slices.ContainsFunc(second, (*node).assigned) {
						t.Fatal("the second cluster has taken the address")
					}
				}
				n.run(time.Second + n.upTo(5*time.Second))
				fault(holder)
				n.run(8 * time.Second)
				for _, h := range second {
					h.wantReason(Conflict, "is not in this cluster")
				}
				n.nodes = first
				n.forbidReasons()
				n.holder()
			})
		})
	}
}

func TestClustersThatMeetKeepOneHolder(t *testing.T) {
	forSeeds(t, func(n *network, _ *node) {
		first := n.nodes
		second := n.addCluster(2, 7)
		second[0].side, second[1].side = 1, 1
		n.run(3 * time.Second)
		second[0].side, second[1].side = 0, 0
		n.run(8 * time.Second)
		for _, h := range first {
			h.wantReason(Conflict, "is not in this cluster")
		}
		n.nodes = second
		n.holder()
	})
}

func TestUntaggedNodesAreMembersOnlyDuringAnUpgrade(t *testing.T) {
	for _, upgrading := range []bool{true, false} {
		n := newNetwork(t, 0, 2)
		old, upgraded := n.nodes[0], n.nodes[1]
		old.cfg.Tag, upgraded.Election = 0, nil
		old.start()
		n.run(2 * time.Second)
		upgraded.cfg.AcceptUntagged = upgrading
		upgraded.start()
		n.run(time.Second)
		upgraded.wantReason(map[bool]State{true: Backup, false: Conflict}[upgrading], "")
		upgraded.cfg.AcceptUntagged = false
		upgraded.Configure(upgraded.cfg)
		n.run(untaggedTime / 2) // the last node has yet to replace its process
		upgraded.wantReason(map[bool]State{true: Backup, false: Conflict}[upgrading], "")
		n.run(untaggedTime)
		upgraded.wantReason(Conflict, "is not in this cluster")
	}
}

// advertiseForeign delivers the advertisements of keepalived, which has an interval of one second, to all nodes.
func (n *network) advertiseForeign(vrid uint8, addr netip.Addr, seconds int) {
	p := Packet{MAC: strangerMAC, VRID: vrid, Priority: 100, Interval: time.Second, Source: addr.Next().Next(),
		Addrs: []netip.Addr{addr.Prev().Prev(), addr}}
	for range seconds {
		for _, h := range n.nodes {
			if h.Election != nil {
				h.Receive(n.now, p)
			}
		}
		n.run(time.Second)
	}
}

func TestLateRouterWithTheSameVRID(t *testing.T) {
	forSeeds(t, func(n *network, holder *node) {
		n.advertiseForeign(7, n.addrs[0].Next(), 2)
		holder.wantReason(Holder, "also uses VRID 7")
		n.other(holder).wantReason(Backup, "also uses VRID 7")
		holder.Election, holder.expires = nil, time.Time{}
		n.advertiseForeign(7, n.addrs[0].Next(), 1)
		n.holder().wantReason(Holder, "also uses VRID 7")
	})
}

func TestSilencedRouterIsReportedForAWhile(t *testing.T) {
	n := newNetwork(t, 0, 1)
	n.run(2 * time.Second)
	n.advertiseForeign(7, addr4.Next(), 1)
	n.run(time.Minute)
	n.holder().wantReason(Holder, "also uses VRID 7")
	n.run(vridWarningTime)
	n.forbidReasons()
}

func TestLateRouterWithTheSameAddress(t *testing.T) {
	forSeeds(t, func(n *network, holder *node) {
		vrid, addr := uint8(7+n.random.IntN(2)), n.addrs[len(n.addrs)-1]
		n.advertiseForeign(vrid, addr, 2)
		holder.wantReason(Holder, "is not in this cluster")
		holder.Election, holder.expires = nil, time.Time{}
		n.advertiseForeign(vrid, addr, 8)
		n.other(holder).wantReason(Conflict, "is not in this cluster")
		n.run(8 * time.Second)
		n.holder()
	})
}

func TestNodeKeepsItsOwnAddress(t *testing.T) {
	forSeeds(t, func(n *network, _ *node) {
		owner, addr := n.nodes[n.random.IntN(len(n.nodes))], n.addrs[n.random.IntN(len(n.addrs))]
		owner.SetOwned(n.now, owner.link, addr, "own address")
		n.run(2 * Interval)
		n.observe = func() {
			if slices.ContainsFunc(n.nodes, (*node).assigned) {
				t.Fatal("a node holds the address of another node")
			}
		}
		n.run(12 * time.Second)
		for _, h := range n.nodes {
			h.wantReason(Conflict, "address")
		}
		if n.router[addr] != owner.link.MAC {
			t.Fatalf("the router sends %s to %v", addr, n.router[addr])
		}
		n.observe = nil
		owner.plug(true) // the address is removed from the node
		n.run(8 * time.Second)
		n.holder()
	})
}

func TestReturningNodeGetsItsOwnAddressBack(t *testing.T) {
	forSeeds(t, func(n *network, holder *node) {
		owner := n.other(holder)
		owner.Election = New(n.now, owner.cfg, owner)
		owner.SetOwned(n.now, owner.link, n.addrs[0], "own address")
		n.run(3 * Interval)
		holder.wantReason(Conflict, "as its own address")
		if n.router[n.addrs[0]] != owner.link.MAC {
			t.Fatalf("the router sends the address to %v", n.router[n.addrs[0]])
		}
	})
}
