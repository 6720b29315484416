package dispatch

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/internal/wait"
)

// nodeStream is the stream of assignments to one node. The hub's mu protects all fields except wake and end.
type nodeStream struct {
	nodeID   string
	networks map[string]bool // ids of the networks that the node uses
	services map[string]bool // as in nodeObjects
	// read is the last change of the common objects that the node has, nil before the first message. sent has its other
	// objects by kind and id, each with its trimmed.change.
	read      *commonChange
	sent      map[api.Kind]map[string]uint64
	dirty     dirtySet
	runsProxy bool   // as of the last message
	version   int    // the node's ProtocolVersion as of the last message
	confirmed uint64 // the last revision that the node was asked to confirm
	wake      chan struct{}
	end       context.CancelCauseFunc
}

// dirtySet holds what may have changed since the last message to the node: the set of objects that its tasks use, the
// set of services that it can reach, the set of certificates, and single objects.
type dirtySet struct {
	assignments, services, certificates bool
	objects                             map[api.Key]bool
}

var errReplaced = errors.New("the node has opened another session")

// mark adds to the dirty set and wakes the stream. The caller holds the hub's mu.
func (s *nodeStream) mark(what func(*dirtySet)) {
	what(&s.dirty)
	s.wakeUp()
}

func (s *nodeStream) wakeUp() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Session streams a node's assignments to send. It returns when ctx or the leadership ends, when send fails, or when
// the node opens another session. The first message contains all assigned objects.
//
// A node that is not in the store gives api.NotFound. A node that is removed during the session gets a last message
// that deletes its tasks, and the error is api.Forbidden. A manager that does not lead returns rpc.NotLeaderError.
func (d *Dispatcher) Session(ctx context.Context, nodeID string, send func(api.Assignment) error) error {
	t, err := d.admit(nodeID)
	if err != nil {
		return err
	}
	return t.session(ctx, nodeID, nil, func(m message) error { return send(m.whole()) })
}

// admit returns the leadership that serves a node, or why none does.
func (d *Dispatcher) admit(nodeID string) (*leadership, error) {
	t, err := d.currentLeadership()
	if err == nil {
		_, err = member(d.cfg.Store.View(), nodeID)
	}
	return t, err
}

// session serves an admitted machine. first is nil if the machine has no disk counter.
func (t *leadership) session(ctx context.Context, nodeID string, first *api.DiskOrder, send func(message) error) error {
	inner, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(t.ctx, func() { end(t.notLeader()) })()
	s := t.hub.open(nodeID, end)
	defer t.hub.close(s)
	began := time.Now()
	err := t.stream(inner, s, first, send)
	if ctx.Err() != nil {
		t.heartbeats.streamBroke(nodeID, time.Now(), t.heartbeat(t.cfg.Store.View()), time.Since(began))
	}
	return err
}

// stream sends the changes to the node until ctx ends or an error occurs.
func (t *leadership) stream(ctx context.Context, s *nodeStream, first *api.DiskOrder, send func(message) error) error {
	select { // first assignments are large: one at a time, so that they hold up nothing else
	case t.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	m, removed := t.hub.flush(s)
	<-t.turn
	m.Full, m.Disk = true, first
	for told := time.Duration(0); !removed; m, removed = t.hub.flush(s) {
		if period := t.heartbeat(t.cfg.Store.View()); period != told {
			m.Heartbeat, told = period, period
		}
		if first != nil && !m.Full {
			m.Disk = t.incumbents.takeOrder(s.nodeID)
		}
		if m.Full || m.Confirm || m.Heartbeat != 0 || m.Disk != nil || len(m.changes) > 0 {
			if err := send(m); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		}
		if wait.Sleep(ctx, collectWindow) != nil || t.hub.pace(ctx, s) != nil { // more changes may arrive meanwhile
			return context.Cause(ctx)
		}
	}
	err := api.Errorf(api.Forbidden, "node %s was removed from the cluster", s.nodeID)
	if len(m.changes) == 0 { // it has received nothing before
		return err
	}
	return errors.Join(err, send(m))
}

// pace waits until taskMessageRate allows the stream's next message, if the node's tasks may have changed. It returns
// an error only if ctx ends.
func (h *hub) pace(ctx context.Context, s *nodeStream) error {
	h.mu.Lock()
	limited := s.dirty.assignments
	h.mu.Unlock()
	if !limited {
		return nil
	}
	return wait.Sleep(ctx, h.taskMessages.Reserve().Delay())
}

// open registers a stream and ends the node's earlier one.
func (h *hub) open(nodeID string, end context.CancelCauseFunc) *nodeStream {
	s := &nodeStream{
		nodeID: nodeID, sent: map[api.Kind]map[string]uint64{}, dirty: dirtySet{objects: map[api.Key]bool{}},
		wake: make(chan struct{}, 1), end: end,
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if old := h.streams[nodeID]; old != nil {
		old.end(errReplaced)
	}
	h.streams[nodeID] = s
	return s
}

// periodUpdateVersion is the protocol version since which nodes accept a new heartbeat period during a session.
const periodUpdateVersion = 4

// errNewPeriod ends the session of an older node, which reads the heartbeat period only when a session starts.
var errNewPeriod = errors.New("the heartbeat period has changed")

// announcePeriod wakes all streams, which then send the new heartbeat period. Sessions stay open, because a leader
// that all nodes reconnect to at the same time is too busy to receive their heartbeats. An older node must reconnect
// only if the period is shorter. Otherwise it merely reports more often than required.
func (h *hub) announcePeriod(shorter bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.streams {
		if shorter && s.version < periodUpdateVersion {
			s.end(errNewPeriod)
		}
		s.wakeUp()
	}
}

func (h *hub) close(s *nodeStream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.streams[s.nodeID] == s {
		delete(h.streams, s.nodeID)
	}
}

// flush returns the message that brings the node up to date with the store. For a removed node it only deletes its
// tasks and the node itself: it must not get any more addresses, names or keys.
func (h *hub) flush(s *nodeStream) (m message, removed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.catchUp()
	select {
	case <-s.wake: // for what this message has
	default:
	}
	m.Revision = h.view.Index()
	node := h.view.Node(s.nodeID)
	if node == nil {
		m.changes = h.withdrawTasks(s)
		return m, true
	}
	if version := node.ProtocolVersion(); version != s.version { // it may understand more kinds than before
		s.dirty.assignments, s.dirty.services, s.version = true, true, version
	}
	if runs := node.RunsProxy() && s.version >= api.HTTPVersion; runs != s.runsProxy {
		s.dirty.assignments, s.dirty.certificates, s.runsProxy = true, true, runs
	}
	if s.confirmed < h.confirmFrom && h.confirmFrom <= m.Revision {
		m.Confirm, s.confirmed = true, m.Revision
	}
	m.changes, s.read = h.common.since(s.read), h.common.newest
	m.changes = append(m.changes, h.differences(s, h.toCompare(s))...)
	return m, false
}

// withdrawTasks returns the changes that delete a removed node's tasks with their secrets and configs, its
// certificates, and the node itself.
func (h *hub) withdrawTasks(s *nodeStream) []change {
	if s.read == nil {
		return nil
	}
	tasks := map[api.Key]api.Object{}
	for _, kind := range []api.Kind{api.KindTask, api.KindSecret, api.KindConfig, api.KindCertificate} {
		s.doubt(kind, tasks)
	}
	return append(h.differences(s, tasks), remove(api.Key{Kind: api.KindNode, ID: s.nodeID}))
}

// doubt notes in wanted that the node must not have its objects of a kind, unless they are put there later.
func (s *nodeStream) doubt(kind api.Kind, wanted map[api.Key]api.Object) {
	for id := range s.sent[kind] {
		wanted[api.Key{Kind: kind, ID: id}] = nil
	}
}

// toCompare empties the dirty set, and returns the objects that may differ between the store and the node. Those that
// the node must not have are nil.
func (h *hub) toCompare(s *nodeStream) map[api.Key]api.Object {
	todo, wanted := s.dirty, map[api.Key]api.Object{}
	s.dirty = dirtySet{objects: map[api.Key]bool{}}
	for k := range todo.objects {
		wanted[k] = h.view.Object(k)
	}
	if todo.assignments {
		for kind := range s.sent {
			if kind != api.KindService && kind != api.KindCertificate {
				s.doubt(kind, wanted)
			}
		}
		used := objectsOf(h.view, s.nodeID)
		maps.Copy(wanted, used.objects)
		if s.runsProxy {
			maps.Copy(wanted, h.passwords)
		}
		todo.services = todo.services || !maps.Equal(s.networks, used.networks)
		h.noteOwnServices(s, used.services, todo.objects, wanted)
		s.networks = used.networks
	}
	for k := range todo.objects { // by the networks that the node has now
		if k.Kind == api.KindService && !s.services[k.ID] && !reachOf(h.view, wanted[k]).includes(s.networks) {
			wanted[k] = nil
		}
	}
	if todo.services {
		s.doubt(api.KindService, wanted)
		for _, service := range servicesFor(h.view, s.networks) {
			wanted[api.KeyOf(service)] = service
		}
		for id := range s.services {
			k := api.Key{Kind: api.KindService, ID: id}
			wanted[k] = h.view.Object(k)
		}
	}
	h.addCertificates(s, todo, wanted)
	return wanted
}

// noteOwnServices replaces the services of the node's tasks, and marks those that were added or removed as changed.
func (h *hub) noteOwnServices(s *nodeStream, now map[string]bool, changed map[api.Key]bool,
	wanted map[api.Key]api.Object,
) {
	for _, ids := range []map[string]bool{s.services, now} {
		for id := range ids {
			if k := (api.Key{Kind: api.KindService, ID: id}); s.services[id] != now[id] {
				changed[k], wanted[k] = true, h.view.Object(k)
			}
		}
	}
	s.services = now
}

// addCertificates is toCompare for certificates. They do not depend on the node's tasks, so a task's change does not
// compare thousands of them.
func (h *hub) addCertificates(s *nodeStream, todo dirtySet, wanted map[api.Key]api.Object) {
	if todo.certificates {
		s.doubt(api.KindCertificate, wanted)
		for _, c := range h.view.Objects(api.KindCertificate) {
			wanted[api.KeyOf(c)] = c
		}
	}
	for k, o := range wanted {
		if c, is := o.(*api.Certificate); is && !(s.runsProxy && c.Served()) {
			wanted[k] = nil
		}
	}
}

// differences returns, in order, the changes that make the node's objects the wanted ones, and notes them as sent.
func (h *hub) differences(s *nodeStream, wanted map[api.Key]api.Object) (changes []change) {
	for k, o := range wanted {
		has, known := s.sent[k.Kind][k.ID]
		if o == nil && known {
			delete(s.sent[k.Kind], k.ID)
			changes = append(changes, remove(k))
		}
		if o == nil || k.Kind.Info().Since > s.version {
			continue
		}
		now := h.trimmedOf(o)
		if !known {
			changes = append(changes, create(now.form))
		} else if has != now.change {
			changes = append(changes, update(now.form))
		}
		if s.sent[k.Kind] == nil {
			s.sent[k.Kind] = map[string]uint64{}
		}
		s.sent[k.Kind][k.ID] = now.change
	}
	slices.SortFunc(changes, func(a, b change) int { return compareKeys(api.KeyOf(a.Object), api.KeyOf(b.Object)) })
	return changes
}
