package dispatch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/control/store"
	"shoal/control/wait"
)

// nodeStream is the stream of assignments to one node. The hub's mu protects all fields except wake and end.
type nodeStream struct {
	nodeID    string
	networks  map[string]bool    // ids of the networks that the node uses
	sent      map[api.Key]uint64 // objects that the node has, each with its trimmed.change
	dirty     dirtySet
	version   int    // the node's ProtocolVersion as of the last message
	confirmed uint64 // the last revision that the node was asked to confirm
	wake      chan struct{}
	end       context.CancelCauseFunc
}

// dirtySet holds what may have changed since the last message to the node: everything, the set of objects that its
// tasks use, and single objects.
type dirtySet struct {
	all, assignments bool
	objects          map[api.Key]bool
}

var errReplaced = errors.New("the node has opened another session")

// mark adds to the dirty set and wakes the stream. The caller holds the hub's mu.
func (s *nodeStream) mark(what func(*dirtySet)) {
	what(&s.dirty)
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
	t, err := d.currentLeadership()
	if err != nil {
		return err
	}
	if _, err := member(d.cfg.Store.View(), nodeID); err != nil {
		return err
	}
	inner, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(t.ctx, func() { end(d.notLeader()) })()
	s := t.hub.open(nodeID, end)
	defer t.hub.close(s)
	err = t.stream(inner, s, send)
	if ctx.Err() != nil {
		t.heartbeats.streamBroke(nodeID, time.Now(), d.heartbeat(d.cfg.Store.View()))
	}
	return err
}

// stream sends the changes to the node until ctx ends or an error occurs.
func (t *leadership) stream(ctx context.Context, s *nodeStream, send func(api.Assignment) error) error {
	for first := true; ; first = false {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.wake:
		}
		if !first {
			if wait.Sleep(ctx, collectWindow) != nil { // more changes may arrive meanwhile
				return context.Cause(ctx)
			}
		}
		message, removed := t.hub.flush(s, t.cfg.Store)
		if removed {
			return t.endRemoved(s, message, send)
		}
		if first {
			message.Full, message.Heartbeat = true, t.heartbeat(t.cfg.Store.View())
		}
		if !first && len(message.Ops) == 0 && !message.Confirm {
			continue
		}
		if err := send(message); err != nil {
			return err
		}
	}
}

// endRemoved sends a removed node its last message, if the node has received any objects before.
func (t *leadership) endRemoved(s *nodeStream, last api.Assignment, send func(api.Assignment) error) error {
	removed := api.Errorf(api.Forbidden, "node %s was removed from the cluster", s.nodeID)
	if len(last.Ops) == 0 {
		return removed
	}
	return errors.Join(removed, send(last))
}

// open registers a stream and ends the node's earlier one.
func (h *hub) open(nodeID string, end context.CancelCauseFunc) *nodeStream {
	s := &nodeStream{
		nodeID: nodeID, networks: map[string]bool{}, sent: map[api.Key]uint64{},
		dirty: dirtySet{all: true, objects: map[api.Key]bool{}}, wake: make(chan struct{}, 1), end: end,
	}
	s.wake <- struct{}{}
	h.mu.Lock()
	defer h.mu.Unlock()
	if old := h.streams[nodeID]; old != nil {
		old.end(errReplaced)
	}
	h.streams[nodeID] = s
	return s
}

// endAll ends every session; the nodes open new ones.
func (h *hub) endAll(cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.streams {
		s.end(cause)
	}
}

func (h *hub) close(s *nodeStream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.streams[s.nodeID] == s {
		delete(h.streams, s.nodeID)
	}
}

// flush returns the operations that bring the node up to date with the store. For a removed node these only delete
// its tasks and the node itself: it must not get any more addresses, names or keys.
func (h *hub) flush(s *nodeStream, from *store.Store) (message api.Assignment, removed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	view := from.View() // read under mu, so that no flush uses an older view than the one before
	message.Revision = view.Index()
	node := view.Node(s.nodeID)
	if node == nil {
		message.Ops = h.withdrawTasks(s)
		return message, true
	}
	todo := s.dirty
	s.dirty = dirtySet{objects: map[api.Key]bool{}}
	if version := node.ProtocolVersion(); version != s.version {
		todo.all, s.version = true, version // it may understand more kinds than before
	}
	if s.confirmed < h.confirmFrom {
		message.Confirm, s.confirmed = true, view.Index()
	}
	wanted := h.toCompare(view, s, todo)
	for _, k := range inOrder(wanted) {
		if k.Kind.Info().Since <= s.version {
			message.Ops = h.appendDifference(message.Ops, s, k, wanted[k])
		}
	}
	return message, false
}

// withdrawTasks returns the operations that delete a removed node's tasks with their secrets and configs, and the node
// itself.
func (h *hub) withdrawTasks(s *nodeStream) (ops []api.Op) {
	tasks := map[api.Key]api.Object{}
	for k := range s.sent {
		if k.Kind == api.KindTask || k.Kind == api.KindSecret || k.Kind == api.KindConfig {
			tasks[k] = nil
		}
	}
	for _, k := range append(inOrder(tasks), api.Key{Kind: api.KindNode, ID: s.nodeID}) {
		ops = h.appendDifference(ops, s, k, nil)
	}
	return ops
}

// toCompare returns the objects that may differ between the store and the node. Those that the node must not have are
// nil.
func (h *hub) toCompare(view *store.View, s *nodeStream, todo dirtySet) map[api.Key]api.Object {
	wanted := map[api.Key]api.Object{}
	for k := range todo.objects {
		wanted[k] = view.Object(k)
	}
	if !todo.all && !todo.assignments {
		return wanted
	}
	for k := range s.sent {
		if todo.all || k.Kind.Info().SentTo == api.NodesUsingIt {
			wanted[k] = nil
		}
	}
	for _, kind := range api.Kinds {
		if todo.all && kind.SentTo == api.AllNodes {
			for _, o := range view.Objects(kind.Kind) {
				wanted[api.KeyOf(o)] = o
			}
		}
	}
	used := objectsOf(view, s.nodeID)
	s.networks = used.networks
	maps.Copy(wanted, used.objects)
	return wanted
}

// inOrder returns the keys sorted by kind, in the order of api.Kinds, and by id.
func inOrder(objects map[api.Key]api.Object) []api.Key {
	return slices.SortedFunc(maps.Keys(objects), func(a, b api.Key) int {
		return cmp.Or(a.Kind.Order()-b.Kind.Order(), strings.Compare(a.ID, b.ID))
	})
}

// appendDifference appends the operation that makes the node's copy of an object equal to the store's, if they differ.
// obj is nil when the node must not have the object.
func (h *hub) appendDifference(ops []api.Op, s *nodeStream, k api.Key, obj api.Object) []api.Op {
	has, known := s.sent[k]
	if obj == nil {
		if known {
			delete(s.sent, k)
			ops = append(ops, api.DeleteByKey(k))
		}
		return ops
	}
	now := h.trimmedOf(obj)
	if known && has == now.change {
		return ops
	}
	s.sent[k] = now.change
	if known {
		return append(ops, api.ForceUpdate(now.view))
	}
	return append(ops, api.Create(now.view))
}

// An assignment is sent in pieces of at most pieceOps operations and about pieceBytes, so that neither side holds
// much more of it in memory than necessary. A single operation may be longer.
const (
	pieceOps   = 100
	pieceBytes = 4 << 20
)

// sendPieces sends an assignment as several messages; all but the last have More set. Nodes of an earlier version do
// not support that and get one message. That fails if the message is longer than a stream allows.
func sendPieces(lines *rpc.LineWriter, whole api.Assignment, inPieces bool) error {
	if !inPieces {
		return lines.Write(whole)
	}
	most := 1 // operations per piece: starts small, since encoding a piece that is too long wastes time
	for rest := whole.Ops; ; {
		piece := whole
		n := min(len(rest), most)
		piece.Ops, piece.More = rest[:n], n < len(rest)
		raw, err := json.Marshal(piece)
		if err != nil {
			return fmt.Errorf("encode assignment of revision %d: %w", whole.Revision, err)
		}
		if len(raw) > pieceBytes && n > 1 {
			most = n / 2
			continue
		}
		if err := lines.WriteRaw(raw); err != nil {
			return err
		}
		if rest = rest[n:]; len(rest) == 0 {
			return nil
		}
		if len(raw) < pieceBytes/2 {
			most = min(2*most, pieceOps)
		}
	}
}

// readPieces reads the remaining pieces of an assignment and appends them to whole.
func (c *Client) readPieces(stream *rpc.Stream, whole *api.Assignment) error {
	for whole.More {
		var piece api.Assignment
		if err := c.next(stream, &piece); err != nil {
			return err
		}
		whole.Ops, whole.More = append(whole.Ops, piece.Ops...), piece.More
	}
	return nil
}
