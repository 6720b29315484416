// Package hollow simulates many nodes in one process, without kernel networking or containers. Each node has its own
// address and uses the real code to join, receive assignments, report status and gossip. Tasks are reported as running
// as soon as they are assigned.
package hollow

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal/control/api"
	"shoal/overlay/gossip"
)

// Constraint places tasks on hollow nodes.
const Constraint = "engine.labels.hollow == yes"

// Config of a Fleet.
type Config struct {
	// Managers has host:port of their control listeners, Token lets a worker join.
	Managers []string
	Token    string
	// FirstAddr is the address of the first node. The others have the next ones, which must all be local.
	FirstAddr netip.Addr
	// Gossip makes the nodes take part in the gossip, whose times GossipScale multiplies. Two cores carry about 100 of
	// them at a quarter of the usual pace.
	Gossip      bool
	GossipScale float64
	// Sockets returns the sockets of the node at an address. nil means those of the system.
	Sockets func(own netip.Addr) gossip.Sockets
}

// Fleet is a number of hollow nodes. Its methods may be called from any goroutine, Grow from one at a time.
type Fleet struct {
	cfg  Config
	ctx  context.Context
	stop context.CancelFunc
	wg   sync.WaitGroup

	// Assigned counts the tasks that the nodes were given, Received the bytes that they have read from managers, and
	// GossipStreams the streams that they have opened for gossip.
	Assigned, Received, GossipStreams atomic.Int64

	mu    sync.Mutex
	nodes []*node
	next  netip.Addr

	decodedMu sync.Mutex
	decoded   map[string]api.Op
}

// New returns a fleet without nodes. The caller must close it.
func New(cfg Config) *Fleet {
	if cfg.Sockets == nil {
		cfg.Sockets = func(own netip.Addr) gossip.Sockets { return systemSockets{own: own} }
	}
	f := &Fleet{cfg: cfg, next: cfg.FirstAddr, decoded: map[string]api.Op{}}
	f.ctx, f.stop = context.WithCancel(context.Background())
	return f
}

// Close ends all nodes.
func (f *Fleet) Close() {
	f.stop()
	f.wg.Wait()
}

// joinsAtOnce is how many nodes join at the same time.
const joinsAtOnce = 8

// Grow lets more nodes join, and returns when they have their certificates.
func (f *Fleet) Grow(ctx context.Context, more int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(joinsAtOnce)
	for range more {
		n := newNode(f, f.next)
		f.next = f.next.Next()
		group.Go(func() error {
			if err := n.join(ctx); err != nil {
				return fmt.Errorf("%s joins: %w", n.name, err)
			}
			f.mu.Lock()
			defer f.mu.Unlock()
			f.nodes = append(f.nodes, n)
			return nil
		})
	}
	return group.Wait()
}

func (f *Fleet) all() []*node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.nodes)
}

// Addrs returns the addresses of the nodes, by their ids.
func (f *Fleet) Addrs() map[string]netip.Addr {
	addrs := map[string]netip.Addr{}
	for _, n := range f.all() {
		addrs[n.id] = n.addr
	}
	return addrs
}

// Behind counts the nodes that have begun no session since a time, or that know fewer nodes than there are in the
// cluster. With gossip it also counts those that lack the records of another hollow node.
func (f *Fleet) Behind(since time.Time, cluster int) (behind int) {
	all := f.all()
	for _, n := range all {
		n.mu.Lock()
		current := n.began.After(since) && len(n.signers) >= cluster
		n.mu.Unlock()
		if !current || f.cfg.Gossip && slices.ContainsFunc(all, func(o *node) bool { return !n.knows(o) }) {
			behind++
		}
	}
	return behind
}

// Running counts the tasks that run.
func (f *Fleet) Running() (running int) {
	for _, n := range f.all() {
		n.mu.Lock()
		for _, t := range n.tasks {
			if t.State == swarm.TaskStateRunning {
				running++
			}
		}
		n.mu.Unlock()
	}
	return running
}

// Change writes an endpoint on one node, as a task does that starts. It returns the time until the last node has it in
// its table, and until the writer knows that all have applied it. It needs gossip.
func (f *Fleet) Change(ctx context.Context, round int) (arrived, confirmed time.Duration, err error) {
	open := f.all()
	owner, began := open[round*37%len(open)], time.Now()
	r := owner.publish("measured", owner.ready(round))
	var group errgroup.Group
	group.Go(func() error {
		_, err := owner.gossip.Load().Confirm(ctx, r)
		confirmed = time.Since(began)
		return err
	})
	for _, n := range open {
		for changed := n.table.Changed(); n.table.View().At(owner.id).Before(r.At()); changed = n.table.Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				return 0, 0, fmt.Errorf("%s lacks a record of %s: %w", n.name, owner.name, group.Wait())
			}
		}
	}
	arrived = time.Since(began)
	err = group.Wait()
	return arrived, confirmed, err
}

// decodedMax bounds the operations that decode remembers.
const decodedMax = 50_000

// decode reads a message of the leader. Each real node has a processor of its own to read the list of all nodes; these
// share one, and so they share what they have read.
func (f *Fleet) decode(line []byte, into *api.Assignment) error {
	message := struct {
		*api.Assignment
		Ops []json.RawMessage
	}{Assignment: into}
	if err := json.Unmarshal(line, &message); err != nil {
		return err
	}
	into.Ops = make([]api.Op, len(message.Ops))
	f.decodedMu.Lock()
	defer f.decodedMu.Unlock()
	if len(f.decoded) > decodedMax {
		clear(f.decoded)
	}
	for i, raw := range message.Ops {
		op, known := f.decoded[string(raw)]
		if !known {
			if err := op.UnmarshalJSON(raw); err != nil {
				return err
			}
			if op.Object.ObjectKind() != api.KindTask { // only one node receives a task
				f.decoded[string(raw)] = op
			}
		}
		into.Ops[i] = op
	}
	return nil
}

// systemSockets dial from the node's own address, because managers limit connections by address.
type systemSockets struct {
	gossip.SystemSockets
	own netip.Addr
}

// Dial implements gossip.Sockets.
func (s systemSockets) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: s.own.AsSlice()}}).DialContext(ctx, network, addr)
}

// countedSockets count the streams that they open.
type countedSockets struct {
	gossip.Sockets
	streams *atomic.Int64
}

// Dial implements gossip.Sockets.
func (s countedSockets) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	s.streams.Add(1)
	return s.Sockets.Dial(ctx, network, addr)
}

// countedConn counts the bytes that are read from it.
type countedConn struct {
	net.Conn
	read *atomic.Int64
}

// Read implements net.Conn.
func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read.Add(int64(n))
	return n, err
}
