package rtnl

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// RoutesTo returns the links by which the node's own namespace reaches each address. Addresses that it cannot reach by
// Ethernet, or that are its own, are missing. So are all if the kernel may have to encrypt what it sends (IPsec).
func (k *Kernel) RoutesTo(addrs []netip.Addr) (map[netip.Addr]vxlan.Underlay, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s, err := k.open("")
	if err != nil {
		return nil, fmt.Errorf("find routes: %w", err)
	}
	out, mtus := map[netip.Addr]vxlan.Underlay{}, map[int]int{}
	if s.encrypts() {
		return out, nil
	}
	for _, to := range addrs {
		routes, err := s.netlink.RouteGet(to.AsSlice())
		if err != nil || len(routes) != 1 || routes[0].Type != unix.RTN_UNICAST {
			continue
		}
		link := routes[0].LinkIndex
		if _, known := mtus[link]; !known {
			if mtus[link], err = s.ethernetMTU(link); err != nil {
				return nil, err
			}
		}
		if mtus[link] > 0 {
			out[to] = vxlan.Underlay{Link: link, MTU: min(mtus[link], cmp.Or(routes[0].MTU, mtus[link]))}
		}
	}
	return out, nil
}

// Encrypts reports whether the kernel may have to encrypt what the node's own namespace sends (IPsec).
func (k *Kernel) Encrypts() (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s, err := k.open("")
	if err != nil {
		return false, fmt.Errorf("list IPsec policies: %w", err)
	}
	return s.encrypts(), nil
}

// ethernetMTU returns the MTU of a link, 0 if its frames have no Ethernet header, as those of a VPN.
func (s *nsConn) ethernetMTU(index int) (int, error) {
	link, err := s.netlink.LinkByIndex(index)
	if err != nil {
		return 0, fmt.Errorf("find link %d: %w", index, err)
	}
	if link.Attrs().EncapType != "ether" {
		return 0, nil
	}
	return link.Attrs().MTU, nil
}

// encrypts reports whether the namespace has policies of IPsec.
func (s *nsConn) encrypts() (yes bool) {
	_ = s.ns.Do(func() error {
		policies, err := netlink.XfrmPolicyList(netlink.FAMILY_ALL) // fails on a kernel without IPsec
		yes = err == nil && len(policies) > 0
		return nil
	})
	return yes
}

// IDOf returns the number by which the node's own namespace knows another one. It gives it one if it has none.
func (k *Kernel) IDOf(namespace string) (id int, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	own, err := k.open("")
	if err != nil {
		return 0, fmt.Errorf("find the ID of namespace %q: %w", namespace, err)
	}
	other, err := netns.Open(k.file(namespace))
	if err != nil {
		return 0, fmt.Errorf("find the ID of namespace %q: %w", namespace, err)
	}
	defer other.Close()
	const none, next = -1, -1
	err = own.ns.Do(func() error {
		fd := int(other.Fd())
		if id, err = netlink.GetNetNsIdByFd(fd); err != nil || id != none {
			return err
		}
		if err := netlink.SetNetNsIdByFd(fd, next); err != nil {
			return err
		}
		id, err = netlink.GetNetNsIdByFd(fd)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("find the ID of namespace %q: %w", namespace, err)
	}
	return id, nil
}
