package netview

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/dataplane/trace"
	"shoal/internal/fanout"
)

// Peers queries other nodes. node/peer implements it.
type Peers interface {
	// Get decodes a node's answer into out.
	Get(ctx context.Context, nodeID, path string, query url.Values, out any) error
	// Open returns the body of a node's answer. The caller closes it.
	Open(ctx context.Context, nodeID, path string, query url.Values) (io.ReadCloser, error)
}

const (
	// forwarded marks a request that another node has forwarded. The receiver does not forward it again.
	forwarded = "relayed"
	// peerTimeout bounds how long a view waits for one other node.
	peerTimeout = 3 * time.Second
	// probeTimeout bounds a forwarded connectivity test, live trace or URL trace. On a broken path, the other node
	// waits for several timeouts of its own before it can name the fault.
	probeTimeout = time.Minute
	// gatherTimeout bounds how long a view of the whole cluster waits for all other nodes.
	gatherTimeout = 2 * time.Second
	// peersAtOnce bounds the number of nodes that one view queries.
	peersAtOnce = 128
	// silentMax bounds the nodes without an answer that a view names.
	silentMax = 8
)

// nodeID returns the id of the node with the given id or host name.
func (s *Sources) nodeID(name string) (string, error) {
	if s.Nodes[name] != nil {
		return name, nil
	}
	var found []string
	for id := range s.Nodes {
		if s.Nodes[id].Description.Hostname == name {
			found = append(found, id)
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return "", api.Errorf(api.NotFound, "no node %q in this cluster", name)
	}
	return "", api.Errorf(api.Invalid, "%d nodes are named %q: use the node ID", len(found), name)
}

// targetNode returns the id of the other node that must answer the query, "" if it is this one.
func (s *Sources) targetNode(q url.Values) (string, error) {
	name := q.Get("node")
	if name == "" || q.Has(forwarded) {
		return "", nil
	}
	id, err := s.nodeID(name)
	if err != nil || id == s.NodeID {
		return "", err
	}
	if s.View().Down(id) { // gossip notices it before the managers declare it
		return "", api.NodeDown(s.node(id))
	}
	return id, api.CheckUp(s.Nodes[id])
}

// forwardedQuery returns the query marked as forwarded.
func forwardedQuery(q url.Values) url.Values {
	out := url.Values{forwarded: {"1"}}
	for k, v := range q {
		if k != "node" {
			out[k] = v
		}
	}
	return out
}

// relay forwards the request to another node and copies its answer.
func (s *Sources) relay(w http.ResponseWriter, r *http.Request, node string) error {
	if s.Peers == nil {
		return api.Errorf(api.Unavailable, "this node cannot query node %s", s.node(node))
	}
	timeout, query := 2*peerTimeout, r.URL.Query()
	if query.Has("test") || query.Has("live") || query.Has("url") {
		timeout = probeTimeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	body, err := s.Peers.Open(ctx, node, r.URL.Path, forwardedQuery(query))
	if err != nil {
		return err
	}
	defer body.Close()
	w.Header().Set("Content-Type", "application/json")
	_, err = io.Copy(w, body)
	return err
}

// nodeState describes one node: its namespaces and networks, from its desired state and its kernel.
type nodeState struct {
	Namespaces []trace.Namespace
	Networks   []trace.Network
}

// part returns this node's nodeState.
func (s *Sources) part(ctx context.Context) (nodeState, error) {
	o, err := s.observe(ctx)
	if err != nil {
		return nodeState{}, err
	}
	b := s.builder(o)
	b.self()
	return nodeState{b.w.Namespaces, b.w.Networks}, nil
}

// lateError is the error of a node that has not answered in time.
type lateError struct{ error }

// ask queries nodes in parallel, each for at most peerTimeout. Answers and errors are keyed by node id.
func ask[T any](
	ctx context.Context,
	p Peers,
	nodes []string,
	path string,
	query url.Values,
) (map[string]T, map[string]error) {
	responses, failures := fanout.Query(ctx, nodes[:min(len(nodes), peersAtOnce)], fanout.Limits{Timeout: peerTimeout},
		func(ctx context.Context, id string) (out T, err error) {
			err = p.Get(ctx, id, path, forwardedQuery(query), &out)
			return out, err
		})
	answers, errs := map[string]T{}, map[string]error{}
	for _, r := range responses {
		answers[r.Node] = r.Value
	}
	for _, f := range failures {
		errs[f.Node] = f.Err
		if f.TimedOut {
			errs[f.Node] = lateError{f.Err}
		}
	}
	for _, id := range nodes[min(len(nodes), peersAtOnce):] {
		errs[id] = api.Errorf(api.Unavailable, "node %s was skipped: a request queries at most %d nodes", shortID(id),
			peersAtOnce)
	}
	return answers, errs
}

// gather asks all other nodes. It returns their answers in the order of their ids, and notes on those that have given
// none within gatherTimeout.
func gather[T any](ctx context.Context, s *Sources, path string, q url.Values) (out []T, notes []string) {
	if s.Peers == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	answers, errs := ask[T](ctx, s.Peers, s.others(), path, q)
	for _, id := range mapKeys(answers) {
		out = append(out, answers[id])
	}
	view := s.View()
	for id := range s.Nodes {
		if id != s.NodeID && view.Down(id) {
			errs[id] = errors.New("the node is down")
		}
	}
	for _, id := range mapKeys(errs)[:min(len(errs), silentMax)] {
		why := errs[id].Error()
		switch {
		case api.KindOf(errs[id]) == api.NotFound: // the route
			why = "its version of shoald does not support this request"
		case errors.As(errs[id], new(lateError)):
			why = "no response within " + gatherTimeout.String()
		}
		notes = append(notes, "no data from "+s.node(id)+": "+why)
	}
	if len(errs) > silentMax {
		notes = append(notes, fmt.Sprintf("no data from %d more nodes", len(errs)-silentMax))
	}
	return out, notes
}

// ofCluster reports whether the query asks this node for the figures of all nodes.
func ofCluster(q url.Values) bool { return q.Has("cluster") && !q.Has(forwarded) }

// shortID shortens an id for display.
func shortID(id string) string { return id[:min(len(id), 12)] }

// others returns the ids of the other nodes that gossip counts as alive.
func (s *Sources) others() []string {
	view := s.View()
	var out []string
	for id := range s.Nodes {
		if id != s.NodeID && !view.Down(id) {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}
