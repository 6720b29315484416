// Package leader runs the planning loop while this manager is the Raft leader. The loop watches the store, runs the
// allocator, the orchestrators and the scheduler on one snapshot with the current time, and proposes their operations
// until no operations remain. A new leader starts from the full state, so it completes any work that the previous
// leader left unfinished.
//
// Run returns an error only if planning again cannot resolve it. The package never communicates with nodes or clients.
package leader

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
	"shoal/control/store"
)

// maxRoundOps ends a round: once the round has that many operations, the remaining services wait for the next one.
// It leaves room for other services while a large service grows.
const maxRoundOps = orchestrate.MaxNewSlots + maxBatchOps

// A planning round starts once no change has arrived for quiet, and at the latest maxDelay after the first change.
const (
	quiet    = 10 * time.Millisecond
	maxDelay = 50 * time.Millisecond
)

// subscription is how many commits the loop may lag behind the store before it reads the whole state again.
const subscription = 4096

// maxRejections is how many times in a row the store may refuse a plan that was made on a fresh view. After that, the
// loop proposes each service's operations separately, so that one refused service does not hold up the others.
const maxRejections = 3

// Config configures Run. Store and Propose are required.
type Config struct {
	Store *store.Store
	// Propose commits the operations as one transaction and returns after Store has applied it. It returns an
	// api.Error when the store refuses the operations, or one of kind Unavailable when there is no quorum. Proposals
	// are applied in the order in which they were made. Propose must not forward to another leader: two planning
	// loops at once would work against each other. It returns *rpc.NotLeaderError instead, which ends Run.
	Propose func(ctx context.Context, now time.Time, ops []api.Op) error
	// NewID makes task ids; nil means api.NewTaskID.
	NewID func() string
	// NewKey makes gossip keys; nil means 32 random bytes.
	NewKey func() []byte
	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// Run plans and proposes until ctx ends, and then returns ctx's error. The caller must end ctx when this manager no
// longer leads. After any other error nothing plans the cluster any more.
func Run(ctx context.Context, c Config) error {
	if c.NewID == nil {
		c.NewID = api.NewTaskID
	}
	if c.NewKey == nil {
		c.NewKey = randomKey
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	var back backoff
	var last *reconciler
	for {
		var err error
		last, err = planLoop(ctx, c, &back, last)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := back.fatal(err); err != nil {
			return err
		}
		c.Logger.Info("restarting the orchestrator", "reason", err)
		if err := back.wait(ctx); err != nil {
			return err
		}
	}
}

// randomKey returns a new AES-256 key.
func randomKey() []byte {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // rand.Read returns no error: it crashes the program instead
	return key
}

// errResync means that the loop has missed commits and must read the whole state again.
var errResync = errors.New("the orchestrator missed changes to the cluster state")

// barrier is a proposal that changes nothing: the store skips the status of a task that does not exist. Once it is
// committed, every earlier proposal has been applied or never will be, including those whose outcome this manager did
// not learn.
var barrier = []api.Op{api.Status(&api.Task{Task: swarm.Task{ID: "none"}})}

// planLoop reads the whole state, then plans and follows the changes until an error makes another full read necessary.
// previous is the result of the last call, nil for the first call. The result is the newest reconciler.
func planLoop(ctx context.Context, c Config, back *backoff, previous *reconciler) (*reconciler, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := c.Propose(ctx, time.Now().UTC(), barrier); err != nil {
		return previous, fmt.Errorf("wait for earlier Raft proposals: %w", err)
	}
	s := newReconciler(c, c.Store.Subscribe(ctx, subscription))
	if previous == nil {
		s.findArrivals(time.Now())
	} else {
		s.keepArrivals(previous)
	}
	return s, s.run(ctx, back)
}

// run plans and proposes until an error occurs.
func (s *reconciler) run(ctx context.Context, back *backoff) error {
	for {
		ops := s.round(time.Now().UTC())
		if len(ops) == 0 {
			if err := s.wait(ctx); err != nil {
				return err
			}
			continue
		}
		if err := s.propose(ctx, ops, back.tooManyRejections()); err != nil {
			return err
		}
		back.reset()
		if err := s.advance(ctx); err != nil {
			return err
		}
	}
}

// propose commits the operations of a round in batches. When careful is set, it makes one batch per service,
// continues after a refusal, and returns the first refusal at the end.
func (s *reconciler) propose(ctx context.Context, ops []api.Op, careful bool) error {
	batches := split(ops)
	if careful {
		batches = splitByService(ops)
	}
	var refused error
	for _, batch := range batches {
		err := s.Propose(ctx, s.now, batch)
		if err == nil {
			continue
		}
		err = fmt.Errorf("propose %s: %w", describe(batch), err)
		if !careful || !api.IsRejection(err) {
			return err
		}
		s.Logger.Error("failed to commit the orchestrator's changes", "error", err)
		if refused == nil {
			refused = err
		}
	}
	return refused
}

// describe summarizes a batch for an error message.
func describe(batch []api.Op) string {
	first := batch[0]
	return fmt.Sprintf("%d changes, starting with %s %s %s",
		len(batch), first.Action, first.Object.ObjectKind(), first.Object.ObjectID())
}
