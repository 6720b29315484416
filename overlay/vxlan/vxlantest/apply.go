package vxlantest

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"

	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

func (k *Kernel) apply(op vxlan.Op) error {
	switch o := op.(type) {
	case vxlan.AddNamespace:
		if k.spaces[o.Path] != nil {
			return fs.ErrExist
		}
		k.addSpace(o.Path)
		return nil
	case vxlan.DelNamespace:
		k.Vanish(o.Path)
		return nil
	case vxlan.SetSysctl:
		s := k.spaces[o.Namespace]
		if s == nil {
			return fs.ErrNotExist
		}
		if _, exists := s.sysctls[o.Key]; exists {
			s.sysctls[o.Key] = o.Value
		}
		return nil
	case vxlan.Set:
		return k.set(o)
	case vxlan.Del:
		return k.del(o)
	case vxlan.AddBridge, vxlan.AddVXLAN, vxlan.AddWireGuard, vxlan.AddVeth, vxlan.AddSubinterface:
		return k.add(op)
	case vxlan.DelLink:
		if l, err := k.find(o.LinkID); err == nil {
			if l.Kind == vxlan.KindLoopback {
				return errors.ErrUnsupported
			}
			k.delLink(l)
		}
		return nil
	case vxlan.SetLink:
		return k.setLink(o)
	case vxlan.SetSoftwareChecksums:
		l, err := k.find(o.LinkID)
		if err == nil {
			l.SoftwareChecksums = true
		}
		return err
	case vxlan.SetPort:
		l, err := k.find(o.LinkID)
		if err == nil && l.Master == "" {
			err = fmt.Errorf("not a port: %w", errors.ErrUnsupported)
		}
		if err == nil {
			l.Port = o.Port
		}
		return err
	}
	return fmt.Errorf("unknown operation %T", op)
}

func (k *Kernel) add(op vxlan.Op) error {
	switch o := op.(type) {
	case vxlan.AddBridge:
		if err := k.checkNewName(o.LinkID); err != nil {
			return err
		}
		k.addLink(o.LinkID, vxlan.Link{Kind: vxlan.KindBridge, MTU: 1500, MAC: "02:00:00:00:00:01"})
	case vxlan.AddVXLAN:
		if err := k.checkNewName(o.LinkID); err != nil {
			return err
		}
		if k.spaces[o.Tunnel.Underlay] == nil {
			return fmt.Errorf("namespace %q: %w", o.Tunnel.Underlay, fs.ErrNotExist)
		}
		for path, s := range k.spaces {
			for name, l := range s.links {
				if l.Kind == vxlan.KindVXLAN && l.Tunnel.VNI == o.Tunnel.VNI && l.Tunnel.Port == o.Tunnel.Port &&
					l.Tunnel.Underlay == o.Tunnel.Underlay {
					return fmt.Errorf("VNI %d is taken by %q in %q: %w", o.Tunnel.VNI, name, path, fs.ErrExist)
				}
			}
		}
		k.addLink(o.LinkID,
			vxlan.Link{Kind: vxlan.KindVXLAN, MTU: o.MTU, Tunnel: o.Tunnel, MAC: "02:00:00:00:00:02"})
	case vxlan.AddWireGuard:
		if err := k.checkNewName(o.LinkID); err != nil {
			return err
		}
		public, err := o.Private.Public()
		if err != nil {
			return err
		}
		k.addLink(o.LinkID, vxlan.Link{
			Kind: vxlan.KindWireGuard, MTU: o.MTU, Tunnel: vxlan.Tunnel{Port: o.Port, Key: public}})
	case vxlan.AddSubinterface:
		parent, err := k.find(vxlan.LinkID{Name: o.Parent})
		if err = errors.Join(err, k.checkNewName(o.LinkID)); err != nil {
			return err
		}
		k.addLink(o.LinkID, vxlan.Link{Kind: o.Kind, MTU: parent.MTU, MAC: "02:00:00:00:00:04"})
	case vxlan.AddVeth:
		err := errors.Join(k.checkNewName(o.LinkID), k.checkNewName(o.Peer))
		if err != nil {
			return err
		}
		mtu := o.MTU
		if mtu == 0 {
			mtu = 1500
		}
		outer := k.addLink(o.LinkID, vxlan.Link{Kind: vxlan.KindVeth, MTU: mtu, MAC: "02:00:00:00:00:03"})
		inner := k.addLink(o.Peer, vxlan.Link{Kind: vxlan.KindVeth, MTU: mtu, MAC: o.PeerMAC})
		outer.peer, inner.peer = inner, outer
	}
	return nil
}

func (k *Kernel) setLink(o vxlan.SetLink) error {
	l, err := k.find(o.LinkID)
	if err != nil {
		return err
	}
	if o.Master != "" {
		master, err := k.find(vxlan.LinkID{Namespace: o.Namespace, Name: o.Master})
		if err != nil {
			return err
		}
		if master.Kind != vxlan.KindBridge {
			return fmt.Errorf("master %q is no bridge: %w", o.Master, errors.ErrUnsupported)
		}
		l.leave()
		l.Master, l.Port = o.Master, vxlan.Port{Learning: true, Flood: true}
	}
	if o.MAC != "" {
		if _, err := net.ParseMAC(o.MAC); err != nil {
			return err
		}
		l.MAC = o.MAC
	}
	if o.MTU != 0 {
		l.MTU = o.MTU
	}
	for _, other := range k.spaces[l.Namespace].links {
		if o.Up && l.Kind == vxlan.KindWireGuard && other != l && other.Up && other.Tunnel.Port == l.Tunnel.Port {
			return fmt.Errorf("port %d of %q is taken by %q: %w", l.Tunnel.Port, l.Name, other.Name, fs.ErrExist)
		}
	}
	l.Up = (l.Up || o.Up) && !o.Down
	return nil
}

func (k *Kernel) set(o vxlan.Set) error {
	if rule, ok := o.Entry.(vxlan.Rule); ok && k.spaces[o.Namespace] != nil {
		return add(&k.spaces[o.Namespace].rules, rule)
	}
	l, err := k.find(o.LinkID)
	if err != nil {
		return err
	}
	switch e := o.Entry.(type) {
	case vxlan.Address:
		return add(&l.Addrs, e.Prefix)
	case vxlan.Route:
		return k.setRoute(l, e)
	case vxlan.FDBEntry:
		if l.Kind != vxlan.KindVXLAN {
			return fmt.Errorf("link %q is no vxlan: %w", l.Name, errors.ErrUnsupported)
		}
		l.Forward = slices.DeleteFunc(l.Forward, func(f vxlan.FDBEntry) bool { return f.MAC == e.MAC })
		return add(&l.Forward, e)
	case vxlan.BridgeFDB:
		if l.Master == "" {
			return fmt.Errorf("not a port: %w", errors.ErrUnsupported)
		}
		for _, other := range k.spaces[l.Namespace].links { // a bridge forwards an address to only one port
			if other != l && other.Master == l.Master {
				_ = remove(&other.Static, e)
			}
		}
		return add(&l.Static, e)
	case vxlan.Neighbor:
		if !l.Up && l.Kind != vxlan.KindVXLAN {
			return fmt.Errorf("link %q is down: %w", l.Name, errors.ErrUnsupported)
		}
		l.Neighbors = slices.DeleteFunc(l.Neighbors, func(n vxlan.Neighbor) bool { return n.Addr == e.Addr })
		return add(&l.Neighbors, e)
	case wireguard.Peer:
		if l.Kind != vxlan.KindWireGuard {
			return fmt.Errorf("link %q is no WireGuard device: %w", l.Name, errors.ErrUnsupported)
		}
		l.Peers = slices.DeleteFunc(l.Peers, func(p wireguard.Peer) bool { return p.Key == e.Key })
		for i := range l.Peers { // an address belongs to one peer
			if l.Peers[i].Addr == e.Addr {
				l.Peers[i].Addr = netip.Addr{}
			}
		}
		return add(&l.Peers, e)
	}
	return fmt.Errorf("unknown entry %T", o.Entry)
}

// del deletes an entry. Rules, routes and a bridge's addresses may be gone already.
func (k *Kernel) del(o vxlan.Del) error {
	if rule, ok := o.Entry.(vxlan.Rule); ok && k.spaces[o.Namespace] != nil {
		_ = remove(&k.spaces[o.Namespace].rules, rule)
		return nil
	}
	l, err := k.find(o.LinkID)
	if err != nil {
		return err
	}
	switch e := o.Entry.(type) {
	case vxlan.Address:
		return l.delAddr(e.Prefix)
	case vxlan.Route:
		_ = remove(&l.Routes, e)
		return nil
	case vxlan.FDBEntry:
		return remove(&l.Forward, e)
	case vxlan.BridgeFDB:
		_ = remove(&l.Static, e)
		return nil
	case vxlan.Neighbor:
		return remove(&l.Neighbors, e)
	case wireguard.Peer:
		l.Peers = slices.DeleteFunc(l.Peers, func(p wireguard.Peer) bool { return p.Key == e.Key })
		return nil
	}
	return fmt.Errorf("unknown entry %T", o.Entry)
}

func add[T comparable](list *[]T, item T) error {
	if !slices.Contains(*list, item) {
		*list = append(*list, item)
	}
	return nil
}

func remove[T comparable](list *[]T, item T) error {
	i := slices.Index(*list, item)
	if i < 0 {
		return fs.ErrNotExist
	}
	*list = slices.Delete(slices.Clone(*list), i, i+1)
	return nil
}

// delAddr deletes an address. With the first address of an IPv4 subnet it also deletes the others of that subnet, and
// with the last IPv4 address the IPv4 routes.
func (l *link) delAddr(addr netip.Prefix) error {
	first := slices.IndexFunc(l.Addrs, func(a netip.Prefix) bool { return sameSubnet(a, addr) })
	if first >= 0 && l.Addrs[first] == addr {
		l.Addrs = slices.DeleteFunc(slices.Clone(l.Addrs), func(a netip.Prefix) bool { return sameSubnet(a, addr) })
	} else if err := remove(&l.Addrs, addr); err != nil {
		return err
	}
	if !slices.ContainsFunc(l.Addrs, func(a netip.Prefix) bool { return a.Addr().Is4() }) {
		l.Routes = slices.DeleteFunc(slices.Clone(l.Routes), func(h vxlan.Route) bool { return h.Dst.Addr().Is4() })
	}
	return nil
}

// setRoute replaces the route with the same destination, on whichever link.
func (k *Kernel) setRoute(l *link, to vxlan.Route) error {
	if !l.Up {
		return fmt.Errorf("link %q is down: %w", l.Name, errors.ErrUnsupported)
	}
	onLink := slices.ContainsFunc(l.Addrs, func(a netip.Prefix) bool { return a.Masked().Contains(to.Via) }) ||
		slices.ContainsFunc(l.Routes, func(h vxlan.Route) bool { return !h.Via.IsValid() && h.Dst.Contains(to.Via) })
	if to.Via.IsValid() && !onLink {
		return fmt.Errorf("gateway %s is not on link %q: %w", to.Via, l.Name, errors.ErrUnsupported)
	}
	for _, other := range k.spaces[l.Namespace].links {
		other.Routes = slices.DeleteFunc(slices.Clone(other.Routes),
			func(h vxlan.Route) bool { return h.Dst == to.Dst && h.Table == to.Table })
	}
	l.Routes = append(l.Routes, to)
	return nil
}
