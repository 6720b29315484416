package vrrp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"shoal/node/plan"
	"shoal/overlay/floating"
	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
)

type claim struct {
	*floating.Claim
	cfg plan.Claim
	// parent and carrier describe the parent. up is the last state that the process gave the interface.
	parent      floating.Link
	carrier, up bool
	logged      floating.ClaimStatus
}

// applyClaims replaces the claims. A claim whose interface does not exist is omitted until a later request.
// contact is how much longer the node counts as reaching the managers.
func (p *process) applyClaims(wanted []plan.Claim, contact time.Duration) error {
	p.mu.Lock()
	p.contactUntil = time.Now().Add(contact)
	previous := p.claims
	p.claims = make(map[string]*claim, len(wanted))
	var missing []plan.Claim
	for _, cfg := range wanted {
		if c := previous[cfg.ID]; c != nil {
			c.cfg, p.claims[cfg.ID] = cfg, c
		} else {
			missing = append(missing, cfg)
		}
	}
	p.mu.Unlock()
	var added []*claim
	for _, cfg := range missing {
		if c, err := p.newClaim(cfg); err == nil {
			added = append(added, c)
		}
	}
	if len(added) == 0 {
		return nil
	}
	var errs []error
	err := p.scan(func(time.Time) {
		for _, c := range added {
			if err := p.listen(c.parent.Index, c.cfg.Addrs); err != nil {
				errs = append(errs, err)
				continue
			}
			p.claims[c.cfg.ID] = c
		}
	})
	return errors.Join(append(errs, err)...)
}

// newClaim reads the interface, so that a new process continues with the addresses that a task already uses.
func (p *process) newClaim(cfg plan.Claim) (*claim, error) {
	if len(cfg.Sandbox.Interfaces) != 1 || len(cfg.Addrs) == 0 || !cfg.Gateway.IsValid() {
		return nil, fmt.Errorf("claim %s requires an interface, an address and a gateway", cfg.ID)
	}
	var link netlink.Link
	err := netns.Do(cfg.Sandbox.Namespace, func() (err error) {
		link, err = netlink.LinkByName(cfg.Sandbox.Interfaces[0].Name)
		return err
	})
	if err != nil {
		return nil, err
	}
	c := &claim{cfg: cfg, up: link.Attrs().Flags&net.FlagUp != 0}
	if c.parent, c.carrier, err = readParent(link.Attrs().ParentIndex); err != nil {
		return nil, err
	}
	c.Claim = floating.NewClaim(cfg.ClaimConfig, c.up, func(frame []byte) {
		if c.carrier && p.sockets[socketKey{c.parent.Index, binary.BigEndian.Uint16(frame[12:])}] != nil {
			p.Send(c.parent, frame)
		}
	})
	return c, nil
}

func readParent(index int) (parent floating.Link, carrier bool, err error) {
	link, err := netlink.LinkByIndex(index)
	if err != nil {
		return floating.Link{Index: index}, false, err
	}
	parent = floating.Link{Index: index, Name: link.Attrs().Name}
	copy(parent.MAC[:], link.Attrs().HardwareAddr)
	return parent, isUp(link.Attrs().RawFlags), nil
}

// scanParents updates the parents of the claims. A parent that cannot be read has no carrier.
func (p *process) scanParents() {
	p.mu.Lock()
	byIndex := map[int][]*claim{}
	for _, c := range p.claims {
		byIndex[c.parent.Index] = append(byIndex[c.parent.Index], c)
	}
	p.mu.Unlock()
	for index, claims := range byIndex {
		parent, carrier, _ := readParent(index)
		p.mu.Lock()
		for _, c := range claims {
			c.parent, c.carrier = parent, carrier
		}
		p.mu.Unlock()
	}
}

// tickClaims advances the claims, marks their parents as used, and returns the time of the next tick.
func (p *process) tickClaims(now, next time.Time, used map[int]bool) time.Time {
	if len(p.claims) == 0 {
		return next
	}
	var own []netip.Addr
	byIndex := map[int]hostLink{}
	for _, l := range p.links {
		byIndex[l.Index] = l
		own = append(own, l.floating...)
		for _, prefix := range l.own {
			own = append(own, prefix.Addr())
		}
	}
	for _, c := range p.claims {
		s := floating.Surroundings{Parent: c.parent, Carrier: c.carrier, Contact: now.Before(p.contactUntil), Own: own}
		if source := byIndex[c.parent.Index].subnet(c.cfg.Gateway).Addr(); slices.Contains(own, source) {
			s.Parent.Source = source
		}
		if at := c.Tick(now, s); at.Before(next) {
			next = at
		}
		used[c.parent.Index] = true
		status := c.Status(now)
		if status.Held != c.up {
			trigger(p.switchLinks)
		}
		if status != c.logged {
			p.logger.Info("the state of a task's LAN address changed", "address", c.cfg.Addrs, "held", status.Held,
				"reason", status.Reason)
			c.logged = status
		}
	}
	return next
}

// switchInterfaces enables and disables interfaces as their claims have decided. It runs beside the loop, because the
// kernel's lock for network changes is busy while containers start and stop.
func (p *process) switchInterfaces() {
	for range p.switchLinks {
		p.mu.Lock()
		claims := slices.Collect(maps.Values(p.claims))
		p.mu.Unlock()
		failed := false
		for _, c := range claims {
			p.mu.Lock()
			up, was, sandbox := c.Status(time.Now()).Held, c.up, c.cfg.Sandbox
			p.mu.Unlock()
			if up == was {
				continue
			}
			if err := switchInterface(sandbox, up); err != nil {
				p.logger.Warn("failed to change the state of a task's LAN interface", "up", up, "error", err)
				failed = true
				continue
			}
			p.mu.Lock()
			c.up = up
			p.mu.Unlock()
		}
		if failed {
			time.Sleep(floating.Interval)
		}
	}
}

func switchInterface(s vxlan.Sandbox, up bool) error {
	kernel, err := rtnl.New(rtnl.Config{})
	if err != nil {
		return err
	}
	defer kernel.Close()
	return kernel.Apply(context.Background(), s.Switch(s.Interfaces[0], up))
}

// claimStatuses requires p.mu.
func (p *process) claimStatuses() (out []plan.ClaimStatus) {
	for _, id := range slices.Sorted(maps.Keys(p.claims)) {
		c := p.claims[id]
		status := c.Status(time.Now())
		status.Held = status.Held && c.up
		out = append(out, plan.ClaimStatus{ID: id, ClaimStatus: status})
	}
	return out
}
