package rtnl

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
)

// RoutesTo returns the links by which the node's own namespace reaches each address. It omits the host's own addresses,
// and addresses behind an unsupported link. It omits all addresses if the host has IPsec policies.
func (k *Kernel) RoutesTo(addrs []netip.Addr) (map[netip.Addr]vxlan.Underlay, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s, err := k.open("")
	if err != nil {
		return nil, fmt.Errorf("find routes: %w", err)
	}
	out, links := map[netip.Addr]vxlan.Underlay{}, map[int]vxlan.Underlay{}
	if len(addrs) == 0 || s.encrypts() {
		return out, nil
	}
	for _, to := range addrs {
		routes, err := s.netlink.RouteGet(to.AsSlice())
		if err != nil || len(routes) != 1 || routes[0].Type != unix.RTN_UNICAST {
			continue
		}
		index := routes[0].LinkIndex
		if _, known := links[index]; !known {
			link, err := s.netlink.LinkByIndex(index)
			if err != nil {
				return nil, fmt.Errorf("find link %d: %w", index, err)
			}
			links[index] = underlayOf(link)
		}
		if u := links[index]; u.Link != 0 {
			u.MTU = min(u.MTU, cmp.Or(routes[0].MTU, u.MTU))
			out[to] = u
		}
	}
	return out, nil
}

// Underlay describes a link of the node's own namespace. It returns the zero value for a missing or unsupported link.
func (k *Kernel) Underlay(name string) (vxlan.Underlay, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s, err := k.open("")
	if err != nil {
		return vxlan.Underlay{}, fmt.Errorf("find link %s: %w", name, err)
	}
	link, err := s.netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return vxlan.Underlay{}, nil
	}
	if err != nil {
		return vxlan.Underlay{}, fmt.Errorf("find link %s: %w", name, err)
	}
	return underlayOf(link), nil
}

// The link types ARPHRD_ETHER and ARPHRD_NONE, as the netlink package names them.
const encapEthernet, encapNone = "ether", "none"

// underlayOf returns the zero value for other link types, such as InfiniBand, PPP and GRE.
func underlayOf(link netlink.Link) vxlan.Underlay {
	a := link.Attrs()
	if a.EncapType != encapEthernet && a.EncapType != encapNone {
		return vxlan.Underlay{}
	}
	return vxlan.Underlay{Link: a.Index, MTU: a.MTU, Layer3: a.EncapType == encapNone}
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
