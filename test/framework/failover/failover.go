// Package failover contains the steps that the test and the benchmark of floating addresses share. It requires a lab
// with a router. It finds the holder of an address in the hosts' kernels, so it does not depend on Shoal's reports.
package failover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/vishvananda/netlink"

	"shoal/control/api"
	"shoal/control/overview"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

// Create creates a floating address. It fails until the nodes have agreed on a protocol version.
func Create(ctx context.Context, l *lab.Lab, name string, addrs []netip.Addr, constraints ...string) error {
	spec := api.AddressSpec{Name: name, Addrs: addrs, Constraints: constraints}
	return l.Call(ctx, http.MethodPost, "/shoal/addresses", spec, nil)
}

// Move requests that a host takes a floating address.
func Move(ctx context.Context, l *lab.Lab, name string, to lab.Host) error {
	return l.Call(ctx, http.MethodPost, "/shoal/addresses/"+name+"/move?node="+to.Name, nil, nil)
}

// Report returns what netctl address ls shows about an address.
func Report(ctx context.Context, from lab.API, name string) (overview.Address, error) {
	var list overview.Addresses
	if err := from.Call(ctx, http.MethodGet, "/shoal/addresses", nil, &list); err != nil {
		return overview.Address{}, err
	}
	at := slices.IndexFunc(list.Addresses, func(a overview.Address) bool { return a.Name == name })
	if at < 0 {
		return overview.Address{}, fmt.Errorf("the floating address %s is not listed", name)
	}
	return list.Addresses[at], nil
}

// Settled returns an error unless Shoal reports the holder, no pending move, and exactly n healthy candidates.
func Settled(ctx context.Context, from lab.API, name string, holder lab.Host, n int) error {
	a, err := Report(ctx, from, name)
	degraded := slices.ContainsFunc(a.Candidates, func(c overview.Candidate) bool { return c.Degraded != "" })
	if err == nil && (a.Holder != holder.Name || a.MovingTo != "" || len(a.OtherHolders) > 0 || a.Conflict != "" ||
		len(a.Candidates) != n || degraded) {
		return fmt.Errorf("want the holder %s among %d healthy candidates, have %+v", holder.Name, n, a)
	}
	return err
}

// SetAvailability drains or activates a host.
func SetAvailability(ctx context.Context, l *lab.Lab, h lab.Host, availability swarm.NodeAvailability) error {
	var node swarm.Node
	if err := l.Call(ctx, http.MethodGet, "/nodes/"+h.Name, nil, &node); err != nil {
		return err
	}
	node.Spec.Availability = availability
	return l.Call(ctx, http.MethodPost, "/nodes/"+h.Name+"/update?version="+node.Version.String(), node.Spec, nil)
}

// Upgrade replaces a host's daemon with another build, and waits until only the VRRP process of that build runs.
func Upgrade(ctx context.Context, l *lab.Lab, h lab.Host, shoald string, timeout time.Duration) error {
	old, err := h.VRRPPids()
	if err := errors.Join(err, l.ReplaceDaemon(ctx, h, shoald)); err != nil {
		return err
	}
	return lab.WaitFor(ctx, timeout, "a new VRRP process on "+h.Name, func(context.Context) error {
		now, err := h.VRRPPids()
		if err == nil && (len(now) != 1 || slices.Contains(old, now[0])) {
			return fmt.Errorf("the processes were %v and are %v", old, now)
		}
		return err
	})
}

// Dialer connects from the client behind the router. It has its own timeout, because an HTTP client does not cancel the
// connection attempt of a request that has timed out.
func Dialer(l *lab.Lab, timeout time.Duration) load.Dialer {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return netns.Dial(ctx, l.RoutedClient().NamespacePath(), network, address)
	}
}

// onClientLink calls f in the host's namespace.
func onClientLink(h lab.Host, f func(netlink.Link) error) error {
	return netns.Do(h.NamespacePath(), func() error {
		link, err := netlink.LinkByName(lab.ClientLink)
		if err == nil {
			err = f(link)
		}
		if err != nil {
			return fmt.Errorf("read %s of %s: %w", lab.ClientLink, h.Name, err)
		}
		return nil
	})
}

// Holders returns the hosts to which an address is assigned.
func Holders(l *lab.Lab, addr netip.Addr) (holders []lab.Host, err error) {
	for _, h := range l.Hosts() {
		err = errors.Join(err, onClientLink(h, func(link netlink.Link) error {
			list, err := netlink.AddrList(link, netlink.FAMILY_ALL)
			if slices.ContainsFunc(list, func(a netlink.Addr) bool { return a.IP.Equal(addr.AsSlice()) }) {
				holders = append(holders, h)
			}
			return err
		}))
	}
	return holders, err
}

// Holder returns an error unless the addresses are assigned to exactly one host.
func Holder(l *lab.Lab, addrs ...netip.Addr) (holder lab.Host, err error) {
	for i, addr := range addrs {
		holders, err := Holders(l, addr)
		switch {
		case err != nil:
			return holder, err
		case len(holders) != 1:
			return holder, fmt.Errorf("%d hosts hold %s", len(holders), addr)
		case i > 0 && holders[0] != holder:
			return holder, fmt.Errorf("%s holds %s, but %s holds %s", holder.Name, addrs[0], holders[0].Name, addr)
		}
		holder = holders[0]
	}
	return holder, nil
}

// RouterKnows returns an error unless the router's neighbor cache maps the addresses to the host. It sends no packet.
func RouterKnows(l *lab.Lab, h lab.Host, addrs ...netip.Addr) error {
	var mac net.HardwareAddr
	var cache []netlink.Neigh
	err := errors.Join(
		onClientLink(h, func(link netlink.Link) error {
			mac = link.Attrs().HardwareAddr
			return nil
		}),
		onClientLink(l.Router(), func(link netlink.Link) (err error) {
			cache, err = netlink.NeighList(link.Attrs().Index, netlink.FAMILY_ALL)
			return err
		}))
	for _, addr := range addrs {
		if !slices.ContainsFunc(cache, func(n netlink.Neigh) bool {
			return n.IP.Equal(addr.AsSlice()) && slices.Equal(n.HardwareAddr, mac)
		}) {
			return errors.Join(err, fmt.Errorf("the router does not map %s to %s", addr, h.Name))
		}
	}
	return err
}
