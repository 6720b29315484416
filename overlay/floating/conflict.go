package floating

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// isMember reports whether a node of this cluster has sent an advertisement.
func (e *Election) isMember(p Packet) bool {
	untagged := e.cfg.AcceptUntagged || e.lastInput.Before(e.untaggedUntil)
	return p.Interval == Interval && (p.Tag == e.cfg.Tag || p.Tag == 0 && untagged)
}

// isPeer reports whether an advertisement belongs to this election.
func (e *Election) isPeer(p Packet) bool {
	return e.isMember(p) && p.VRID == e.cfg.VRID && slices.Equal(p.Addrs, e.cfg.Addrs[:1])
}

// receiveForeign handles an advertisement of another election. A shared VRID does not stop an election that already
// runs, because a failover would then take the address offline.
func (e *Election) receiveForeign(now time.Time, p Packet) {
	state := e.status.State
	sameVRID := p.VRID == e.cfg.VRID && p.Source.Is4() == e.cfg.Addrs[0].Is4()
	shared := slices.IndexFunc(p.Addrs, func(addr netip.Addr) bool { return slices.Contains(e.cfg.Addrs, addr) })
	// The router's own backups take over after at most four intervals.
	duration := max(retryTime, 4*p.Interval)
	switch {
	case shared >= 0 && !e.isMember(p):
		e.warning = fmt.Sprintf("the VRRP router %s is not in this cluster, but also uses %s: "+
			"remove the address from that router or cluster, or choose an unused address", p.Source, p.Addrs[shared])
		if state != Holder || sameVRID && e.losesTo(now, p) {
			e.block(now, duration, e.warning)
		}
	case sameVRID && p.Priority != priorityRelease:
		e.warning = fmt.Sprintf("the VRRP router %s also uses VRID %d: "+
			"remove the address and create it again with another --vrid", p.Source, p.VRID)
		if state == Probing || state == Conflict {
			e.enter(now, Conflict, e.warning)
			e.deadline = later(e.deadline, now.Add(duration))
		} else {
			duration = vridWarningTime
		}
	default:
		return
	}
	e.warnUntil = now.Add(duration)
}

func (e *Election) currentWarning(now time.Time) string {
	if now.Before(e.warnUntil) {
		return e.warning
	}
	return ""
}

// block keeps the node from holding the addresses for at least the duration.
func (e *Election) block(now time.Time, duration time.Duration, reason string) {
	e.enter(now, Conflict, reason)
	e.blockedUntil = now.Add(duration)
	e.deadline = later(e.deadline, e.blockedUntil)
}

// receiveClaim records that another machine uses an address. A new holder announces before it advertises, so a claim
// counts only if no advertisement follows within settleTime.
func (e *Election) receiveClaim(now time.Time, p Packet) {
	state := e.status.State
	// The kernel of a frozen holder keeps the address for its lifetime.
	if state == Backup || state == Holder && now.Sub(e.status.Since) < Lifetime+time.Second {
		return
	}
	if e.firstClaim.IsZero() {
		e.firstClaim = now
	}
	e.claim, e.lastClaim = p, now
	if state == Holder {
		return
	}
	e.deadline = later(e.deadline, now.Add(retryTime))
	if now.Sub(e.firstClaim) >= settleTime && !now.Before(e.blockedUntil) {
		e.enter(now, Conflict, e.claimReason())
	}
}

func (e *Election) claimReason() string {
	return fmt.Sprintf("the machine with the MAC address %s also uses %s: "+
		"remove the address from that machine, or choose an unused address",
		net.HardwareAddr(e.claim.MAC[:]), e.claim.Claim)
}

// SetOwned replaces SetLink while one of the addresses is the node's own address. The node then takes no address, and
// makes every holder on the link give up. The Link is zero if the node cannot send advertisements.
func (e *Election) SetOwned(now time.Time, link Link, addr netip.Addr, reason string) {
	wasCandidate := e.status.State == Holder || e.status.State == Backup
	e.enter(now, Conflict, reason)
	if e.owned != addr || e.link != link {
		e.announced = burstSize
	}
	e.link, e.owned = link, addr
	if wasCandidate { // otherwise a backup would take over
		e.assertOwnership(now)
	}
}

// assertOwnership advertises the priority that RFC 9568 reserves for the owner of an address.
func (e *Election) assertOwnership(now time.Time) {
	if e.link != (Link{}) {
		e.advertise(priorityOwner)
		e.announceFrom(now)
	}
}

// tickOwner repairs the neighbor caches that a holder has changed.
func (e *Election) tickOwner(now time.Time) time.Time {
	if e.announced == burstSize {
		return now.Add(Interval)
	}
	if !now.Before(e.nextAnnounce) {
		e.host.Send(e.link, announcement(e.link.MAC, e.owned))
		e.nextAnnounce = now.Add(Interval)
		e.announced++
	}
	return e.nextAnnounce
}
