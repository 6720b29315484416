// Package fanout queries many nodes concurrently and reports the nodes that failed. The caller supplies the request and
// the limits. The package never retries a request.
package fanout

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
)

// Limits bounds the requests of one call of Query. A zero field sets no limit.
type Limits struct {
	// Concurrent is the maximum number of requests in progress.
	Concurrent int
	// Timeout limits each request. It does not include the wait for earlier requests.
	Timeout time.Duration
}

// Response is the result of a request that succeeded.
type Response[N, T any] struct {
	Node  N
	Value T
}

// Failure is the result of a request that failed.
type Failure[N any] struct {
	Node N
	Err  error
	// TimedOut is set if the request's context had ended, because of Limits.Timeout or the caller's context.
	TimedOut bool
}

// Query calls request once for each node, and waits for all calls. Both results are in the order of nodes. A failure
// does not cancel the other requests. The request function must return when its context ends.
func Query[N, T any](ctx context.Context, nodes []N, limits Limits, request func(context.Context, N) (T, error)) (
	responses []Response[N, T], failures []Failure[N],
) {
	values, outcomes := make([]T, len(nodes)), make([]Failure[N], len(nodes))
	var requests errgroup.Group
	if limits.Concurrent > 0 {
		requests.SetLimit(limits.Concurrent)
	}
	for i, node := range nodes {
		requests.Go(func() error {
			ctx := ctx
			if limits.Timeout > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, limits.Timeout)
				defer cancel()
			}
			value, err := request(ctx, node)
			values[i], outcomes[i] = value, Failure[N]{node, err, ctx.Err() != nil}
			return nil
		})
	}
	_ = requests.Wait() // the errors are in outcomes
	for i, outcome := range outcomes {
		if outcome.Err != nil {
			failures = append(failures, outcome)
		} else {
			responses = append(responses, Response[N, T]{outcome.Node, values[i]})
		}
	}
	return responses, failures
}
