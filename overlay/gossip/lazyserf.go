package gossip

import (
	"errors"
	"fmt"
	"sync"

	"github.com/hashicorp/serf/serf"

	"shoal/internal/wait"
)

// lazySerf starts Serf when the node first contacts another node, or is contacted. Serf's probe timer cannot be
// paused, and would cause most of the wakeups of an idle swarm with one node.
type lazySerf struct {
	config *serf.Config

	mu sync.Mutex
	// serf is nil until Serf has started.
	serf *serf.Serf
	// err is why Serf cannot start any more.
	err error
}

var errShutDown = errors.New("gossip was shut down")

// start starts Serf unless it is running, and returns it.
func (l *lazySerf) start() (*serf.Serf, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err == nil && l.serf == nil {
		if l.serf, l.err = serf.Create(l.config); l.err != nil {
			l.err = fmt.Errorf("create serf: %w", l.err)
		}
	}
	return l.serf, l.err
}

// running returns Serf, or nil if it has not started. It waits for a start in progress, during which members can
// already join.
func (l *lazySerf) running() *serf.Serf {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.serf
}

// ifRunning calls f if Serf has started. Before that, there is no member to notify.
func (l *lazySerf) ifRunning(f func(*serf.Serf) error) error {
	if s := l.running(); s != nil {
		return f(s)
	}
	return nil
}

// stats returns Serf's statistics, or nil before Serf has started.
func (l *lazySerf) stats() map[string]string {
	if s := l.running(); s != nil {
		return s.Stats()
	}
	return nil
}

// members returns Serf's members. Before Serf has started, the own node is the only member.
func (l *lazySerf) members(self serf.Member) []serf.Member {
	if s := l.running(); s != nil {
		return s.Members()
	}
	return []serf.Member{self}
}

// preventStart makes every later call of start fail.
func (l *lazySerf) preventStart() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = errShutDown
}

// startSerfOnContact starts Serf when the first packet or stream arrives.
func (g *Gossip) startSerfOnContact() {
	select {
	case <-g.net.contacted:
	case <-g.ctx.Done():
		return
	}
	if s, err := g.serf.start(); err == nil {
		g.net.memberlist.Store(s.Memberlist())
	} else if !errors.Is(err, errShutDown) {
		g.cfg.Logger.Error("failed to start gossip with the other nodes", "error", err)
	}
	wait.Wake(g.joinKick)
}
