package sim

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/store"
	"shoal/dataplane/lb"
	"shoal/node/daemon"
	"shoal/overlay/endpoint"
)

// watch is what the checkers that look all the time remember.
type watch struct {
	c *Cluster

	mu      sync.Mutex
	digests map[uint64]seenDigest // by index
	ready   map[string]readyTask  // by task id
	meet    map[[2]string]time.Time
	// forked is set after a recovery, when managers of different Raft groups may differ at the same index.
	forked bool
	// reused has the epochs in which a node can start twice, because its disk was copied.
	reused map[nodeEpoch]bool
}

type nodeEpoch struct {
	nodeID string
	epoch  uint64
}

type seenDigest struct {
	sum  [sha256.Size]byte
	host string
}

// readyTask is a task that a host offers to all others.
type readyTask struct {
	host    *Host
	service string // name
	network map[string]bool
	since   time.Time
}

func newWatch(c *Cluster) *watch {
	return &watch{c: c, digests: map[uint64]seenDigest{}, ready: map[string]readyTask{},
		meet: map[[2]string]time.Time{}, reused: map[nodeEpoch]bool{}}
}

// fork ends the comparison of the managers' states.
func (w *watch) fork() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.forked = true
}

// expectReuse records that a running host's disk is being copied. Both disks will start with the node's next epoch.
func (w *watch) expectReuse(h *Host) {
	if p := h.parts(); p.Discovery != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.reused[nodeEpoch{p.NodeID, p.Discovery.Table().At().Epoch + 1}] = true
	}
}

// areUnordered reports whether two writes of a node may be from different starts with the same epoch. Each start
// numbers its writes from 1, until the node notices the conflict and raises its epoch.
func (w *watch) areUnordered(nodeID string, a, b endpoint.Position) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return a.Epoch == b.Epoch && w.reused[nodeEpoch{nodeID, a.Epoch}]
}

// digestEvery is how many commits lie between two comparisons of whole states.
const digestEvery = 8

// node follows each manager and each endpoint table that a daemon has, until ctx ends.
func (w *watch) node(ctx context.Context, h *Host, d *daemon.Daemon) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var last daemon.Parts
	for ctx.Err() == nil {
		p := d.Parts()
		if p.Manager != last.Manager && p.Manager != nil {
			wg.Go(func() { w.follow(ctx, h, p.Manager.Store()) })
		}
		if p.Discovery != last.Discovery && p.Discovery != nil {
			wg.Go(func() { w.followTable(ctx, h, p) })
		}
		last = p
		select {
		case <-time.After(lookAtParts):
		case <-ctx.Done():
		}
	}
}

// lookAtParts is how often a daemon is asked whether it has a new manager or table.
const lookAtParts = 10 * time.Millisecond

// follow looks at every commit of one manager until ctx ends.
func (w *watch) follow(ctx context.Context, h *Host, s *store.Store) {
	for ctx.Err() == nil {
		for b := range s.Subscribe(ctx, 4096) {
			for _, text := range falls(b.Changes) {
				w.c.fail("%s at index %d: %s", h.name, b.Index, text)
			}
			if v := s.View(); v.Index()%digestEvery == 0 {
				w.compare(h, v)
			}
		}
	}
}

// compare holds a state against what other managers had at the same index.
func (w *watch) compare(h *Host, v *store.View) {
	for _, text := range oneOwner(v) {
		w.c.fail("%s at index %d: %s", h.name, v.Index(), text)
	}
	sum, err := v.Digest()
	if err != nil {
		w.c.fail("digest of %s at index %d: %v", h.name, v.Index(), err)
		return
	}
	w.mu.Lock()
	other, known := w.digests[v.Index()]
	known = known && !w.forked
	if !known {
		w.digests[v.Index()] = seenDigest{sum, h.name}
	}
	w.mu.Unlock()
	if known && other.sum != sum {
		w.c.fail("%s and %s differ at index %d", other.host, h.name, v.Index())
	}
}

// followTable looks at every version of one host's endpoint table until ctx
// ends: what was undone must not come back, nor an older write replace a newer.
func (w *watch) followTable(ctx context.Context, h *Host, p daemon.Parts) {
	t := p.Discovery.Table()
	type key struct{ owner, key string }
	newest := map[key]endpoint.Position{}
	shown := map[key]bool{}
	for ctx.Err() == nil {
		changed := t.Changed()
		now := map[key]bool{}
		for _, r := range t.View().All() {
			k, before := key{r.Owner, r.Key}, newest[key{r.Owner, r.Key}]
			isOld := r.At().Before(before) || !shown[k] && before != (endpoint.Position{}) && !before.Before(r.At())
			if isOld && !w.areUnordered(r.Owner, r.At(), before) {
				w.c.fail("%s shows write %v of %s about %s again after %v", h.name, r.At(), w.c.nameOf(r.Owner), r.Key,
					before)
			}
			newest[k], now[k] = r.At(), true
		}
		w.offers(h, t.View().Owner(p.NodeID))
		shown = now
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// known says whether the managers count all of these hosts as nodes that run. Those that do not hear
// each other, or that were removed, lead nobody to each other's tasks.
func (c *Cluster) known(hosts ...*Host) bool {
	l := c.Leader()
	return l != nil && !slices.ContainsFunc(hosts, func(h *Host) bool {
		n := managerView(l).Node(h.nodeID())
		return n == nil || n.Status.State != swarm.NodeStateReady
	})
}

// nameOf is what people call a node.
func (c *Cluster) nameOf(id string) string {
	if h := c.ByID(id); h != nil {
		return h.name
	}
	return id + ", which is no host any more,"
}

// offers notes which tasks a host offers to the others, by its own records.
func (w *watch) offers(h *Host, own []endpoint.Record) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := map[string]bool{}
	for _, r := range own {
		if r.Key == endpoint.NodeKey || r.Deleted || r.Value.State != endpoint.Ready {
			continue
		}
		now[r.Key] = true
		if old, known := w.ready[r.Key]; known && old.host == h {
			continue
		}
		offered := readyTask{host: h, service: r.Value.ServiceName, network: map[string]bool{}, since: time.Now()}
		for _, a := range r.Value.Attachments {
			offered.network[a.NetworkID] = true
		}
		w.ready[r.Key] = offered
	}
	maps.DeleteFunc(w.ready, func(id string, r readyTask) bool { return r.host == h && !now[id] })
}

// offered says whether the host offers the task at this very moment.
func (h *Host) offered(taskID string) bool {
	p := h.parts()
	if p.Discovery == nil {
		return false
	}
	r, known := p.Discovery.Table().View().Record(p.NodeID, taskID)
	return known && !r.Deleted && r.Value.State == endpoint.Ready
}

// withdrawAll forgets what a host offered whose daemon ends.
func (w *watch) withdrawAll(h *Host) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, r := range w.ready {
		if r.host == h {
			delete(w.ready, id)
		}
	}
}

// settled is for how long a task must have been offered, and two hosts have
// heard each other, before a table without the task is wrong.
const settled = 10 * time.Second

// disturbed notes that hosts did not hear each other until now.
func (w *watch) disturbed(hosts ...*Host) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	for _, a := range hosts {
		for _, b := range w.c.hosts {
			w.meet[[2]string{a.name, b.name}], w.meet[[2]string{b.name, a.name}] = now, now
		}
	}
}

// applied looks at what a host's balancer was just told: no service may lose its
// last backend while another host offers a healthy task of it.
func (w *watch) applied(h *Host, before, after lb.Desired) {
	had := map[lb.Frontend]bool{}
	for _, s := range before.Services {
		had[s.Frontend] = len(s.Eligible()) > 0
	}
	for _, s := range after.Services {
		if !had[s.Frontend] || len(s.Eligible()) > 0 {
			continue
		}
		if r, found := w.healthy(h, s); found {
			w.c.fail("%s: service %s in %s lost its last backend although %s offers a task of it since %s",
				h.name, s.Name, after.Namespace, r.host.name, time.Since(r.since))
		}
	}
}

func (w *watch) healthy(h *Host, s *lb.Service) (readyTask, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, r := range w.ready {
		if r.service != s.Name || time.Since(r.since) < settled ||
			time.Since(w.meet[[2]string{h.name, r.host.name}]) < settled {
			continue
		}
		if w.c.underlay.Reachable(h.addr, r.host.addr) && onNetworkOf(s, r, h) && r.host.offered(id) &&
			w.c.known(h, r.host) {
			return r, true
		}
	}
	return readyTask{}, false
}

// onNetworkOf says whether the task can stand behind the front: a published port
// leads to any task, a virtual IP to those on its network.
func onNetworkOf(s *lb.Service, r readyTask, h *Host) bool {
	if s.Frontend.Port != 0 {
		return true
	}
	a := h.parts().Agent
	if a == nil {
		return false
	}
	for _, service := range a.Assigned().Services {
		for _, vip := range service.Endpoint.VirtualIPs {
			if vip.Addr.IsValid() && vip.Addr.Addr() == s.Frontend.Addr && r.network[vip.NetworkID] {
				return true
			}
		}
	}
	return false
}
