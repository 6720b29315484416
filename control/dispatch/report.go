package dispatch

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/store"
	"shoal/internal/xeddsa"
)

// pendingReport is a report that waits for its batch.
type pendingReport struct {
	nodeID string
	ops    []api.Op
	err    error      // the first error of its operations
	done   chan error // buffered
}

// Report records a node's heartbeat and commits the reported status of the node and its tasks. It returns once the
// statuses are committed; a heartbeat without statuses does not wait. nodeID comes from the certificate. A report in
// another node's name, or about another node's task, changes nothing and gives api.Forbidden. Statuses of tasks that
// no longer exist are skipped.
func (d *Dispatcher) Report(ctx context.Context, nodeID string, r api.Report) error {
	if err := d.checkReportOf(nodeID, r); err != nil {
		return err
	}
	return d.record(ctx, nodeID, r)
}

// checkReportOf is checkReport, and logs a refusal.
func (d *Dispatcher) checkReportOf(nodeID string, r api.Report) error {
	err := checkReport(r)
	if err != nil {
		d.logRejection(nodeID, err)
	}
	return err
}

// record is Report for a report that has passed checkReport.
func (d *Dispatcher) record(ctx context.Context, nodeID string, r api.Report) error {
	t, err := d.currentLeadership()
	if err != nil {
		return err
	}
	view := d.cfg.Store.View()
	node, err := member(view, nodeID)
	if err != nil {
		return err
	}
	ops, op, err := t.readReport(view, node, r)
	if err != nil {
		t.logRejection(nodeID, err)
		return err
	}
	// A revision beyond the store's comes from a state that was lost.
	if r.AppliedRevision.On() <= view.Index() {
		t.applied.set(nodeID, r.AppliedRevision)
	}
	t.heartbeats.heard(nodeID, time.Now(), d.heartbeat(view))
	t.incumbents.heard(nodeID, r.DiskCounter, time.Now())
	t.scaler.Report(time.Now(), nodeID, r.Usage)
	if op != nil {
		ops = append(ops, *op)
	}
	if len(ops) == 0 {
		return nil
	}
	// This is a heartbeat that makes the node ready again. If the queue is full, the next heartbeat repeats it.
	if r.Node == nil && len(r.Tasks) == 0 {
		t.enqueue(nodeID, ops)
		return nil
	}
	return t.commit(ctx, nodeID, ops)
}

// readReport returns the operations for the statuses of the node's tasks, and one for the node
// itself if its description or state has changed.
func (t *leadership) readReport(
	view *store.View,
	node *api.Node,
	r api.Report,
) (tasks []api.Op, self *api.Op, err error) {
	if tasks, err = t.taskOps(view, node.ID, r); err != nil {
		return nil, nil, err
	}
	self, err = nodeOp(view.Cluster(), node, r.Node)
	return tasks, self, err
}

// enqueue adds the operations of a report to the next batch. It returns nil when reportQueue reports are waiting
// already.
func (t *leadership) enqueue(nodeID string, ops []api.Op) *pendingReport {
	p := &pendingReport{nodeID: nodeID, ops: ops, done: make(chan error, 1)}
	select {
	case t.reports <- p:
		return p
	default:
		return nil
	}
}

func (t *leadership) commit(ctx context.Context, nodeID string, ops []api.Op) error {
	p := t.enqueue(nodeID, ops)
	if p == nil {
		return api.Errorf(api.Unavailable, "more than %d node status reports are waiting to be committed", reportQueue)
	}
	select {
	case err := <-p.done:
		return err
	case <-t.ctx.Done():
		return t.notLeader()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// taskOps returns the operations for the reported task statuses. It logs and skips a status that no correct node
// sends, so that the other statuses are still stored. The first final state of a task stays: a node that has lost the
// task's state, or never had it, cannot tell how the task ended.
func (t *leadership) taskOps(view *store.View, nodeID string, r api.Report) ([]api.Op, error) {
	if r.NodeID != "" && r.NodeID != nodeID {
		return nil, api.Errorf(api.Forbidden, "node %s may not report for node %s", nodeID, r.NodeID)
	}
	clock := clockOf(r, time.Now())
	var ops []api.Op
	for _, report := range r.Tasks {
		task := view.Task(report.TaskID)
		if task == nil {
			continue
		}
		if task.NodeID != nodeID {
			return nil, api.Errorf(api.Forbidden, "node %s may not report task %s, which is not assigned to it", nodeID,
				task.ID)
		}
		status, err := checkStatus(report.Status)
		if err != nil {
			t.logRejection(nodeID, api.Errorf(api.Invalid, "invalid status of task %s: %w", task.ID, err))
			continue
		}
		news := task.Observed.With(report.Observed) != task.Observed &&
			view.Cluster().AgreedVersion().Managers >= api.MoveVersion
		if !api.CanFollow(task.Status.State, status.State) || api.EqualExceptTime(status, task.Status) && !news {
			continue // the store keeps the time of the first report
		}
		status.Timestamp = clock.toLeaderTime(status.Timestamp, task.Status.Timestamp)
		said := &api.Task{}
		said.ID = task.ID
		said.Status, said.Cause, said.Observed = status, cutCode(report.Cause), report.Observed
		ops = append(ops, api.Status(said))
	}
	return ops, nil
}

// nodeOp returns the operation that stores the node's description and marks the node ready, nil if the store has all
// that already.
func nodeOp(cluster *api.Cluster, node *api.Node, r *api.NodeReport) (*api.Op, error) {
	if r == nil && node.Status.State == swarm.NodeStateReady && node.DownSince.IsZero() {
		return nil, nil // the usual heartbeat
	}
	next, part := *node, api.PartState
	next.Status.State = swarm.NodeStateReady
	next.DownSince = time.Time{}
	if node.Status.State != swarm.NodeStateReady {
		next.Status.Message = ""
	}
	if r != nil {
		part = api.PartReport
		if err := describe(&next, r); err != nil {
			return nil, err
		}
		if err := cluster.CheckVersion(&next); err != nil {
			return nil, err
		}
	}
	if reflect.DeepEqual(&next, node) {
		return nil, nil
	}
	op := api.NodeStatus(part, &next)
	return &op, nil
}

// describe copies a node's report to next. It does not change ManagerStatus, which comes from Raft.
func describe(next *api.Node, r *api.NodeReport) error {
	dataPath, err := checkNode(r)
	if err != nil {
		return api.Errorf(api.Invalid, "node %s: %w", next.ID, err)
	}
	next.Description, next.DataPathAddr = r.Description, dataPath
	next.Status.Addr, next.Status.Message = r.Addr, validate.SanitizeMessage(r.Message)
	next.RaftAddr, next.ReportedState = r.RaftAddr, r.ReportedState
	if n := len(r.EndpointKey); n != 0 && n != ed25519.PublicKeySize {
		return api.Errorf(api.Invalid, "the endpoint key of node %s is %d bytes long, expected %d",
			next.ID, n, ed25519.PublicKeySize)
	}
	if err := r.Encryption.Check(); err != nil {
		return err
	}
	if err := checkTunnelIdentity(next, r.TunnelIdentity); err != nil {
		return err
	}
	return checkProofs(next.ID, r.Encryption)
}

// checkTunnelIdentity keeps a node from claiming the key of another node.
func checkTunnelIdentity(n *api.Node, identity api.TunnelIdentity) error {
	if len(identity.Addrs) > api.MaxTunnelAddrs {
		return api.Errorf(api.Invalid, "node %s reported %d tunnel endpoints, the maximum is %d", n.ID,
			len(identity.Addrs), api.MaxTunnelAddrs)
	}
	if len(identity.Key) == 0 && !n.Tunneled {
		return nil
	}
	if err := xeddsa.Verify(identity.Key, api.KeyProofMessage(n.ID, 0), identity.Proof); err != nil {
		return api.Errorf(api.Forbidden, "node %s sent an invalid proof for its tunnel key: %w", n.ID, err)
	}
	return nil
}

// checkProofs refuses encryption keys unless the node proves that it has the private key. Keys without a proof are
// accepted.
func checkProofs(nodeID string, t api.Encryption) error {
	for _, k := range t.Keys {
		if len(k.Proof) == 0 {
			continue
		}
		if err := xeddsa.Verify(k.Public, api.KeyProofMessage(nodeID, k.Epoch), k.Proof); err != nil {
			return api.Errorf(api.Forbidden, "node %s sent an invalid proof for its encryption key of epoch %d: %w",
				nodeID, k.Epoch, err)
		}
	}
	return nil
}

// batchReports combines the operations of many reports into one proposal.
func (t *leadership) batchReports(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return context.Canceled
		case first := <-t.reports:
			batch, changes := t.collectBatch(ctx, first)
			for chunk := range slices.Chunk(changes, batchSize) {
				t.propose(ctx, chunk)
			}
			for _, p := range batch {
				p.done <- p.err
			}
		}
	}
}

// statusChange is one status operation with the reports that wait for it.
type statusChange struct {
	op      api.Op
	reports []*pendingReport
}

// propose commits the changes. If the store refuses them, propose splits them in halves and tries each half, until
// only the refused operations are left: one node's invalid status must not block those of other nodes.
func (t *leadership) propose(ctx context.Context, changes []statusChange) {
	ops := make([]api.Op, len(changes))
	for i, c := range changes {
		ops[i] = c.op
	}
	err := t.cfg.Propose(ctx, ops)
	if err == nil {
		return
	}
	refused := api.IsRejection(err) && ctx.Err() == nil
	if refused && len(changes) > 1 {
		half := len(changes) / 2
		t.propose(ctx, changes[:half])
		t.propose(ctx, changes[half:])
		return
	}
	for _, c := range changes {
		for _, p := range c.reports {
			p.err = cmp.Or(p.err, err)
			if refused {
				t.logRejection(p.nodeID, fmt.Errorf("store the status of %s %s: %w",
					c.op.Object.ObjectKind(), c.op.Object.ObjectID(), err))
			}
		}
	}
}

// statusKey identifies a status: an object, and the part of it that the operation writes.
type statusKey struct {
	api.Key
	part api.Part
}

// collectBatch collects reports until batchWindow has passed or the batch is full. Of several operations with the same
// statusKey, it keeps only the last, or for a task that of the highest state: a report that was delayed on its way may
// arrive after a newer one.
func (t *leadership) collectBatch(ctx context.Context, first *pendingReport) ([]*pendingReport, []statusChange) {
	batch := []*pendingReport{first}
	latest := map[statusKey]statusChange{}
	note := func(p *pendingReport) {
		for _, op := range p.ops {
			about := statusKey{api.KeyOf(op.Object), op.Part}
			before, known := latest[about]
			if known && isOlder(op, before.op) {
				op = before.op
			}
			latest[about] = statusChange{op, append(before.reports, p)}
		}
	}
	note(first)
	window := time.NewTimer(batchWindow)
	defer window.Stop()
	for len(latest) < batchSize {
		select {
		case p := <-t.reports:
			batch = append(batch, p)
			note(p)
			continue
		case <-window.C:
		case <-ctx.Done():
		}
		break
	}
	keys := slices.SortedFunc(maps.Keys(latest), compareSubjects)
	changes := make([]statusChange, len(keys))
	for i, k := range keys {
		changes[i] = latest[k]
	}
	return batch, changes
}

// isOlder reports whether op holds an earlier state of the task than other. It returns false for nodes.
func isOlder(op, other api.Op) bool {
	task, ok := op.Object.(*api.Task)
	return ok && !api.CanFollow(other.Object.(*api.Task).Status.State, task.Status.State)
}

func compareSubjects(a, b statusKey) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID), cmp.Compare(a.part, b.part))
}

// nodeClock converts times of a node's clock to the leader's clock, so that the planners measure all durations by one
// clock.
type nodeClock struct {
	now time.Time // time on the leader's clock when the report arrived
	// sent is the time on the node's clock when it sent the report; zero if the report does not contain it.
	sent time.Time
}

func clockOf(r api.Report, now time.Time) nodeClock { return nodeClock{now: now.UTC(), sent: r.Sent} }

// toLeaderTime converts the time at of the node's clock to the leader's clock. The result is never after the arrival of
// the report and, within that limit, never before floor, the time of an earlier event. If at or the node's clock is
// not known, the result is the arrival of the report.
func (c nodeClock) toLeaderTime(at, floor time.Time) time.Time {
	if c.sent.IsZero() || at.IsZero() {
		return c.now
	}
	when := c.now.Add(at.Sub(c.sent))
	if when.Before(floor) {
		when = floor
	}
	if when.After(c.now) {
		when = c.now
	}
	return when.UTC().Round(0)
}
