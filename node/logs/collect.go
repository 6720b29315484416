package logs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/control/store"
	"shoal/node/runtime/logfile"
)

const (
	// nodesMax bounds the nodes that one request asks.
	nodesMax = 128
	// lookPause is how often a followed log looks for nodes that have new tasks, and for those that are back.
	lookPause = time.Second
)

// Serve answers a request for the output of a service, or of one task of it if t is not nil.
func (c *Cluster) Serve(w http.ResponseWriter, r *http.Request, s *api.Service, t *api.Task) error {
	o, err := ParseOptions(r)
	if err != nil {
		return err
	}
	sel, spec := Selection{}, s.Spec.TaskTemplate
	if sel.Service = s.ID; t != nil {
		sel.Task, spec = t.ID, t.Spec
	}
	if l, _ := logopts.LimitsOf(spec.LogDriver); l.Discard { // an invalid driver was refused
		return api.Errorf(api.Invalid, "service %s has no logs, because its log driver is none", s.Spec.Name)
	}
	out, err := NewWriter(w, r, o, spec.ContainerSpec != nil && spec.ContainerSpec.TTY)
	if err != nil {
		return nil //nolint:nilerr // the client has gone
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	all := &collection{Cluster: c, Selection: sel, out: out, streams: map[string]*stream{},
		missing: map[string]error{}, seen: map[string]time.Time{}}
	return all.run(ctx)
}

// collection is one request.
type collection struct {
	*Cluster
	Selection
	out     *Writer
	streams map[string]*stream   // by the node's id
	missing map[string]error     // why the output of a node is missing, by its id
	seen    map[string]time.Time // when the last line of a node was written, by its id
}

func (c *collection) run(ctx context.Context) error {
	c.openMissing(ctx, func(string) Options { return c.out.Options })
	if err := merge(slices.Collect(maps.Values(c.streams)), c.write); err != nil {
		return err
	}
	if c.out.Over() {
		for _, s := range c.streams {
			c.finish(s)
		}
	} else if err := c.follow(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if len(c.missing) == 0 {
		return nil
	}
	var reasons []string
	for _, id := range slices.Sorted(maps.Keys(c.missing)) {
		reasons = append(reasons, c.missing[id].Error())
	}
	return c.out.Fail(fmt.Errorf("warning: some output is missing: %s", strings.Join(reasons, "; ")))
}

// finish waits for the end of a stream, and notes if it came too early.
func (c *collection) finish(s *stream) {
	for range s.lines { // until it is closed
	}
	delete(c.streams, s.node.ID)
	if s.err == nil {
		return
	}
	if n := c.Store().View().Node(s.node.ID); n != nil && n.Status.State == swarm.NodeStateDown {
		s.err = errors.New("the node is down")
	}
	c.missing[s.node.ID] = missingError(s)
}

// missingError returns the reason why a node's output is missing, with the node's name.
func missingError(s *stream) error {
	node, name := "node "+s.node.ID+" ", "node "+s.node.Description.Hostname
	if reason, named := strings.CutPrefix(s.err.Error(), node); named {
		return errors.New(name + " " + reason)
	}
	return fmt.Errorf("%s: %w", name, s.err)
}

// openMissing opens the streams of all nodes that have selected tasks and no stream yet.
func (c *collection) openMissing(ctx context.Context, options func(nodeID string) Options) (opened []*stream) {
	for _, n := range c.nodes() {
		if c.streams[n.ID] != nil {
			continue
		}
		if len(c.streams) == nodesMax {
			c.missing[n.ID] = fmt.Errorf("node %s was skipped: logs are read from at most %d nodes at a time",
				n.Description.Hostname, nodesMax)
			continue
		}
		s := c.open(ctx, n, c.Selection, options(n.ID))
		c.streams[n.ID] = s
		opened = append(opened, s)
	}
	return opened
}

// nodes returns the nodes that have selected tasks. Those that were removed from the swarm are left out.
func (c *collection) nodes() (nodes []*api.Node) {
	v := c.Store().View()
	found := map[string]bool{}
	for _, t := range c.tasks(v) {
		if n := v.Node(t.NodeID); n != nil && !found[n.ID] {
			found[n.ID] = true
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (c *collection) tasks(v *store.View) []*api.Task {
	if c.Task == "" {
		return v.TasksByService(c.Service)
	}
	if t := v.Task(c.Task); t != nil {
		return []*api.Task{t}
	}
	return nil
}

// write sends a line to the client. It leaves out those of tasks that the managers have deleted meanwhile, because the
// stock CLI fails when it cannot look a task up.
func (c *collection) write(l Line) error {
	t := c.Store().View().Task(l.Task)
	if t == nil {
		return nil
	}
	c.seen[t.NodeID] = l.Time
	return c.out.Write(l.Entry, details(t))
}

// details are the attributes by which the stock CLI finds the task of a line.
func details(t *api.Task) string {
	const prefix = "com.docker.swarm."
	return prefix + "node.id=" + t.NodeID + "," + prefix + "service.id=" + t.ServiceID + "," +
		prefix + "task.id=" + t.ID
}

// warn tells a client that follows that the output of a node is missing from now on, as a line of one of the tasks
// there: there is no end at which to say it.
func (c *collection) warn(s *stream) error {
	for _, t := range c.tasks(c.Store().View()) {
		if t.NodeID == s.node.ID {
			text := fmt.Sprintf("[shoal: output is missing: %v]\n", c.missing[s.node.ID])
			return c.out.Write(logfile.Entry{Log: text, Stream: stderr, Time: time.Now()}, details(t))
		}
	}
	return nil
}
