package logs

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"time"

	"shoal/control/api"
	"shoal/control/store"
)

const (
	// silence is how long a node may send nothing before it counts as away.
	silence = 5 * time.Second
	// linesAhead is how many lines of one node a manager holds while it waits for other nodes or for the client.
	linesAhead = 16
	// lineMax bounds a line as nodes send it, in bytes: JSON may need six bytes for one of the text.
	lineMax = 256 << 10
)

// Peers asks other nodes. *peer.Client implements it.
type Peers interface {
	// Session returns the body of a node's answer, which may last. The caller closes it.
	Session(ctx context.Context, nodeID, path string, query url.Values) (io.ReadCloser, error)
}

// Cluster sends the output of tasks from all their nodes. All fields are required.
type Cluster struct {
	// Store returns this manager's copy of the cluster's state.
	Store func() *store.Store
	// Self is the id of this node, whose own tasks Local has.
	Self  func() string
	Local *Node
	// Peers returns nil while the node's network does not run.
	Peers func() Peers
}

// stream is the output of the selected tasks on one node. It is a source until everything is sent that was there at its
// beginning.
type stream struct {
	node  *api.Node
	lines chan Line // closed at the end
	err   error     // why it ended too early; valid once lines is closed
	next  *Line
	done  bool // nothing is left of what was there at the beginning
}

// open begins to read the output on a node, until ctx ends.
func (c *Cluster) open(ctx context.Context, node *api.Node, sel Selection, o Options) *stream {
	s := &stream{node: node, lines: make(chan Line, linesAhead)}
	go func() {
		defer close(s.lines)
		s.err = c.read(ctx, s, sel, o)
	}()
	return s
}

var errSilent = errors.New("the node is not responding")

func (c *Cluster) read(ctx context.Context, s *stream, sel Selection, o Options) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(silence, func() { cancel(errSilent) })
	defer timer.Stop()
	body, err := c.request(ctx, s.node, sel, o)
	if err == nil {
		err = c.readLines(ctx, s, sel, body, timer)
		body.Close()
	}
	if errors.Is(context.Cause(ctx), errSilent) {
		return errSilent
	}
	return err
}

// readLines passes the lines of a node on. It stops the timer while the node need not send anything.
func (c *Cluster) readLines(ctx context.Context, s *stream, sel Selection, body io.Reader, timer *time.Timer) error {
	in, last := bufio.NewScanner(body), Line{}
	in.Buffer(nil, lineMax)
	for in.Scan() {
		timer.Stop()
		last = Line{}
		if err := json.Unmarshal(in.Bytes(), &last); err != nil {
			return fmt.Errorf("the node sent invalid log data: %w", err)
		}
		if last.Stream == streamPresent || last.Stream != streamAlive && c.runs(s.node, sel, last.Task) {
			select { // waits for the client, or for other nodes
			case s.lines <- last:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		timer.Reset(silence)
	}
	if last.Stream != streamPresent {
		return errors.New("the log stream was interrupted")
	}
	return nil
}

// runs reports whether a node has the task, so that no node can speak for others, and the task is selected. It is false
// if the managers have deleted the task meanwhile.
func (c *Cluster) runs(node *api.Node, sel Selection, task string) bool {
	t := c.Store().View().Task(task)
	return t != nil && t.NodeID == node.ID && t.ServiceID == sel.Service && (sel.Task == "" || sel.Task == t.ID)
}

// request returns the lines of a node.
func (c *Cluster) request(ctx context.Context, node *api.Node, sel Selection, o Options) (io.ReadCloser, error) {
	if node.ID == c.Self() {
		out, in := io.Pipe()
		go func() {
			in.CloseWithError(c.Local.Send(ctx, sel, o, in, func() error { return nil }))
		}()
		return out, nil
	}
	if err := api.CheckRemote(node, c.serviceOf(sel)); err != nil {
		return nil, err
	}
	peers := c.Peers()
	if peers == nil {
		return nil, api.Errorf(api.Unavailable, "the network of this manager is not running yet")
	}
	return peers.Session(ctx, node.ID, pathLogs, query(sel, o))
}

func (c *Cluster) serviceOf(sel Selection) *api.Service { return c.Store().View().Service(sel.Service) }

// peek implements source.
func (s *stream) peek() (*Line, error) {
	if s.next != nil || s.done {
		return s.next, nil
	}
	line, more := <-s.lines
	if s.done = !more || line.Stream == streamPresent; !s.done {
		s.next = &line
	}
	return s.next, nil
}

func (s *stream) take() { s.next = nil }
