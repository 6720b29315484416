package rtnl

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
)

// macvlanGroup is the group of the macvlan links that Shoal has made. It tells them from those of the task itself.
const macvlanGroup = 0x53686f6d

// macvlanUnnamed is the name of a new link. Before Linux 6.14 a name such as eth0 is refused if the parent's namespace
// has it, although the link is made in another one.
const macvlanUnnamed = "shoal-macvlan"

var macvlanModes = map[string]netlink.MacvlanMode{
	"bridge": netlink.MACVLAN_MODE_BRIDGE, "private": netlink.MACVLAN_MODE_PRIVATE,
	"vepa": netlink.MACVLAN_MODE_VEPA, "passthru": netlink.MACVLAN_MODE_PASSTHRU,
}

func (k *Kernel) addMacvlan(o vxlan.AddMacvlan) error {
	host, err := k.open("")
	if err != nil {
		return err
	}
	to, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	link := &netlink.Macvlan{LinkAttrs: attrs(macvlanUnnamed, 0), Mode: macvlanModes[o.Mode]}
	link.Namespace, link.Group = netlink.NsFd(to.ns.Fd()), macvlanGroup
	if link.ParentIndex, err = host.linkIndex(o.Parent); err != nil {
		return fmt.Errorf("the parent %s of a macvlan network must be a link of this host: %w", o.Parent, err)
	}
	switch err := host.netlink.LinkAdd(link); {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("the kernel has no macvlan links, so use a bridge network: %w", err)
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("the parent %s is a port of a bridge or a bond, so name that one: %w", o.Parent, err)
	case err != nil:
		return err
	}
	made, err := to.netlink.LinkByName(macvlanUnnamed)
	if err != nil {
		return err
	}
	return to.netlink.LinkSetName(made, o.Name)
}
