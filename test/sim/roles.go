package sim

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// order is a command that changes who belongs to the cluster, or as what. A refusal is no fault:
// what counts is what is left when all orders are through.
type order struct {
	name string
	// fits says whether somebody who knows the cluster would give it to the host.
	fits func(o *orders, h *Host) bool
	do   func(ctx context.Context, o *orders, h *Host) error
	// alone says that nothing else may be done to the host's daemon meanwhile.
	alone bool
}

// dismisses reports whether the order can end a host's role as a manager, or prevent its promotion.
func (o order) dismisses() bool {
	return slices.Contains([]string{"demote", "rm", "rm --force", "leave", "leave --force"}, o.name)
}

var allOrders = []order{
	{"promote", isNode,
		func(ctx context.Context, o *orders, h *Host) error { return o.setRole(ctx, h, swarm.NodeRoleManager) }, false},
	{"demote", (*orders).demotable,
		func(ctx context.Context, o *orders, h *Host) error { return o.setRole(ctx, h, swarm.NodeRoleWorker) }, false},
	{"rm", isNode, func(ctx context.Context, o *orders, h *Host) error { return o.remove(ctx, h, false) }, false},
	{"rm --force", isNode, func(ctx context.Context, o *orders, h *Host) error { return o.remove(ctx, h, true) },
		false},
	{"leave", isNode, func(ctx context.Context, _ *orders, h *Host) error { return h.leave(ctx, false) }, true},
	{"leave --force", (*orders).dispensable,
		func(ctx context.Context, _ *orders, h *Host) error { return h.leave(ctx, true) }, true},
	{"join as a worker", isNone,
		func(ctx context.Context, o *orders, h *Host) error { return o.join(ctx, h, swarm.NodeRoleWorker) }, true},
	{"join as a manager", isNone,
		func(ctx context.Context, o *orders, h *Host) error { return o.join(ctx, h, swarm.NodeRoleManager) }, true},
	{"restart", isUp, func(_ context.Context, _ *orders, h *Host) error { return errors.Join(h.Stop(), h.Start()) },
		true},
	{"kill -9", isUp, func(ctx context.Context, o *orders, h *Host) error { h.Kill(); return o.comeBack(ctx, h) },
		true},
	{"power cut", isUp, func(ctx context.Context, o *orders, h *Host) error { h.PowerCut(); return o.comeBack(ctx, h) },
		true},
}

func isUp(_ *orders, h *Host) bool   { return h.Up() }
func isNode(_ *orders, h *Host) bool { return h.state() == swarm.LocalNodeStateActive }
func isNone(_ *orders, h *Host) bool { return h.state() == swarm.LocalNodeStateInactive }

// ordersInARow is how many orders are given without a pause.
const ordersInARow = 24

// orders are being given to a cluster. Some are waited for, some go on beside the next ones.
type orders struct {
	s      *Script
	beside sync.WaitGroup

	mu   sync.Mutex
	busy map[*Host]bool // something is done to the host's daemon
	// managers are the hosts that certainly remain managers.
	managers map[*Host]bool
	// dismissals counts the started orders that can end a host's role, and dismissed counts those that have finished.
	dismissals, dismissed map[*Host]int
	leaving               int                     // hosts that leave by force just now
	away                  map[*Host]time.Duration // how long a host stays away that dies now
}

// anyOrder gives orders as fast as a script can type them, and then wants a majority that can write.
func anyOrder(ctx context.Context, s *Script) (func(context.Context) error, error) {
	o := &orders{
		s:          s,
		busy:       map[*Host]bool{},
		managers:   map[*Host]bool{},
		dismissals: map[*Host]int{},
		dismissed:  map[*Host]int{},
		away:       map[*Host]time.Duration{},
	}
	for _, h := range s.c.Managers() {
		o.managers[h] = true
	}
	for range ordersInARow {
		o.next(ctx)
	}
	o.beside.Wait()
	s.c.watch.disturbed(s.c.hosts...)
	if err := s.canWrite(ctx); err != nil {
		return nil, err
	}
	return s.regroup, nil
}

// next draws an order and a host that it fits, and gives it.
func (o *orders) next(ctx context.Context) {
	h, order := o.draw()
	if h == nil {
		o.s.c.fail("no order fits any host for %s", o.s.Rest)
		return
	}
	o.mu.Lock()
	dismissed := o.dismissed[h]
	o.mu.Unlock()
	give := func() {
		began := time.Now()
		err := order.do(ctx, o, h)
		o.done(h, order, err, dismissed)
		o.s.Log("%s %s: %v after %s", order.name, h.name, err, time.Since(began).Round(time.Millisecond))
	}
	if o.s.rng.IntN(4) > 0 {
		o.beside.Go(give)
		return
	}
	give()
}

// draw claims a host for an order that fits it. One whose daemon is busy is free again soon.
func (o *orders) draw() (*Host, order) {
	for limit := time.Now().Add(o.s.Rest); time.Now().Before(limit); time.Sleep(time.Millisecond) {
		h := o.s.some(o.s.c.hosts)
		for _, i := range o.s.rng.Perm(len(allOrders)) {
			if o.take(h, allOrders[i]) {
				return h, allOrders[i]
			}
		}
	}
	return nil, order{}
}

// take claims the host for an order that fits it.
func (o *orders) take(h *Host, order order) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if order.alone && o.busy[h] || !order.fits(o, h) {
		return false
	}
	if order.alone {
		o.busy[h] = true
		o.away[h] = time.Duration(o.s.rng.IntN(2)*o.s.rng.IntN(3000)) * time.Millisecond
	}
	if order.dismisses() {
		o.dismissals[h]++
	}
	if order.name == "demote" || order.name == "leave --force" { // the other dismissals are rejected for a manager
		delete(o.managers, h)
	}
	if order.name == "leave --force" {
		o.leaving++
	}
	return true
}

// done notes what has become of an order, which was given when the host had been dismissed so many times.
func (o *orders) done(h *Host, order order, err error, dismissed int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if order.alone {
		o.busy[h] = false
	}
	if order.name == "leave --force" {
		o.leaving--
	}
	if order.dismisses() {
		o.dismissed[h]++
	}
	// A promotion also succeeds while its host is leaving or being removed, so no dismissal may overlap it.
	made := order.name == "promote" || order.name == "join as a manager"
	if made && err == nil && o.dismissals[h] == dismissed && managerOf(h) != nil {
		o.managers[h] = true
	}
}

// dispensable says whether the host may be lost with all that it knows: nobody makes the last
// manager leave by force who wants to keep the cluster.
func (o *orders) dispensable(h *Host) bool {
	others := len(o.managers)
	if o.managers[h] {
		others--
	}
	return others > 0 && isNode(o, h)
}

// demotable says whether somebody would demote the host. The managers refuse to demote the last one, but
// count one that is leaving by force until it has left.
func (o *orders) demotable(h *Host) bool {
	return isNode(o, h) && (o.leaving == 0 || o.dispensable(h))
}

// comeBack starts a dead host's daemon after a while, as whoever supervises it does.
func (o *orders) comeBack(ctx context.Context, h *Host) error {
	o.mu.Lock()
	away := o.away[h]
	o.mu.Unlock()
	select {
	case <-time.After(away):
	case <-ctx.Done():
	}
	return h.Start()
}

// anyManager is where an order about another node is typed.
func (c *Cluster) anyManager(but *Host) (*Host, error) {
	for _, h := range c.Managers() {
		if h != but {
			return h, nil
		}
	}
	return nil, errors.New("there is no manager to ask")
}

func (o *orders) setRole(ctx context.Context, h *Host, role swarm.NodeRole) error {
	at, err := o.s.c.anyManager(h)
	if err != nil {
		return err
	}
	return setRole(ctx, at, h.nodeID(), role)
}

// roleTimeout bounds a change of role, which is answered when it is done.
const roleTimeout = 20 * time.Second

// setRole is `docker node promote` and `docker node demote`.
func setRole(ctx context.Context, at *Host, nodeID string, role swarm.NodeRole) error {
	ctx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()
	var n swarm.Node
	if err := at.call(ctx, http.MethodGet, "/nodes/"+nodeID, nil, &n); err != nil {
		return err
	}
	n.Spec.Role = role
	return at.call(ctx, http.MethodPost, "/nodes/"+nodeID+"/update?version="+strconv.FormatUint(n.Version.Index, 10),
		n.Spec, nil)
}

func (o *orders) remove(ctx context.Context, h *Host, force bool) error {
	at, err := o.s.c.anyManager(h)
	if err != nil {
		return err
	}
	return ask(ctx, at, http.MethodDelete, fmt.Sprintf("/nodes/%s?force=%t", h.nodeID(), force), nil, nil)
}

func (o *orders) join(ctx context.Context, h *Host, role swarm.NodeRole) error {
	return h.join(ctx, o.s.c.token(role), o.s.c.remotes(h)...)
}

func (c *Cluster) token(role swarm.NodeRole) string {
	if role == swarm.NodeRoleManager {
		return c.tokens.Manager
	}
	return c.tokens.Worker
}

// remotes are the managers' addresses that a host is told to join at.
func (c *Cluster) remotes(joins *Host) (out []string) {
	for _, h := range c.hosts {
		if h != joins {
			out = append(out, h.control())
		}
	}
	return out
}

// writable bounds how long it takes, with every daemon running, until a change is committed.
const writable = 30 * time.Second

// canWrite wants a majority of managers that commits a change.
func (s *Script) canWrite(ctx context.Context) error {
	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, writable, fmt.Errorf("%s are over", writable))
	defer cancel()
	err := Await(ctx, func() (out complaints) {
		l := s.c.Leader()
		if l == nil {
			out.add("no manager leads")
			return out
		}
		if err := commitNothing(ctx, l); err != nil {
			out.add("the leader %s commits nothing: %v", l.name, err)
		}
		return out
	})
	s.Log("a change is committed after %s: %v", time.Since(began).Round(time.Millisecond), err)
	return err
}

// commitNothing has a manager commit a change that changes nothing.
func commitNothing(ctx context.Context, h *Host) error {
	m := managerOf(h)
	if m == nil {
		return errUnreachable
	}
	nothing := &api.Task{}
	nothing.ID = "none"
	return m.Propose(ctx, []api.Op{api.Status(nothing)})
}

// newest returns the leader's state, which includes all earlier commits. A follower's state may not: its proposals
// succeed even if it lags.
func (c *Cluster) newest(ctx context.Context) (*store.View, error) {
	leader := c.Leader()
	if leader == nil {
		return nil, errors.New("no manager leads")
	}
	if err := commitNothing(ctx, leader); err != nil {
		return nil, err
	}
	return managerView(leader), nil
}

// newestOn is newest, and also waits until a manager has that state. A follower serves reads from its own store, so it
// could otherwise respond with 404 for a node that has just joined.
func (c *Cluster) newestOn(ctx context.Context, h *Host) (*store.View, error) {
	v, err := c.newest(ctx)
	if err != nil {
		return nil, err
	}
	if m := managerOf(h); m != nil {
		m.AwaitLatest(ctx)
	}
	if managerView(h).Index() < v.Index() {
		return nil, errNotKnownYet
	}
	return v, nil
}

// regroup makes all hosts nodes again, as many of them managers as there were, and removes the
// nodes that no host is any more.
func (s *Script) regroup(ctx context.Context) error {
	if err := each(s.c.hosts, func(h *Host) error { return s.belong(ctx, h) }); err != nil {
		return err
	}
	for _, step := range []func(context.Context, *Host) error{s.evenOut, s.forgetNodes} {
		if err := s.op.insist(ctx, "regroup", step); err != nil {
			return err
		}
	}
	return nil
}

// belong makes a host a node unless it is one that the managers know.
func (s *Script) belong(ctx context.Context, h *Host) error {
	return s.op.insist(ctx, h.name+" joins again", func(ctx context.Context, _ *Host) error {
		v, err := s.c.newest(ctx)
		if err != nil || h.state() == swarm.LocalNodeStateActive && v.Node(h.nodeID()) != nil {
			return err
		}
		return h.joinAgain(ctx, s.c.tokens.Worker, s.c.remotes(h)...)
	})
}

// evenOut promotes and demotes until there are as many managers as there were.
func (s *Script) evenOut(ctx context.Context, at *Host) error {
	v, err := s.c.newestOn(ctx, at)
	if err != nil {
		return err
	}
	var managers, workers []string
	for _, h := range s.c.hosts {
		if n := v.Node(h.nodeID()); n == nil || n.Spec.Role == swarm.NodeRoleWorker {
			workers = append(workers, h.nodeID())
		} else {
			managers = append(managers, h.nodeID())
		}
	}
	for ; len(managers) < s.c.cfg.Managers; managers, workers = append(managers, workers[0]), workers[1:] {
		if err := setRole(ctx, at, workers[0], swarm.NodeRoleManager); err != nil {
			return err
		}
	}
	managers = slices.DeleteFunc(managers, func(id string) bool { return id == at.nodeID() })
	for ; len(managers) >= s.c.cfg.Managers; managers = managers[1:] {
		if err := setRole(ctx, at, managers[0], swarm.NodeRoleWorker); err != nil {
			return err
		}
	}
	return nil
}

// forgetNodes removes the nodes that no host is any more.
func (s *Script) forgetNodes(ctx context.Context, at *Host) error {
	v, err := s.c.newestOn(ctx, at)
	if err != nil {
		return err
	}
	for _, n := range v.Nodes() {
		if s.c.ByID(n.ID) != nil {
			continue
		}
		if n.Spec.Role == swarm.NodeRoleManager {
			if err := setRole(ctx, at, n.ID, swarm.NodeRoleWorker); err != nil {
				return err
			}
		}
		if err := ask(ctx, at, http.MethodDelete, "/nodes/"+n.ID+"?force=true", nil, nil); err != nil {
			return err
		}
	}
	return nil
}

// members complains unless every host that runs says that it is a node, and Raft's voters are
// exactly the nodes that are to be managers.
func (c *Cluster) members() (out complaints) {
	leader := c.Leader()
	if leader == nil {
		out.add("no manager leads")
		return out
	}
	voters, v := map[string]bool{}, managerView(leader)
	for _, member := range managerOf(leader).Members() {
		voters[member.ID] = member.Voter
		if n := v.Node(member.ID); n == nil || n.Spec.Role != swarm.NodeRoleManager {
			out.add("%s is one of Raft's members and not to be a manager", member.ID)
		}
	}
	for _, h := range c.hosts {
		n := v.Node(h.nodeID())
		if n != nil && n.Spec.Role == swarm.NodeRoleManager && !voters[n.ID] {
			out.add("%s is to be a manager and none of Raft's voters", h.name)
		}
		if h.Up() {
			h.checkInfo(voters[h.nodeID()], &out)
		}
	}
	return out
}

func (h *Host) checkInfo(manages bool, out *complaints) {
	var info struct{ Swarm swarm.Info }
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	if err := h.call(ctx, http.MethodGet, "/info", nil, &info); err != nil {
		out.add("%s does not say what it is: %v", h.name, err)
		return
	}
	if info.Swarm.LocalNodeState != swarm.LocalNodeStateActive || info.Swarm.ControlAvailable != manages ||
		info.Swarm.Error != "" {
		out.add("%s says that it is %s, a manager: %v (%s), and is to be active, a manager: %v",
			h.name, info.Swarm.LocalNodeState, info.Swarm.ControlAvailable, info.Swarm.Error, manages)
	}
}
