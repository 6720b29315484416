package rtnl

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
)

// HostRouting reads and changes the policy routing rules of the process's own namespace.
type HostRouting struct {
	// Mark contains the upper 16 bits of the marks in Shoal's rules.
	Mark uint32
}

// owns recognizes the three forms of Shoal's rules. The protocol is not enough, because Cilium uses the same.
func (h HostRouting) owns(r netlink.Rule) bool {
	if r.Protocol == unix.RTPROT_KERNEL && vxlan.IsOutboundTable(uint32(r.Table)) {
		return true
	}
	keepsSubnet := r.Dst != nil && r.Mark == 0 && r.Table == unix.RT_TABLE_MAIN && r.SuppressPrefixlen == 0
	return r.Protocol == unix.RTPROT_KERNEL && r.Src == nil && (keepsSubnet || r.Mark&^0xffff == h.Mark)
}

func isDefault(r netlink.Rule) bool {
	return r.Src == nil && r.Dst == nil && selectorOf(r) == "" && (r.Table == unix.RT_TABLE_LOCAL && r.Priority == 0 ||
		r.Priority >= vxlan.MainPriority && (r.Table == unix.RT_TABLE_MAIN || r.Table == unix.RT_TABLE_DEFAULT))
}

// listRules returns the rules of both families. A kernel may lack IPv6, or its policy routing.
func listRules(h *netlink.Handle) (out []netlink.Rule, err error) {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		rules, err := Dump(func() ([]netlink.Rule, error) { return h.RuleList(family) })
		if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) && !errors.Is(err, unix.EOPNOTSUPP) {
			return nil, fmt.Errorf("list routing rules: %w", err)
		}
		out = append(out, rules...)
	}
	return out, nil
}

// Rules returns the rules of each family in the kernel's order. It omits the kernel's default rules, the rules of the
// node tunnel, and other applications' rules that require a mark.
func (h HostRouting) Rules() (out []vxlan.HostRoutingRule, err error) {
	rules, err := listRules(&netlink.Handle{})
	for _, r := range rules {
		rule := vxlan.HostRoutingRule{Priority: r.Priority, Six: r.Family == netlink.FAMILY_V6,
			From: optionalPrefix(r.Src), To: optionalPrefix(r.Dst), Selector: selectorOf(r), Table: uint32(r.Table),
			SuppressedBelow: r.SuppressPrefixlen + 1}
		if h.owns(r) {
			rule.Own, rule.Mark = true, r.Mark
		} else if isDefault(r) || r.Table == tunnelTable || r.Mark != 0 && !r.Invert {
			continue
		}
		out = append(out, rule)
	}
	return out, err
}

func optionalPrefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	return Prefix(n)
}

// selectorOf ignores the mark, the user and the outgoing interface, which are the same for all forwarded packets.
func selectorOf(r netlink.Rule) string {
	switch {
	case r.Sport != nil, r.Dport != nil:
		return "a port"
	case r.Tos != 0:
		return "tos"
	case r.IifName == "lo":
		return "iif lo"
	case r.IifName != "":
		return vxlan.SelectsLink
	case r.IPProto != 0:
		return "ipproto"
	case r.Invert && (r.Src != nil || r.Dst != nil):
		return "not"
	}
	return ""
}

// Change adds rules of Shoal, and then deletes others. They have the protocol "kernel", because systemd-networkd
// removes all other rules by default.
func (HostRouting) Change(add, remove []vxlan.HostRoutingRule) (err error) {
	for _, r := range add {
		if failed := netlink.RuleAdd(hostRule(r)); failed != nil && !errors.Is(failed, unix.EEXIST) {
			err = errors.Join(err, fmt.Errorf("add %s: %w", r, failed))
		}
	}
	for _, r := range remove {
		if failed := netlink.RuleDel(hostRule(r)); failed != nil && !errors.Is(failed, unix.ENOENT) {
			err = errors.Join(err, fmt.Errorf("delete %s: %w", r, failed))
		}
	}
	return err
}

func hostRule(r vxlan.HostRoutingRule) *netlink.Rule {
	out := netlink.NewRule()
	out.Family, out.Priority, out.Protocol = netlink.FAMILY_V4, r.Priority, unix.RTPROT_KERNEL
	out.Table, out.Mark, out.SuppressPrefixlen = int(r.Table), r.Mark, r.SuppressedBelow-1
	if r.Six {
		out.Family = netlink.FAMILY_V6
	}
	if r.From.IsValid() {
		out.Src = ipnet(r.From)
	}
	if r.To.IsValid() {
		out.Dst = ipnet(r.To)
	}
	return out
}
