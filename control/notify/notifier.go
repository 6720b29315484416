// Package notify reports the cluster's problems to notification targets, and sends heartbeats.
//
// Every manager runs a notifier. The leader commits a message to the target's queue, sends it, and then commits its
// removal. A message is therefore lost only if the receiver rejects its content. It is repeated only if the leader
// fails between the last two steps, or if the response is lost. A manager that cannot commit reports that fact itself,
// from a queue in memory.
//
// The package never detects a problem. control/overview does that.
//
// Every manager measures how long each problem has lasted. The leader compares the problems with the incidents that a
// target has received. It commits before and after each request, so a former leader cannot send, and a new leader
// continues the queue. Requests run outside the leader's planning loop.
package notify

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/overview"
	"shoal/control/store"
	"shoal/internal/wait"
)

const (
	// passPause is the least time between two passes. The pause grows to restFactor times the duration of a pass,
	// which limits the CPU use in a large cluster.
	passPause  = 2 * time.Second
	restFactor = 30
	// passPauseMax keeps the heartbeats less than a minute apart on an overloaded manager.
	passPauseMax = 10 * time.Second
	// shutdownGrace is how long a daemon that stops waits for a request, so that the next leader need not repeat it.
	shutdownGrace = 3 * time.Second
)

// Manager is the current state of the manager on this node.
type Manager struct {
	NodeID string
	// Store is nil if the node is not a manager. Without a leader, it contains the last known state.
	Store *store.Store
	// Leads is set if the manager is the leader, and its store is up to date.
	Leads bool
}

// Config configures Run. All fields are required.
type Config struct {
	Manager func() Manager
	// Problems returns the problems that netctl status shows on this manager.
	Problems func() []overview.Problem
	// Propose commits operations through whichever manager is the leader.
	Propose func(context.Context, []api.Op) error
	Logger  *slog.Logger
}

type notifier struct {
	Config
	send func(context.Context, api.NotifySpec, api.Notification) (retryAfter time.Duration, err error)
	// cluster observes the problems that the leader reports, and own observes the problem of this manager.
	cluster, own *observer
	// senders is indexed by the ID of the target.
	senders  map[string]*sender
	requests sync.WaitGroup
}

// Run sends notifications until ctx ends.
func Run(ctx context.Context, cfg Config) { (&notifier{Config: cfg, send: send}).run(ctx) }

func (n *notifier) run(ctx context.Context) {
	requestCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	for pause := passPause; wait.Sleep(ctx, pause-passPause) == nil && wait.Tick(ctx, passPause) == nil; {
		began := time.Now()
		n.pass(requestCtx, began)
		pause = min(max(passPause, restFactor*time.Since(began)), passPauseMax)
	}
	defer time.AfterFunc(shutdownGrace, cancel).Stop()
	n.requests.Wait()
}

// pass observes the problems, and starts the next step of each idle sender. It waits for no receiver and no commit.
func (n *notifier) pass(ctx context.Context, now time.Time) {
	m := n.Manager()
	if m.Store == nil || len(store.All[*api.NotifyTarget](m.Store.View())) == 0 {
		n.cluster, n.own, n.senders = nil, nil, nil
		return
	}
	if n.senders == nil {
		n.cluster, n.own, n.senders = newObserver(now), newObserver(now), map[string]*sender{}
	}
	problems, v := n.Problems(), m.Store.View()
	var ofCluster, own []overview.Problem
	for _, p := range problems {
		if p.ID == overview.ManagerProblemID {
			p.ID += "/" + m.NodeID
			p.Title += " (reported by " + v.Hostname(m.NodeID) + ")"
			own = append(own, p)
		} else {
			ofCluster = append(ofCluster, p)
		}
	}
	n.cluster.observe(now, v, ofCluster)
	n.own.observe(now, v, own)
	maps.DeleteFunc(n.senders, func(id string, _ *sender) bool { return store.Get[*api.NotifyTarget](v, id) == nil })
	for _, t := range store.All[*api.NotifyTarget](v) {
		s := n.senders[t.ID]
		if s == nil {
			s = &sender{notifier: n}
			n.senders[t.ID] = s
		}
		if now.Before(t.MutedUntil) || !s.busy.CompareAndSwap(false, true) {
			continue
		}
		step := s.nextStep(now, m, t)
		n.requests.Go(func() {
			defer s.busy.Store(false)
			// Another change of the target, or a leader change, is no fault. The next pass repeats the step.
			if err := step(ctx); err != nil && api.KindOf(err) != api.OutOfSequence {
				n.Logger.Info("failed to store the state of a notification target", "target", t.Spec.Name, "error", err)
			}
		})
	}
}
