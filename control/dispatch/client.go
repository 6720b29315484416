package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/internal/wait"
)

const (
	// reportWindow is how long statuses are collected into one report.
	reportWindow = 10 * time.Millisecond
	// heartbeatTimeout bounds the wait for the response on a heartbeat connection, which the leader sends immediately.
	// answerTimeout is the same for a heartbeat that is sent as a request, and may expire once. openTimeout bounds the
	// wait for the beginning of a session. These timeouts and commitTimeout grow with the round-trip time.
	heartbeatTimeout = 3 * time.Second
	answerTimeout    = 2 * time.Second
	openTimeout      = 4 * time.Second
	// commitTimeout bounds one report. The leader answers once the report is committed, which takes long while there
	// are very many reports. Heartbeats show whether the leader is alive.
	commitTimeout = 10 * time.Second
	// removalTimeout bounds a removed node's wait for its last assignment, which taskMessageRate may delay.
	removalTimeout = 10 * time.Second
	// reportPause is the pause before a report is repeated that the leader could not accept.
	reportPause = 200 * time.Millisecond
)

// Source provides the reports that a Client sends.
type Source interface {
	// Node returns the node's current description.
	Node() api.NodeReport
	// All returns the newest status of every task; Unreported does not return these again.
	All() []api.TaskReport
	// Unreported returns the statuses that are new since the last call of All or Unreported.
	Unreported() []api.TaskReport
	// Requeue returns statuses that could not be delivered to the source.
	Requeue([]api.TaskReport)
	// AppliedRevision returns how far the node has applied its assignments.
	AppliedRevision() api.AppliedRevision
	// Wake is signalled when there are unreported statuses.
	Wake() <-chan struct{}
}

// Age is the record of a node's disk counter. The node applies the orders in its assignments to it.
type Age interface {
	// Disk returns the description of the disk. Its counter must be durable.
	Disk() api.Disk
	// SessionEnded is called with the result of each session, and of each failed request for a session.
	SessionEnded(err error)
}

// Client keeps a session between a node and the leader.
type Client struct {
	// RPC calls managers; it authenticates with the node's certificate.
	RPC *rpc.Client
	// NodeID is the id of this node.
	NodeID string
	// Host is the address that this node advertises. The leader uses it to detect clones. It may be empty.
	Host string
	// Age may be nil. It requires Host.
	Age Age
	// Managers returns host:port of every manager that is known now.
	Managers func() []string
	// Logger logs sessions that end; nil means slog.Default().
	Logger *slog.Logger
	// WhyNoLeader returns the error for a request for which no leader was found, nil if this node does not know more
	// than the managers that it asked. It may be nil.
	WhyNoLeader func(ctx context.Context) error
	// Usage returns the node's last sample of the services that scale by their load. It may be nil.
	Usage func() []api.Usage
	// Decode reads a message of the leader; nil means json.Unmarshal. Many clients in one process can share that work.
	Decode func(line []byte, into *api.Assignment) error
	// HeartbeatOffset spreads the heartbeats of many clients in one process, which would otherwise send them together.
	HeartbeatOffset time.Duration

	received received // only Run uses it
	// sessions carries assignments and reports, and heartbeats carries heartbeats. Only Run uses them.
	sessions, heartbeats *rpc.Client

	mu sync.Mutex
	// manager is the address of the manager in the current session, and abandon ends that session.
	manager string
	abandon context.CancelCauseFunc
}

// errAbandoned is the cause of the end of a session that Abandon has ended.
var errAbandoned = errors.New("the manager was reported as down")

// Abandon ends the current session if it is with the manager at addr. Call it when another component has found that
// manager to be gone: the client then looks for the leader before a report fails. On a slow link, such a verdict is
// unreliable and a new session takes many seconds, so only the heartbeats decide.
func (c *Client) Abandon(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abandon != nil && c.manager == addr && !c.RPC.IsSlow(addr) {
		c.abandon(errAbandoned)
	}
}

// session runs serveSession so that Abandon can end it.
func (c *Client) session(
	ctx context.Context,
	addr string,
	onAssignment func(api.Assignment) error,
	source Source,
) (began bool, err error) {
	ctx, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	c.begin(addr, abandon)
	defer c.begin("", nil)
	began, err = c.serveSession(ctx, addr, onAssignment, source)
	if errors.Is(context.Cause(ctx), errAbandoned) {
		err = errAbandoned
	}
	if c.Age != nil {
		c.Age.SessionEnded(err)
	}
	return began, err
}

func (c *Client) begin(addr string, abandon context.CancelCauseFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.manager, c.abandon = addr, abandon
}

// Run keeps a session with the leader until ctx ends, and returns ctx's error. It passes assignments to onAssignment,
// in order and one at a time, and sends reports and heartbeats. After any failure it looks for the leader again. Each
// session begins with a full report and a full assignment. Run returns early with an rpc.FinalRejection.
func (c *Client) Run(ctx context.Context, onAssignment func(api.Assignment) error, source Source) error {
	search := &rpc.LeaderSearch{Managers: c.Managers}
	c.sessions, c.heartbeats = c.RPC.CloneForSession(), c.RPC.Clone()
	defer c.heartbeats.Close()
	defer func() { c.sessions.Close() }()
	var pace reconnectPace
	searching := time.Now()
	for ctx.Err() == nil {
		start := time.Now()
		addr := search.Next(start)
		if addr == "" {
			search.Pause(ctx)
			continue
		}
		began, err := c.session(ctx, addr, onAssignment, source)
		if ctx.Err() != nil {
			break
		}
		if rpc.FinalRejection(err) != nil {
			return err
		}
		c.logger().Debug("session with a manager ended", "manager", addr, "error", err)
		rejection, _ := errors.AsType[*rpc.RejectedError](err)
		reachedCopy := rejection != nil && rejection.Reason == rpc.OutdatedManager
		if began || rpc.TimedOut(err) || errors.Is(err, errAbandoned) || reachedCopy { // the connection may be useless
			c.sessions.Close()
			c.sessions = c.RPC.CloneForSession()
		}
		if began || rpc.TimedOut(err) {
			search.Reset() // a new leader may be waiting for this node
			window := pace.window(c.received.nodes, began, time.Since(start), err)
			_ = wait.Sleep(ctx, rand.N(window+1)) // the loop sees the end of ctx
		}
		if began {
			searching = time.Now()
		}
		if !search.Follow(addr, err, time.Now()) {
			search.Pause(ctx)
			if _, unreachable := errors.AsType[*rpc.NotSentError](err); !unreachable {
				_ = wait.Sleep(ctx, rand.N(searchDelay(c.received.nodes, time.Since(searching))+1)) // as above
			}
		}
	}
	return ctx.Err()
}

func (c *Client) logger() *slog.Logger {
	if c.Logger == nil {
		return slog.Default()
	}
	return c.Logger
}

// serveSession runs one session with a manager; began reports whether the manager accepted it as the leader.
func (c *Client) serveSession(
	ctx context.Context,
	addr string,
	onAssignment func(api.Assignment) error,
	source Source,
) (began bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.open(ctx, addr)
	if err != nil {
		return false, err
	}
	defer stream.Close()
	var first api.Assignment // the first piece is enough: heartbeats start while the rest arrives
	if err := c.next(stream, &first); err != nil {
		return false, err
	}
	if !first.Full {
		return false, fmt.Errorf("manager %s started a session without sending the node's full task list", addr)
	}
	period := first.Heartbeat
	if period <= 0 {
		period = api.DefaultHeartbeat
	}
	group, inner := errgroup.WithContext(ctx)
	defer context.AfterFunc(inner, cancel)() // ends the stream when sending heartbeats or reports fails
	raised, periods := make(chan struct{}, 1), make(chan time.Duration, 1)
	onAssignment = watchPeriod(onAssignment, periods)
	group.Go(func() error { return awaitRemoval(inner, c.sendHeartbeats(inner, addr, period, periods, source)) })
	group.Go(func() error { return awaitRemoval(inner, c.sendReports(inner, addr, period, source, raised)) })
	group.Go(func() error { return c.receive(stream, first, watchVersion(onAssignment, raised)) })
	return true, group.Wait()
}

// awaitRemoval returns the error of a heartbeat or report. If the leader no longer knows the node, it first waits for
// the session to end. The session's last assignment deletes the node's tasks, and no later session would deliver it.
func awaitRemoval(session context.Context, err error) error {
	if api.KindOf(err) != api.NotFound {
		return err
	}
	return errors.Join(err, wait.Sleep(session, removalTimeout))
}

// open requests a session. The leader sends its first message at once, so open gives up after openTimeout.
func (c *Client) open(ctx context.Context, addr string) (*rpc.Stream, error) {
	ctx, cancel := context.WithCancel(ctx)
	timeout := c.sessions.Timeout(addr, openTimeout).Round(time.Millisecond)
	late := time.AfterFunc(timeout, cancel)
	request := api.SessionRequest{Pieces: true, Has: c.received.totals[:], Machine: api.Machine{Host: c.Host}}
	if c.Age != nil {
		request.Disk = new(c.Age.Disk())
	}
	stream, err := c.sessions.Stream(ctx, addr, sessionPath, request)
	if late.Stop() {
		return stream, err
	}
	if err == nil {
		stream.Close()
	}
	return nil, fmt.Errorf("manager %s did not respond within %s: %w", addr, timeout, context.DeadlineExceeded)
}

func (c *Client) next(stream *rpc.Stream, into *api.Assignment) error {
	if c.Decode == nil {
		return stream.Next(into)
	}
	line, err := stream.NextRaw()
	if err != nil {
		return err
	}
	return c.Decode(line, into)
}

func (c *Client) receive(stream *rpc.Stream, message api.Assignment, onAssignment func(api.Assignment) error) error {
	for {
		if err := c.readPieces(stream, &message); err != nil {
			return err
		}
		if err := onAssignment(c.received.complete(message)); err != nil {
			return fmt.Errorf("apply the task assignment of revision %d: %w", message.Revision, err)
		}
		message = api.Assignment{}
		if err := c.next(stream, &message); err != nil {
			return err
		}
	}
}

// readPieces reads the remaining pieces of an assignment and puts them together in whole. The last one has the say
// about all but the operations.
func (c *Client) readPieces(stream *rpc.Stream, whole *api.Assignment) error {
	for whole.More {
		var piece api.Assignment
		if err := c.next(stream, &piece); err != nil {
			return err
		}
		piece.Ops, piece.Sums = append(whole.Ops, piece.Ops...), append(whole.Sums, piece.Sums...)
		*whole = piece
	}
	return nil
}

// leaderTimeout bounds how long a request looks for the leader. With the last attempt, and the question who is
// missing, a user reads the reason after about as long as for a write (control/manager).
const leaderTimeout = 4 * time.Second

// Attach calls Dispatcher.Attach on the leader. If no leader is found within leaderTimeout, the error says why.
func (c *Client) Attach(ctx context.Context, r api.AttachRequest) (reply api.AttachReply, err error) {
	err = c.callLeader(ctx, attachPath, r, &reply)
	return reply, err
}

// Detach calls Dispatcher.Detach on the leader. It looks for the leader as Attach does.
func (c *Client) Detach(ctx context.Context, taskID string) error {
	return c.callLeader(ctx, detachPath, api.DetachRequest{TaskID: taskID}, nil)
}

// callLeader sends a request to the managers in turn until the leader has answered. The leader may receive the request
// twice, so it must be safe to repeat.
func (c *Client) callLeader(ctx context.Context, path string, in, out any) error {
	answered, err := c.RPC.AskLeader(ctx, rpc.LeaderRequest{
		Managers: c.Managers, Path: path, In: in, Out: out, Timeout: leaderTimeout,
		// Errors of the way to the manager wrap an api.Error, so errors.As would take them for its answer.
		Again: func(err error) bool {
			_, refused := any(err).(*api.Error)
			return !refused && !errors.As(err, new(*rpc.RejectedError))
		},
	})
	if answered || ctx.Err() != nil { // a search that the caller has ended says nothing about the leader
		return err
	}
	return c.noLeader(ctx, err)
}

// noLeader returns the error for a request for which no leader was found. last is that of the last manager asked.
func (c *Client) noLeader(ctx context.Context, last error) error {
	if c.WhyNoLeader != nil {
		if why := c.WhyNoLeader(ctx); why != nil {
			return why
		}
	}
	return api.Errorf(api.Unavailable, "could not reach the leader through any manager within %s: %w",
		leaderTimeout, last)
}
