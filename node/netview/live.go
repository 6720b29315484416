package netview

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/dataplane/lb"
	"shoal/dataplane/livetrace"
	"shoal/dataplane/trace"
	"shoal/internal/wait"
	"shoal/node/diag"
)

const (
	// followTimeout bounds the wait for an answer to the packet. watchMax bounds how long a node watches on behalf
	// of another one.
	followTimeout = 3 * time.Second
	watchMax      = 10 * time.Second
	// lastSeen is how long after the answer other nodes may still report sightings.
	lastSeen = 150 * time.Millisecond
	// watchedMax bounds the namespaces that are watched, sightingsMax the sightings of each node, and watchesMax the
	// watches that one node runs at the same time.
	watchedMax, sightingsMax, watchesMax = 256, 256, 4
	// watchersMax bounds the nodes that watch for one packet.
	watchersMax = 32
)

// watches has one entry for each running watch.
var watches = make(chan struct{}, watchesMax)

// followable returns an error if no packet can be sent for this query.
func followable(o origin, q url.Values) error {
	if o.outside {
		return api.Errorf(api.Invalid,
			"a live trace cannot start outside the cluster: use a task or another node as FROM")
	}
	if q.Get("protocol") == string(lb.SCTP) {
		return api.Errorf(api.Invalid, "a live trace does not support sctp: use tcp, udp or ping")
	}
	return nil
}

// follow sends one packet and compares its path with the planned ones.
func (s *Sources) follow(ctx context.Context, p trace.Packet, paths []trace.Path) (*diag.Live, error) {
	mark := rand.Uint32()
	ctx, cancel := context.WithTimeout(ctx, watchMax)
	defer cancel()
	out := &diag.Live{}
	f := &watchers{seen: map[string][]diag.Sighting{}, paths: paths}
	for _, node := range s.nodesOn(paths) {
		if err := f.start(ctx, s, node, p.Protocol, mark); err != nil {
			if node == s.NodeID {
				return nil, err
			}
			out.Notes = append(out.Notes, fmt.Sprintf("cannot capture packets on %s: %v", s.node(node), err))
			f.unwatched = append(f.unwatched, s.node(node))
		}
	}
	sendCtx, sent := context.WithTimeout(ctx, followTimeout)
	outcome, err := livetrace.Send(sendCtx, p.Namespace, p.Protocol, p.Dst, mark)
	sent()
	if err != nil {
		cancel()
		f.done.Wait()
		return nil, err
	}
	wait.Sleep(ctx, lastSeen)
	cancel()
	f.done.Wait()
	out.Outcome, out.Sightings = string(outcome), f.inOrder()
	compareLive(out, paths, f.unwatched)
	return out, nil
}

// nodesOn returns the ids of the nodes on the paths, this node first.
func (s *Sources) nodesOn(paths []trace.Path) []string {
	out := []string{s.NodeID}
	for _, p := range paths {
		for _, h := range append(slices.Clip(p.Hops), trace.Hop{Where: p.At}) {
			name, _, _ := strings.Cut(h.Where, "/")
			if id, err := s.nodeID(name); err == nil && !slices.Contains(out, id) {
				out = append(out, id)
			}
		}
	}
	return out[:min(len(out), watchersMax)]
}

// watchers collects sightings from the nodes of a plan.
type watchers struct {
	mu        sync.Mutex
	order     []string // nodes, by name
	seen      map[string][]diag.Sighting
	paths     []trace.Path // the planned ones
	unwatched []string     // nodes that do not watch
	done      sync.WaitGroup
}

func (f *watchers) note(at diag.Sighting) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.seen[at.Node]) < sightingsMax {
		f.seen[at.Node] = append(f.seen[at.Node], at)
	}
}

// start starts a watch on a node, and returns once it runs.
func (f *watchers) start(ctx context.Context, s *Sources, node string, p lb.Protocol, mark uint32) error {
	f.order = append(f.order, s.node(node))
	if node == s.NodeID {
		wait, err := s.watch(ctx, p, mark, f.note)
		if err == nil {
			f.done.Go(wait)
		}
		return err
	}
	if s.Peers == nil {
		return api.Errorf(api.Unavailable, "this node cannot query other nodes")
	}
	q := url.Values{"protocol": {string(p)}, "mark": {strconv.FormatUint(uint64(mark), 10)}, forwarded: {"1"}}
	startCtx, started := context.WithCancel(ctx)
	timer := time.AfterFunc(peerTimeout, started)
	body, err := s.Peers.Open(startCtx, node, routes.Watch.Path(), q)
	if err != nil {
		timer.Stop()
		started()
		return err
	}
	lines := json.NewDecoder(body)
	var ready diag.Sighting // the first line confirms that the watch runs
	err = lines.Decode(&ready)
	if !timer.Stop() && err == nil {
		err = context.DeadlineExceeded
	}
	if err != nil {
		started()
		body.Close()
		return err
	}
	f.done.Go(func() {
		defer started()
		defer body.Close()
		for {
			var at diag.Sighting
			if lines.Decode(&at) != nil {
				return // the watch is over
			}
			at.Node = s.node(node)
			f.note(at)
		}
	})
	return nil
}

// inOrder returns the sightings by node in the order of the plan, and for each node by its own clock. Each link and
// direction appears once.
func (f *watchers) inOrder() []diag.Sighting {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := []diag.Sighting{}
	for _, node := range f.order {
		list := f.seen[node]
		slices.SortStableFunc(list, func(a, b diag.Sighting) int {
			return cmp.Or(a.At.Compare(b.At), cmp.Compare(f.step(a), f.step(b)))
		})
		for _, at := range list {
			if !slices.ContainsFunc(out, func(o diag.Sighting) bool { o.At = at.At; return o == at }) {
				out = append(out, at)
			}
		}
	}
	return out
}

// step orders sightings of one node that have the same time. A datagram or a ping keeps the time at which the network
// card received it when a program of the fast path hands it from one link to another.
func (f *watchers) step(at diag.Sighting) int {
	starts := func(p trace.Path) bool { return len(p.Hops) > 0 && p.Hops[0].Where == at.Where }
	ends := func(p trace.Path) bool { return p.At == at.Where }
	switch {
	case !at.InVXLAN() && at.Out && slices.ContainsFunc(f.paths, starts):
		return 0
	case !at.InVXLAN() && !at.Out && slices.ContainsFunc(f.paths, ends):
		return 4
	case !at.InVXLAN():
		return 2
	case at.Out || at.Node == f.order[0]: // it leaves the node in the tunnel
		return 3
	}
	return 1
}

// watch calls seen for each packet with the mark in this node's namespaces, until ctx ends.
func (s *Sources) watch(
	ctx context.Context, p lb.Protocol, mark uint32, seen func(diag.Sighting),
) (wait func(), err error) {
	select {
	case watches <- struct{}{}:
	default:
		return nil, api.Errorf(api.Unavailable, "%d live traces are already running: try again later", watchesMax)
	}
	desired := s.Syncer.Desired()
	names, node := map[string]string{"": s.node(s.NodeID)}, s.node(s.NodeID)
	vxlan := uint16(0)
	for _, n := range desired.Overlay.Networks {
		vxlan, names[n.Namespace] = n.Port, node+"/network "+s.network(n.ID)
		if n.Balancer != nil {
			names[n.Namespace] = node + "/" + meshName
		}
	}
	for _, d := range desired.Overlay.HostDevices { // a node without overlay networks can have an outbound tunnel
		vxlan = cmp.Or(vxlan, d.Tunnel.Port)
	}
	for _, l := range s.Syncer.Locals() {
		names[l.Namespace] = node + "/" + (&worldBuilder{s: s}).taskName(l.Task.ID)
	}
	paths := mapKeys(names)
	paths = paths[:min(len(paths), watchedMax)]
	closed, err := livetrace.Watch(ctx, paths, p, mark, vxlan, func(at livetrace.Sighting) {
		seen(
			diag.Sighting{
				Node:  node,
				Where: names[at.Namespace],
				Link:  at.Link,
				Out:   at.Out,
				Src:   at.Src,
				Dst:   at.Dst,
				VNI:   at.VNI,
				VTEP:  at.VTEP,
				At:    at.At,
			},
		)
	})
	if err != nil {
		<-watches
		return nil, err
	}
	return func() { closed(); <-watches }, nil
}

// Watch serves another node that follows a packet. It sends an empty Sighting once the watch runs, then one line for
// each sighting, until the client disconnects.
func (s *Sources) Watch(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	mark, err := strconv.ParseUint(q.Get("mark"), 10, 32)
	if err != nil {
		return api.Errorf(api.Invalid, "invalid packet mark %q: use a 32-bit number", q.Get("mark"))
	}
	p := lb.Protocol(q.Get("protocol"))
	if p != lb.TCP && p != lb.UDP && p != livetrace.Ping {
		return api.Errorf(api.Invalid, "a live trace does not support the protocol %q", p)
	}
	ctx, cancel := context.WithTimeout(r.Context(), watchMax)
	defer cancel()
	lines := make(chan diag.Sighting, sightingsMax)
	wait, err := s.watch(ctx, p, uint32(mark), func(at diag.Sighting) {
		select {
		case lines <- at:
		default: // the client is slow: drop it
		}
	})
	if err != nil {
		return err
	}
	defer wait()
	defer cancel()
	w.Header().Set("Content-Type", "application/json")
	if err := tell(w, diag.Sighting{}); err != nil {
		return err
	}
	for {
		select {
		case at := <-lines:
			if err := tell(w, at); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func tell(w io.Writer, at diag.Sighting) error {
	if err := json.NewEncoder(w).Encode(at); err != nil {
		return err
	}
	if rw, ok := w.(http.ResponseWriter); ok {
		return http.NewResponseController(rw).Flush()
	}
	return nil
}

// mountWatch adds the route for watches of other nodes.
func mountWatch(rt *wire.Router, sources func() *Sources) {
	rt.Handle(routes.Watch, func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		s := sources()
		if s == nil {
			return errNoCluster
		}
		return s.Watch(w, r)
	})
}
