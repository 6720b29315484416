package rtnl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// Apply executes the operations in order. If one fails, Apply skips those that depend on it and goes on with the
// others; the error joins a *vxlan.OpError for each failed one. Apply returns after the new links carry packets.
func (k *Kernel) Apply(ctx context.Context, ops []vxlan.Op) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range k.spaces {
		clear(s.index)
	}
	var failed vxlan.Failed
	var made newPairs
	for len(ops) > 0 {
		op, count := ops[0], 1
		if err := ctx.Err(); err != nil {
			return errors.Join(append(failed.Errs(), &vxlan.OpError{Op: op, Err: err})...)
		}
		var err error
		if _, ok := op.(vxlan.DelLink); ok {
			count = deletions(ops)
			err = k.delLinks(ops[:count])
		} else if n := countEntries(ops); n > 1 && !failed.Blocks(op) && k.setEntries(ops[:n]) == nil {
			ops = ops[n:]
			continue
		} else if !failed.Blocks(op) {
			err = k.apply(ctx, op)
		}
		if err != nil {
			for _, op := range ops[:count] {
				failed.Add(op, err)
			}
		} else if !failed.Blocks(op) {
			made.note(op)
		}
		ops = ops[count:]
	}
	return errors.Join(append(failed.Errs(), k.awaitCarrier(ctx, made))...)
}

func (k *Kernel) apply(ctx context.Context, op vxlan.Op) error {
	switch o := op.(type) {
	case vxlan.AddNamespace:
		k.deleteOldLinks(o.Path)
		return netns.Create(k.file(o.Path))
	case vxlan.DelNamespace:
		k.drop(o.Path)
		return netns.Delete(k.file(o.Path))
	case vxlan.SetSysctl:
		return k.setSysctl(o)
	case vxlan.AddBridge:
		return k.addBridge(o)
	case vxlan.AddVXLAN:
		return k.addVXLAN(ctx, o)
	case vxlan.AddWireGuard:
		return k.addWireGuard(o)
	case vxlan.AddVeth:
		return k.addVeth(o)
	case vxlan.AddSubinterface:
		return k.addSubinterface(o)
	case vxlan.SetLink:
		return k.withLink(o.LinkID, func(s *nsConn, index int) error { return k.setLink(s, o, index) })
	case vxlan.SetSoftwareChecksums:
		s, err := k.open(o.Namespace)
		if err != nil {
			return err
		}
		return s.setSoftwareChecksums(o.Name)
	case vxlan.SetPort:
		return k.withLink(o.LinkID, func(s *nsConn, index int) error {
			link := byIndex(index)
			return errors.Join(s.netlink.LinkSetLearning(link, o.Port.Learning),
				s.netlink.LinkSetFlood(link, o.Port.Flood), s.netlink.LinkSetIsolated(link, o.Port.Isolated),
				s.netlink.LinkSetHairpin(link, o.Port.Hairpin))
		})
	case vxlan.Set:
		return k.setEntry(o)
	case vxlan.Del:
		return ignoreMissing(k.delEntry(o))
	}
	return fmt.Errorf("unknown operation %T", op)
}

// ignoreMissing turns a "does not exist" error of a deletion into nil.
func ignoreMissing(err error) error {
	var missing netlink.LinkNotFoundError
	for _, is := range []error{fs.ErrNotExist, unix.ENOENT, unix.ESRCH, unix.ENODEV, unix.EADDRNOTAVAIL} {
		if errors.Is(err, is) {
			return nil
		}
	}
	if errors.As(err, &missing) {
		return nil
	}
	return err
}

// withLink calls f with an open namespace and the index of a link in it, 0 for the namespace itself.
func (k *Kernel) withLink(at vxlan.LinkID, f func(*nsConn, int) error) error {
	s, err := k.open(at.Namespace)
	if err != nil {
		return err
	}
	index, err := s.linkIndex(at.Name)
	if err != nil {
		return err
	}
	return f(s, index)
}

// linkIndex returns a link's index, 0 without a name. It asks the kernel once per Apply.
func (s *nsConn) linkIndex(name string) (int, error) {
	if name == "" {
		return 0, nil
	}
	if index, ok := s.index[name]; ok {
		return index, nil
	}
	link, err := s.netlink.LinkByName(name)
	if err != nil {
		return 0, err
	}
	s.index[name] = link.Attrs().Index
	return s.index[name], nil
}

// byIndex returns a link for calls that use only its index.
func byIndex(index int) netlink.Link {
	return &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Index: index}}
}

func (k *Kernel) setSysctl(o vxlan.SetSysctl) error {
	s, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	return s.ns.Do(func() error {
		if o.Namespace == "" && o.Key == vxlan.Forwarding6 {
			if err := keepAcceptingRA(); err != nil {
				return err
			}
		}
		return writeSysctl(sysctlFile(o.Key), o.Value)
	})
}

// writeSysctl ignores a setting that the kernel does not have.
func writeSysctl(path, value string) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = file.WriteString(value)
	return errors.Join(err, file.Close())
}

// keepAcceptingRA sets accept_ra to 2 on all links where it is 1, and in the default for new links, because the kernel
// ignores router advertisements with accept_ra 1 while the node forwards.
func keepAcceptingRA() error {
	files, err := filepath.Glob("/proc/sys/net/ipv6/conf/*/accept_ra")
	if err != nil {
		return err
	}
	for _, file := range files {
		value, err := os.ReadFile(file)
		if err != nil || strings.TrimSpace(string(value)) != "1" {
			continue // the link may be gone by now
		}
		if err := writeSysctl(file, "2"); err != nil {
			return err
		}
	}
	return nil
}

func attrs(name string, mtu int) netlink.LinkAttrs {
	a := netlink.NewLinkAttrs()
	a.Name, a.MTU = name, mtu
	return a
}

func (k *Kernel) addBridge(o vxlan.AddBridge) error {
	s, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	snooping := false
	bridge := &netlink.Bridge{LinkAttrs: attrs(o.Name, 0), MulticastSnooping: &snooping}
	if o.Namespace == "" && !vxlan.OwnsHostLink(vxlan.KindBridge, o.Name) {
		bridge.Group = ownGroup
	}
	return s.netlink.LinkAdd(bridge)
}

// addVXLAN retries for vniWait if the kernel reports that the VNI is taken, because the kernel may still be
// destroying a deleted namespace with that VNI.
const (
	vniWait  = 3 * time.Second
	vniPause = 20 * time.Millisecond
)

// addVXLAN sends the request in the underlay's namespace and names the target namespace in it. So the link appears
// only in the target, while its socket is in the underlay's namespace.
func (k *Kernel) addVXLAN(ctx context.Context, o vxlan.AddVXLAN) error {
	from, err := k.open(o.Tunnel.Underlay)
	if err != nil {
		return err
	}
	to, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	link := &netlink.Vxlan{
		LinkAttrs: attrs(o.Name, o.MTU), VxlanId: int(o.Tunnel.VNI), SrcAddr: o.Tunnel.Local.AsSlice(),
		Port: int(o.Tunnel.Port), Learning: o.Tunnel.Learning, Proxy: o.Tunnel.Proxy,
	}
	link.Namespace = netlink.NsFd(to.ns.Fd())
	ctx, cancel := context.WithTimeout(ctx, vniWait)
	defer cancel()
	for {
		err := from.netlink.LinkAdd(link)
		if !errors.Is(err, unix.EEXIST) {
			return err
		}
		if _, taken := to.linkIndex(o.Name); taken == nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("VNI %d on UDP port %d of this node is in use by another process, such as a dockerd in "+
				"swarm mode: %w", o.Tunnel.VNI, o.Tunnel.Port, err)
		case <-time.After(vniPause):
		}
	}
}

func (k *Kernel) addVeth(o vxlan.AddVeth) error {
	outer, err := k.open(o.Namespace)
	if err != nil {
		return err
	}
	inner, err := k.open(o.Peer.Namespace)
	if err != nil {
		return err
	}
	link := netlink.NewVeth(attrs(o.Name, o.MTU))
	link.PeerName, link.PeerNamespace = o.Peer.Name, netlink.NsFd(inner.ns.Fd())
	if o.PeerMAC != "" {
		if link.PeerHardwareAddr, err = net.ParseMAC(o.PeerMAC); err != nil {
			return err
		}
	}
	return outer.netlink.LinkAdd(link)
}

func (k *Kernel) setLink(s *nsConn, o vxlan.SetLink, index int) error {
	link := byIndex(index)
	if o.MTU != 0 {
		if err := s.netlink.LinkSetMTU(link, o.MTU); err != nil {
			return err
		}
	}
	if o.MAC != "" {
		mac, err := net.ParseMAC(o.MAC)
		if err == nil {
			err = s.netlink.LinkSetHardwareAddr(link, mac)
		}
		if err != nil {
			return err
		}
	}
	if o.Master != "" {
		master, err := s.linkIndex(o.Master)
		if err == nil {
			err = s.netlink.LinkSetMasterByIndex(link, master)
		}
		if err != nil {
			return err
		}
	}
	if o.Down {
		return s.netlink.LinkSetDown(link)
	}
	if o.Up {
		return s.explainPortInUse(o.Name, s.netlink.LinkSetUp(link))
	}
	return nil
}

// explainPortInUse explains why a tunnel cannot be set up: the kernel opens its UDP socket only then.
func (s *nsConn) explainPortInUse(name string, err error) error {
	if !errors.Is(err, unix.EADDRINUSE) {
		return err
	}
	link, _ := s.netlink.LinkByName(name)
	if tunnel, ok := link.(*netlink.Vxlan); ok {
		return fmt.Errorf("UDP port %d of this node is in use by another process (overlay networks need it): %w",
			tunnel.Port, err)
	}
	t, _, _ := s.wireGuard(name)
	return fmt.Errorf("UDP port %d of this node is in use by another process (encrypted networks need %d and %d): %w",
		t.Port, wireguard.BasePort, wireguard.BasePort+1, err)
}

// deletionGroup is the group of links that are about to be deleted together. The kernel waits about ten milliseconds
// for its readers at every deletion, but only once for a whole group (IFLA_GROUP in rtnetlink(7)).
const deletionGroup = 0x53686f61

// deletions returns the number of leading operations that delete links of one namespace.
func deletions(ops []vxlan.Op) (count int) {
	for _, op := range ops {
		del, ok := op.(vxlan.DelLink)
		if !ok || del.Namespace != ops[0].(vxlan.DelLink).Namespace {
			break
		}
		count++
	}
	return count
}

// delLinks deletes several links of one namespace at once. It ignores links that no longer exist.
func (k *Kernel) delLinks(ops []vxlan.Op) error {
	first := ops[0].(vxlan.DelLink)
	s, err := k.open(first.Namespace)
	if err != nil {
		return ignoreMissing(err)
	}
	marked := false
	for _, op := range ops {
		link := op.(vxlan.DelLink).LinkID
		err := k.withLink(link, func(s *nsConn, index int) error {
			delete(s.index, link.Name)
			return s.netlink.LinkSetGroup(byIndex(index), deletionGroup)
		})
		if ignoreMissing(err) != nil {
			return err
		}
		marked = marked || err == nil
	}
	if !marked {
		return nil
	}
	req := nl.NewNetlinkRequest(unix.RTM_DELLINK, unix.NLM_F_ACK)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: s.socket}
	req.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	req.AddData(nl.NewRtAttr(unix.IFLA_GROUP, nl.Uint32Attr(deletionGroup)))
	_, err = req.Execute(unix.NETLINK_ROUTE, 0)
	return ignoreMissing(err)
}
