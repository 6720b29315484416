package rtnl

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

func (k *Kernel) setEntry(o vxlan.Set) error {
	return k.withLink(o.LinkID, func(s *nsConn, index int) error {
		switch e := o.Entry.(type) {
		case vxlan.Address:
			return s.netlink.AddrReplace(byIndex(index), address(e.Prefix))
		case vxlan.SubnetRoute: // appended, because another link may have a route to the same subnet
			return s.netlink.RouteAppend(subnetRoute(index, e.Of))
		case vxlan.Route:
			return s.netlink.RouteReplace(route(index, e))
		case vxlan.Rule:
			return s.setRule(e)
		}
		return k.setEntries([]vxlan.Op{o})
	})
}

func (k *Kernel) delEntry(o vxlan.Del) error {
	return k.withLink(o.LinkID, func(s *nsConn, index int) error {
		switch e := o.Entry.(type) {
		case vxlan.Address:
			return s.netlink.AddrDel(byIndex(index), address(e.Prefix))
		case vxlan.Route:
			return s.netlink.RouteDel(route(index, e))
		case vxlan.Rule:
			return s.netlink.RuleDel(rule(e))
		case wireguard.Peer:
			return s.configure(o.Name, wgtypes.Config{
				Peers: []wgtypes.PeerConfig{{PublicKey: wgtypes.Key(e.Key), Remove: true}}})
		}
		n, err := neighbor(index, o.Entry)
		if err != nil {
			return err
		}
		return s.netlink.NeighDel(n)
	})
}

func ipnet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// address disables duplicate address detection, because the managers assign each address only once.
func address(p netip.Prefix) *netlink.Addr {
	a := &netlink.Addr{IPNet: ipnet(p)}
	if p.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD
	}
	return a
}

// subnetMetric6 is the kernel's IP6_RT_PRIO_ADDRCONF.
const subnetMetric6 = 256

// subnetRoute returns the route that the kernel adds with an address, so that the kernel also deletes both together.
func subnetRoute(index int, of netip.Prefix) *netlink.Route {
	r := &netlink.Route{LinkIndex: index, Dst: ipnet(of.Masked()), Protocol: unix.RTPROT_KERNEL}
	if of.Addr().Is4() {
		r.Scope, r.Src = netlink.SCOPE_LINK, of.Addr().AsSlice()
	} else {
		r.Priority = subnetMetric6
	}
	return r
}

func route(index int, to vxlan.Route) *netlink.Route {
	r := &netlink.Route{
		LinkIndex: index,
		Dst:       ipnet(to.Dst),
		Protocol:  protocol,
		Scope:     netlink.SCOPE_LINK,
		Table:     int(to.Table),
		MTU:       to.MTU,
	}
	if to.Via.IsValid() {
		r.Gw, r.Scope = to.Via.AsSlice(), netlink.SCOPE_UNIVERSE
	}
	return r
}

// rulePriority returns the priority that precedes all rules of other applications, such as those of wg-quick in a task.
func rulePriority(rules []netlink.Rule, family int) int {
	priority := vxlan.RulePriority
	for _, r := range rules {
		if r.Family == family && r.Protocol != protocol && r.Priority > 1 {
			priority = min(priority, r.Priority-1)
		}
	}
	return priority
}

// setRule adds a rule before those of other applications, and then deletes its copies that they have overtaken.
func (s *nsConn) setRule(e vxlan.Rule) error {
	rules, err := listRules(s.netlink)
	if err != nil {
		return err
	}
	want := rule(e)
	want.Priority = rulePriority(rules, want.Family)
	if err := s.netlink.RuleAdd(want); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	for _, r := range rules {
		if r.Protocol == protocol && r.Family == want.Family && r.Mark == want.Mark && r.IifName == want.IifName &&
			r.Table == want.Table && r.Priority > want.Priority {
			err = errors.Join(err, s.netlink.RuleDel(&r))
		}
	}
	return err
}

// rule returns a policy routing rule with Shoal's protocol number, and without a priority.
func rule(r vxlan.Rule) *netlink.Rule {
	out := netlink.NewRule()
	mask := r.Mask
	out.Family, out.Protocol = netlink.FAMILY_V4, protocol
	if r.Six {
		out.Family = netlink.FAMILY_V6
	}
	out.Mark, out.Mask, out.IifName, out.Table = r.Mark, &mask, r.From, int(r.Table)
	return out
}

// neighbor returns a forwarding entry or neighbour as the kernel's table of neighbours has it. Other entries are not in
// there.
func neighbor(index int, of vxlan.Entry) (*netlink.Neigh, error) {
	n, mac := &netlink.Neigh{LinkIndex: index, State: netlink.NUD_PERMANENT}, ""
	switch e := of.(type) {
	case vxlan.FDBEntry:
		n.Family, n.Flags, n.IP, mac = unix.AF_BRIDGE, netlink.NTF_SELF, e.VTEP.AsSlice(), e.MAC
	case vxlan.BridgeFDB:
		n.Family, n.Flags, n.State, mac = unix.AF_BRIDGE, netlink.NTF_MASTER, netlink.NUD_NOARP, string(e)
	case vxlan.Neighbor:
		n.Family, n.IP, mac = nl.GetIPFamily(e.Addr.AsSlice()), e.Addr.AsSlice(), e.MAC
	default:
		return nil, fmt.Errorf("unknown entry %T", of)
	}
	var err error
	n.HardwareAddr, err = net.ParseMAC(mac)
	return n, err
}

// entriesMax is how many entries one call to the kernel sets at most. Their messages have less than 100 bytes each, and
// the kernel takes some 200 kB at once.
const entriesMax = 1000

// countEntries returns how many of the operations, from the first on, setEntries can carry out together.
func countEntries(ops []vxlan.Op) (count int) {
	first, _ := ops[0].(vxlan.Set)
	for count < min(len(ops), entriesMax) {
		next, _ := ops[count].(vxlan.Set)
		switch next.Entry.(type) {
		case vxlan.FDBEntry, vxlan.BridgeFDB, vxlan.Neighbor, wireguard.Peer:
		default:
			return count
		}
		if next.LinkID != first.LinkID {
			break
		}
		count++
	}
	return count
}

// setEntries sets forwarding entries, neighbours or peers of one link with one call, which takes a tenth of the time.
// The error does not say which of them failed; the caller may set each by itself.
func (k *Kernel) setEntries(ops []vxlan.Op) error {
	first := ops[0].(vxlan.Set)
	return k.withLink(first.LinkID, func(s *nsConn, index int) error {
		if _, ok := first.Entry.(wireguard.Peer); ok {
			return s.setPeers(first.Name, ops)
		}
		return s.setNeighbors(index, ops)
	})
}

func (s *nsConn) setNeighbors(index int, ops []vxlan.Op) error {
	var messages []byte
	var first, last uint32
	for i, op := range ops {
		n, err := neighbor(index, op.(vxlan.Set).Entry)
		if err != nil {
			return err
		}
		request := newNeighbor(n)
		if i == 0 {
			first = request.Seq
		}
		if i == len(ops)-1 { // the kernel reports errors in any case
			request.Flags |= unix.NLM_F_ACK
		}
		messages, last = append(messages, request.Serialize()...), request.Seq
	}
	err := unix.Sendto(s.socket.Socket.GetFd(), messages, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	if err != nil {
		return fmt.Errorf("send %d netlink entries: %w", len(ops), err)
	}
	return s.awaitAnswer(first, last)
}

// newNeighbor returns the message that NeighSet of the netlink library sends.
func newNeighbor(n *netlink.Neigh) *nl.NetlinkRequest {
	r := nl.NewNetlinkRequest(unix.RTM_NEWNEIGH, unix.NLM_F_CREATE|unix.NLM_F_REPLACE)
	r.AddData(&netlink.Ndmsg{Family: uint8(n.Family), Index: uint32(n.LinkIndex), State: uint16(n.State),
		Flags: uint8(n.Flags)})
	if n.IP != nil {
		r.AddData(nl.NewRtAttr(unix.NDA_DST, n.IP))
	}
	r.AddData(nl.NewRtAttr(unix.NDA_LLADDR, n.HardwareAddr))
	return r
}

// awaitAnswer reads until the answer to the last of the requests with numbers from first on, and returns the first
// error of any of them. Answers to older requests may still come if nobody has waited for them long enough.
func (s *nsConn) awaitAnswer(first, last uint32) (err error) {
	for {
		messages, _, failed := s.socket.Socket.Receive()
		if failed != nil {
			return errors.Join(err, failed)
		}
		for _, m := range messages {
			if m.Header.Type != unix.NLMSG_ERROR || len(m.Data) < 4 || m.Header.Seq-first > last-first {
				continue
			}
			if errno := int32(nl.NativeEndian().Uint32(m.Data)); errno != 0 && err == nil {
				err = syscall.Errno(-errno)
			}
			if m.Header.Seq == last {
				return err
			}
		}
	}
}
