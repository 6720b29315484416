package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/serf/serf"

	"shoal/internal/wait"
	"shoal/overlay/endpoint"
)

// MemberState is the state of a member.
type MemberState string

// The states of a member.
const (
	Alive MemberState = "alive"
	// Failed members stopped answering. The node tries to reach them again.
	Failed MemberState = "failed"
	// Left members announced that they leave.
	Left MemberState = "left"
)

// Member is one node of the gossip.
type Member struct {
	NodeID string
	// Name is the host name the node gave.
	Name string
	// Addr is the gossip address, host:port.
	Addr  string
	State MemberState
	// Epoch is the epoch of the member's records when it started its gossip, 0 if it announced none.
	Epoch uint64

	relays, probes bool
}

// The tags that a member announces about itself.
const (
	nameTag  = "name"
	epochTag = "epoch"
)

// Members returns all known members and the own node, sorted by node id. It leaves out members that are refused now,
// although Serf still lists them for a while.
func (g *Gossip) Members() []Member {
	var out []Member
	self := serf.Member{Name: g.cfg.NodeID, Addr: g.Addr().Addr().Unmap().AsSlice(), Port: g.Addr().Port(),
		Tags: g.serf.config.Tags, Status: serf.StatusAlive}
	for _, m := range g.serf.members(self) {
		if g.admission.refusal(m.Name) != nil {
			continue
		}
		epoch, _ := strconv.ParseUint(m.Tags[epochTag], 10, 64) // 0 if missing or invalid
		out = append(out, Member{NodeID: m.Name, Name: m.Tags[nameTag], Addr: memberAddr(m), State: stateOf(m.Status),
			Epoch: epoch, relays: m.Tags[relayTag] != "", probes: m.Tags[probeTag] != ""})
	}
	slices.SortFunc(out, func(a, b Member) int { return strings.Compare(a.NodeID, b.NodeID) })
	return out
}

func memberAddr(m serf.Member) string {
	return net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port)))
}

// stateOf counts a leaving member as alive, since it still answers.
func stateOf(s serf.MemberStatus) MemberState {
	switch s {
	case serf.StatusAlive, serf.StatusLeaving:
		return Alive
	case serf.StatusLeft:
		return Left
	}
	return Failed
}

// membersLoop processes membership changes. eventLoop cannot do it, because it must not call Serf.
func (g *Gossip) membersLoop() {
	var news <-chan struct{} // table changes, while a returned member's new records are missing
	for {
		select {
		case <-g.membersKick:
		case <-news:
		case <-g.ctx.Done():
			return
		}
		next := g.table.Changed()
		changed := g.lookAtMembers()
		marked, awaited := g.markDown()
		if news = nil; awaited {
			news = next
		}
		if marked || changed {
			wait.Wake(g.admission.missing)
		}
		if (marked || changed) && g.cfg.MembersChanged != nil {
			g.cfg.MembersChanged()
		}
		g.syncNewMembers()
	}
}

// lookAtMembers updates the live members and reports whether they changed.
func (g *Gossip) lookAtMembers() bool {
	alive, epochs, relays := map[string]string{}, map[string]uint64{}, map[string]bool{}
	members := g.Members()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = make(map[string]Member, len(members))
	for _, m := range members {
		if m.NodeID == g.cfg.NodeID {
			continue
		}
		if m.State == Alive {
			alive[m.NodeID], epochs[m.NodeID], relays[m.NodeID] = m.Addr, m.Epoch, m.relays
		}
		g.known[m.NodeID], g.members[m.NodeID] = m.Addr, m
		delete(g.unseenOwners, m.NodeID)
	}
	g.net.delays.members.Store(int64(len(g.members)))
	g.noteStarts(epochs)
	g.epochs, g.relays = epochs, relays
	if maps.Equal(alive, g.alive) {
		return false
	}
	g.alive, g.group = alive, ownGroup(g.cfg.NodeID, alive)
	return true
}

// noteStarts updates seenSince for the new epochs of the live members. The caller holds mu.
func (g *Gossip) noteStarts(epochs map[string]uint64) {
	maps.DeleteFunc(g.seenSince, func(id string, _ time.Time) bool {
		epoch, alive := epochs[id]
		return id != g.cfg.NodeID && (!alive || epoch != g.epochs[id])
	})
	for id := range epochs {
		if _, known := g.seenSince[id]; !known {
			g.seenSince[id] = time.Now()
		}
	}
}

// SeenSince returns when a live member has last started or returned, as far as this node knows. It returns the zero
// time for any other node.
func (g *Gossip) SeenSince(nodeID string) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.seenSince[nodeID]
}

// markDown gives the table the list of unreachable owners: all owners and former members that are not live members,
// except those from an earlier run that this run has not seen yet. A member that returns with a new epoch stays in
// the list until the table has its new records, since its old ones may be obsolete. awaited reports whether there is
// such a member. The list also contains the live members that Suspect has found silent.
func (g *Gossip) markDown() (changed, awaited bool) {
	owners := g.table.Owners()
	g.mu.Lock()
	owners = slices.AppendSeq(owners, maps.Keys(g.known))
	down := slices.DeleteFunc(owners, func(id string) bool {
		_, alive := g.alive[id]
		alive = alive && !g.suspects[id]
		if alive && slices.Contains(g.down, id) && !g.table.ShowsEpoch(id, g.epochs[id]) {
			awaited = true
			return false
		}
		return alive || id == g.cfg.NodeID || g.unseenOwners[id]
	})
	g.down = down
	g.mu.Unlock()
	return g.table.SetDown(down...), awaited
}

// expireUnseenOwners clears unseenOwners after unseenOwnerGrace.
func (g *Gossip) expireUnseenOwners() {
	if !g.wait(unseenOwnerGrace) {
		return
	}
	g.mu.Lock()
	clear(g.unseenOwners)
	g.mu.Unlock()
	wait.Wake(g.membersKick)
}

// others returns the addresses of the live members except the own node, by node id.
func (g *Gossip) others() map[string]string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.alive)
}

// initialSyncMax bounds the new members that are compared at once. In a large cluster some node compares with each of
// them, and syncLoop does the rest.
const initialSyncMax = 3

// syncNewMembers compares tables with new members.
func (g *Gossip) syncNewMembers() {
	g.mu.Lock()
	var met []string
	for id := range g.initialSync {
		if _, ok := g.alive[id]; !ok {
			continue
		}
		// In a large cluster, gapLoop gets the records of a newcomer, unless this node is one itself.
		if len(g.group) > 0 && g.table.Hint(id, endpoint.Position{Epoch: g.epochs[id], Seq: 1}) && g.hasCompared() {
			wait.Wake(g.gapKick)
		} else if len(met) < initialSyncMax {
			met = append(met, id)
		}
	}
	clear(g.initialSync)
	g.mu.Unlock()
	for _, id := range met {
		g.wg.Go(func() { g.syncAbout(id); wait.Wake(g.gapKick) })
	}
}

// syncAbout gets a new member's records. Failures are in Stats, and syncLoop tries again.
func (g *Gossip) syncAbout(id string) {
	source := g.sourceOf(id)
	if source != id && !g.wait(g.pace.GapDelay) { // for the relay to get them
		return
	}
	_ = g.syncWith(g.ctx, source)
}

// Join tries to reach the cluster at the given addresses until it succeeds, and again whenever no member is alive. An
// address is host:port, or host with the own port. Join returns at once.
func (g *Gossip) Join(addrs []string) {
	g.mu.Lock()
	for _, a := range addrs {
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), strconv.Itoa(int(g.Addr().Port())))
		}
		if a != g.Addr().String() {
			g.seeds[a] = true
		}
	}
	g.mu.Unlock()
	wait.Wake(g.joinKick)
}

// rejoinLoop joins while no member is alive, and sometimes tries a failed member. So the two sides of a partition
// find each other when it ends.
func (g *Gossip) rejoinLoop() {
	for {
		targets := g.rejoinTargets()
		if len(targets) > 0 {
			g.joinAll(targets)
		}
		if len(targets) == 0 && !g.missesMembers() {
			select {
			case <-g.joinKick:
				continue
			case <-g.admission.missing:
			case <-g.ctx.Done():
				return
			}
		}
		select {
		case <-g.joinKick:
		case <-g.after(jitter(g.pace.RejoinInterval)):
		case <-g.ctx.Done():
			return
		}
	}
}

// missesMembers reports whether a later call of rejoinTargets may return an address, even if nothing changes.
func (g *Gossip) missesMembers() bool {
	rejected := g.admission.hasRefused()
	g.mu.Lock()
	defer g.mu.Unlock()
	return rejected || len(g.missedSince) > 0
}

// rejoinMax bounds the addresses that are tried at once.
const rejoinMax = 5

// joinAllMax is the number of live members from which they take turns to contact a missing member. Each contact costs a
// TLS handshake and an exchange of all members, and one contact is enough.
const joinAllMax = 8

// rejoinTargets returns the addresses to join now. Nodes that were refused and are admitted now come first. If no
// member is alive, it returns some of all known addresses. Otherwise it returns one failed member, or one seed that
// was never seen: memberlist announces a new member only a few times, so nodes that join at the same moment can miss
// each other.
func (g *Gossip) rejoinTargets() []string {
	admitted, members := g.admission.takeAdmitted(), g.Members()
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(admitted) > 0 && len(g.alive) < joinAllMax {
		return pick(admitted, rejoinMax) // each of them announces the others
	}
	for _, a := range admitted {
		g.seeds[a] = true
	}
	missing := maps.Clone(g.seeds)
	if len(g.alive) == 0 {
		for _, a := range g.known {
			missing[a] = true
		}
		return pick(slices.Collect(maps.Keys(missing)), rejoinMax)
	}
	for _, m := range members {
		if delete(missing, m.Addr); m.State == Failed {
			missing[m.Addr] = true
		}
	}
	return g.inTurn(missing)
}

// inTurn returns one of the missing addresses, or none. In a large cluster few members go to a newcomer, which comes by
// itself; the longer an address is missing, the more do. The caller holds mu.
func (g *Gossip) inTurn(missing map[string]bool) []string {
	since, now := make(map[string]time.Time, len(missing)), time.Now()
	for a := range missing {
		since[a] = cmp.Or(g.missedSince[a], now)
	}
	g.missedSince = since
	return slices.DeleteFunc(pick(slices.Collect(maps.Keys(missing)), 1), func(a string) bool {
		rounds := min(now.Sub(since[a])/g.pace.RejoinInterval, 20)
		return len(g.alive) >= joinAllMax && rand.IntN(len(g.alive)) >= 1<<rounds
	})
}

// joinAll joins through each address that answers. Serf tries addresses one by one and would wait for a dead one, so
// joinAll first connects to all of them concurrently.
func (g *Gossip) joinAll(addrs []string) {
	ctx, cancel := context.WithTimeout(g.ctx, g.pace.StreamTimeout)
	defer cancel()
	type result struct {
		addr string
		err  error
	}
	results := make(chan result, len(addrs))
	for _, a := range addrs {
		g.wg.Go(func() { results <- result{a, g.net.knock(ctx, a)} })
	}
	var errs []error
	for range addrs {
		r := <-results
		if r.err == nil {
			r.err = g.joinOne(r.addr)
		}
		errs = append(errs, r.err)
	}
	if err := errors.Join(errs...); err != nil && g.ctx.Err() == nil {
		g.stats.joinsFailed.Add(1)
		g.cfg.Logger.Debug("failed to join gossip", "error", err)
	}
	wait.Wake(g.membersKick)
}

func (g *Gossip) joinOne(addr string) error {
	g.joinMu.RLock()
	defer g.joinMu.RUnlock()
	if g.leaving {
		return fmt.Errorf("join gossip at %s: the node is leaving", addr)
	}
	s, err := g.serf.start()
	if err == nil {
		_, err = s.Join([]string{addr}, false)
		g.net.activity.signal()
	}
	if err != nil {
		return fmt.Errorf("join gossip at %s: %w", addr, err)
	}
	return nil
}

// Forget removes a node that the managers have removed from the cluster. It drops the node from the table and from
// the membership, and broadcasts its removal to the other members.
func (g *Gossip) Forget(ctx context.Context, nodeID string) error {
	g.table.Forget(nodeID)
	g.admission.remove(nodeID)
	g.mu.Lock()
	gone := g.known[nodeID]
	delete(g.seeds, gone)
	delete(g.known, nodeID)
	g.mu.Unlock()
	wait.Wake(g.membersKick)
	done := make(chan error, 1)
	g.wg.Go(func() { done <- g.broadcast(func(s *serf.Serf) error { return s.RemoveFailedNodePrune(nodeID) }) })
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("remove node %s from gossip: %w", nodeID, err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("remove node %s from gossip: %w", nodeID, ctx.Err())
	}
}

// pick returns up to n random items. It shuffles items.
func pick[T any](items []T, n int) []T {
	rand.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items[:min(n, len(items))]
}
