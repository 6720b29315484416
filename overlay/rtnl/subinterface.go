package rtnl

import (
	"errors"
	"fmt"
	"math"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
)

// unnamed is the name of a new subinterface. Before Linux 6.14 a name such as eth0 is refused if the parent's namespace
// has it, although the link is made in another one.
const unnamed = "shoal-new"

var (
	macvlanModes = map[string]netlink.MacvlanMode{
		"bridge": netlink.MACVLAN_MODE_BRIDGE, "private": netlink.MACVLAN_MODE_PRIVATE,
		"vepa": netlink.MACVLAN_MODE_VEPA, "passthru": netlink.MACVLAN_MODE_PASSTHRU,
	}
	ipvlanModes = map[string]netlink.IPVlanFlag{
		"bridge": netlink.IPVLAN_FLAG_BRIDGE, "private": netlink.IPVLAN_FLAG_PRIVATE, "vepa": netlink.IPVLAN_FLAG_VEPA,
	}
	ipvlanLayers = map[string]netlink.IPVlanMode{
		"l2": netlink.IPVLAN_MODE_L2, "l3": netlink.IPVLAN_MODE_L3, "l3s": netlink.IPVLAN_MODE_L3S,
	}
)

func (k *Kernel) addSubinterface(o vxlan.AddSubinterface) error {
	host, err := k.open("")
	if err != nil {
		return err
	}
	to, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	a := attrs(unnamed, 0)
	a.Namespace, a.Group = netlink.NsFd(to.ns.Fd()), ownGroup
	if a.ParentIndex, err = host.linkIndex(o.Parent); err != nil {
		return fmt.Errorf("the parent %s of the %s network must be an interface on this host: %w", o.Parent, o.Kind,
			err)
	}
	var link netlink.Link = &netlink.Macvlan{LinkAttrs: a, Mode: macvlanModes[o.Mode]}
	if o.Kind == vxlan.KindIPvlan {
		link = &netlink.IPVlan{LinkAttrs: a, Mode: ipvlanLayers[o.Layer], Flag: ipvlanModes[o.Mode]}
	}
	switch err := host.netlink.LinkAdd(link); {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("the kernel does not support %s interfaces (use a bridge network instead): %w", o.Kind, err)
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("the parent %s is in use: if it belongs to a bridge or bond, use the bridge or bond as the "+
			"parent, and do not mix macvlan and ipvlan on one parent: %w", o.Parent, err)
	case err != nil:
		return err
	}
	made, err := to.netlink.LinkByName(unnamed)
	if err != nil {
		return err
	}
	if o.Namespace == "" { // with the parent's address, it must not respond to the LAN, or attract mDNS servers
		if err := errors.Join(to.netlink.LinkSetARPOff(made), to.netlink.LinkSetMulticastOff(made)); err != nil {
			return errors.Join(err, to.netlink.LinkDel(made))
		}
	}
	return to.netlink.LinkSetName(made, o.Name)
}

// CheckKind returns an error if the kernel has no links of a kind of subinterface. It makes none: a kernel that knows
// the kind refuses the link because there is no such parent.
func CheckKind(kind string) error {
	probe := &netlink.GenericLink{LinkAttrs: attrs(unnamed, 0), LinkType: kind}
	probe.ParentIndex = math.MaxInt32
	if errors.Is(netlink.LinkAdd(probe), unix.EOPNOTSUPP) {
		return fmt.Errorf("the kernel does not support %s interfaces", kind)
	}
	return nil
}
