package rtnl

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"shoal/overlay/vxlan"
)

// WatchFloating calls changed with the sorted floating addresses of the process's namespace, whenever they change. It
// returns when ctx ends, or when the kernel has dropped notifications.
func WatchFloating(ctx context.Context, changed func([]netip.Addr)) error {
	ctx, cancel := context.WithCancel(ctx)
	updates := make(chan netlink.AddrUpdate)
	defer cancel()
	if err := netlink.AddrSubscribe(updates, ctx.Done()); err != nil {
		return fmt.Errorf("subscribe to address changes: %w", err)
	}
	defer func() {
		go func() { // the subscription ends only after it has delivered its last update
			for range updates {
				continue
			}
		}()
	}()
	addrs, err := Dump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list the host's addresses: %w", err)
	}
	held := map[netip.Addr]bool{}
	for _, a := range addrs {
		if isFloating(a) {
			held[addr(a.IP)] = true
		}
	}
	for report := true; ; {
		if report {
			changed(slices.SortedFunc(maps.Keys(held), netip.Addr.Compare))
		}
		select {
		case <-ctx.Done():
			return nil
		case u, open := <-updates:
			if !open {
				return errors.New("the subscription to address changes has ended")
			}
			p := Prefix(&u.LinkAddress)
			has := u.NewAddr && vxlan.IsFloating(p, uint32(u.ValidLft))
			report = has != held[p.Addr()]
			delete(held, p.Addr())
			if has {
				held[p.Addr()] = true
			}
		}
	}
}
