package dispatch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"time"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/internal/wait"
)

// sendHeartbeats sends a heartbeat to the leader every period. Heartbeats have their own connection and goroutine,
// and the leader answers them without a commit, so they never wait for reports. The function returns an error when
// the leader rejects a heartbeat or stops responding. periods delivers changes of the period.
func (c *Client) sendHeartbeats(
	ctx context.Context,
	addr string,
	period time.Duration,
	periods <-chan time.Duration,
	source Source,
) error {
	due := time.NewTimer(c.nextHeartbeat(time.Now(), period))
	defer due.Stop()
	sender := heartbeatSender{client: c, addr: addr}
	defer sender.close()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case next := <-periods:
			// The next heartbeat satisfies both periods. It is sent at a random time, because all nodes learn of the
			// change together.
			due.Reset(rand.N(min(period, next)) + 1)
			period = next
			continue
		case <-due.C:
		}
		due.Reset(c.nextHeartbeat(time.Now(), period))
		if err := sender.send(ctx, c.newReport(source)); err != nil {
			return fmt.Errorf("send heartbeat: %w", err)
		}
	}
}

// nextHeartbeat returns the time until the next heartbeat, which shares a wakeup with the node's other periodic work.
func (c *Client) nextHeartbeat(now time.Time, period time.Duration) time.Duration {
	now = now.Add(c.HeartbeatOffset)
	return wait.NextTick(now, period).Sub(now)
}

// watchPeriod wraps onAssignment. It sends each change of the heartbeat period during a session to periods, which must
// have room for one value. A newer period replaces one that was not received yet.
func watchPeriod(onAssignment func(api.Assignment) error, periods chan time.Duration) func(api.Assignment) error {
	return func(message api.Assignment) error {
		if !message.Full && message.Heartbeat > 0 {
			select {
			case <-periods:
			default:
			}
			periods <- message.Heartbeat
		}
		return onAssignment(message)
	}
}

// describeSelf returns the node's description with the protocol version of this build.
func describeSelf(source Source) api.NodeReport {
	r := source.Node()
	r.Description = api.WithVersion(r.Description, api.ProtocolVersion)
	return r
}

// watchVersion wraps onAssignment. It signals raised when the protocol version of the managers has changed: the node
// must then describe itself again, because the leader has left out the parts of its report that older managers did
// not understand.
func watchVersion(onAssignment func(api.Assignment) error, raised chan<- struct{}) func(api.Assignment) error {
	known := 0
	return func(message api.Assignment) error {
		now := managersVersion(message, known)
		if known != 0 && now != known {
			select {
			case raised <- struct{}{}:
			default:
			}
		}
		known = now
		return onAssignment(message)
	}
}

// managersVersion returns the managers' protocol version from the assignment, or before if the assignment does not
// contain it.
func managersVersion(message api.Assignment, before int) int {
	for _, op := range message.Ops {
		if cluster, ok := op.Object.(*api.Cluster); ok && op.Action != api.ActionDelete {
			return cluster.AgreedVersion().Managers
		}
	}
	return before
}

// sendReports sends the status of every task once, then new statuses as they arrive. It also sends the node's
// description when that has changed or when raised is signalled. If the leader could not commit a report in time,
// sendReports repeats it in the same session: a new session would only add to the leader's work.
func (c *Client) sendReports(
	ctx context.Context,
	addr string,
	period time.Duration,
	source Source,
	raised <-chan struct{},
) error {
	var described api.NodeReport                              // the last description that the leader has accepted
	due := time.NewTimer(c.nextHeartbeat(time.Now(), period)) // the process wakes for the heartbeat anyway
	defer due.Stop()
	tasks := source.All()
	for woken := true; ; tasks = source.Unreported() {
		r, node := c.newReport(source), describeSelf(source)
		if r.Tasks = tasks; !reflect.DeepEqual(node, described) {
			r.Node = &node
		}
		if woken || r.Node != nil || len(tasks) > 0 {
			err := c.call(ctx, c.sessions, commitTimeout, addr, r)
			if err != nil {
				source.Requeue(tasks)
			}
			if overloaded(err) && wait.Sleep(ctx, reportPause) == nil {
				woken = true
				continue
			}
			if err != nil {
				return err
			}
			described = node
		}
		select {
		case <-due.C: // no signal announces a changed description, so compare it every period
			due.Reset(c.nextHeartbeat(time.Now(), period))
			woken = false
		case <-raised:
			woken, described = false, api.NodeReport{}
		case <-source.Wake():
			woken = wait.Sleep(ctx, reportWindow) == nil
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// overloaded reports whether the leader did not accept a report although it may be healthy.
func overloaded(err error) bool {
	var elsewhere *rpc.NotLeaderError
	var notSent *rpc.NotSentError
	return err != nil && api.KindOf(err) == api.Unavailable && !errors.As(err, &elsewhere) && !errors.As(err, &notSent)
}

func (c *Client) newReport(source Source) api.Report {
	r := api.Report{NodeID: c.NodeID, AppliedRevision: source.AppliedRevision()}
	if c.Age != nil {
		r.DiskCounter = c.Age.Disk().Counter
	}
	if c.Usage != nil {
		r.Usage = c.Usage()
	}
	return r
}

func (c *Client) call(ctx context.Context, by *rpc.Client, timeout time.Duration, addr string, r api.Report) error {
	ctx, cancel := context.WithTimeout(ctx, by.Timeout(addr, timeout))
	defer cancel()
	r.Sent = time.Now().UTC()
	return by.Call(ctx, addr, "POST", reportPath, r, nil)
}

// ReportHalted tells the leader that the containers of this node have ended and that its daemon does not run, as when
// its machine shuts down. The leader then need not wait for missed heartbeats. It looks for the leader as Attach does;
// one of an older version answers with an error.
func (c *Client) ReportHalted(ctx context.Context) error {
	return c.callLeader(ctx, haltedPath, struct{}{}, nil)
}
