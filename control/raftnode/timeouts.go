package raftnode

import (
	"fmt"
	"net"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Every timeout that can cause an election grows with the delays that this manager has measured, because an election
// in a congested cluster makes all nodes reconnect.

const (
	// A delay counts up to maxDelayFactor election timeouts, and up to maxDelay. That bounds all timeouts.
	maxDelayFactor, maxDelay = 8, 2 * time.Second
	// The library's timeouts grow by extensionFactor times the delay. The factor is large because an overload builds up
	// within seconds, and because a dead leader is replaced without these timeouts.
	extensionFactor = 16
	// They grow in steps of their initial value, so that idle machines never change them.
	extensionStepsMax = 5
	// usualFades is how long it takes to forget a long delay.
	usualFades = 30 * time.Second
)

// addDelay records a time for which this process or another manager was late, and lets earlier delays fade.
func (s *failureDetector) addDelay(now time.Time, delay time.Duration) {
	if now.After(s.fadedAt) {
		s.usualDelay -= time.Duration(float64(s.usualDelay) * min(1, float64(now.Sub(s.fadedAt))/float64(usualFades)))
		s.fadedAt = now
	}
	s.usualDelay = max(s.usualDelay, min(delay, maxDelayFactor*s.minTimeout, maxDelay))
}

// extension returns the time to add to the library's timeouts. It is 0 on idle machines.
func (s *failureDetector) extension() time.Duration {
	step := Config{ElectionTimeout: s.minTimeout}.raftTimeout()
	return min((extensionFactor * s.usualDelay).Truncate(step), extensionStepsMax*step)
}

// recordDelay calls addDelay from any goroutine.
func (l *leaderMonitor) recordDelay(delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addDelay(time.Now(), delay)
}

// raftTimeouts are the extensions of the library's timeouts.
type raftTimeouts struct {
	// lease extends the time after which a leader without a majority steps down.
	lease time.Duration
	// follower extends the time after which a follower becomes a candidate. A leader must not use it, because the
	// library derives from it the pause between attempts to reach a restarted manager.
	follower time.Duration
}

// raftTimeouts returns the extensions for a leader, or for a follower that knows its leader. Once the leader counts as
// dead, the follower must notice a lost quorum and repeat a failed election as quickly as on an idle machine.
func (s *failureDetector) raftTimeouts(leads bool) raftTimeouts {
	switch {
	case leads:
		return raftTimeouts{lease: s.extension()}
	case s.silentFor() >= s.timeout() && !s.currentProbe().listens:
		return raftTimeouts{}
	}
	return raftTimeouts{follower: s.extension()}
}

// adaptTimeouts applies the measured delays to the library and to its connections. Only monitorLeader calls it.
func (n *Node) adaptTimeouts() {
	detector, want := n.leaderMonitor.snapshot(), raftTimeouts{}
	n.streams.extension.Store(int64(detector.extension()))
	if leader, _ := n.Leader(); leader != "" {
		want = detector.raftTimeouts(leader == n.cfg.ID)
	}
	if want == n.timeouts {
		return
	}
	n.timeouts = want
	if err := n.setTimeouts(want); err != nil {
		n.cfg.Logger.Warn("failed to adapt Raft's timeouts", "error", err)
	}
}

// setTimeouts changes the library's timeouts. ReloadConfig also restarts a follower's timer if that becomes shorter.
func (n *Node) setTimeouts(t raftTimeouts) error {
	n.reloading.Lock()
	defer n.reloading.Unlock()
	base, c := n.cfg.raftTimeout(), n.raft.ReloadableConfig()
	if timeout := base + t.follower; c.HeartbeatTimeout != timeout {
		n.store(func(c *raft.Config) { c.LeaderLeaseTimeout = base }) // ReloadConfig rejects a longer lease
		c.HeartbeatTimeout, c.ElectionTimeout = timeout, timeout
		if err := n.raft.ReloadConfig(c); err != nil {
			return err
		}
	}
	n.store(func(c *raft.Config) { c.LeaderLeaseTimeout = base + t.lease })
	return nil
}

// reload changes settings that the library reads on each use. ReloadConfig would reject an extended lease.
func (n *Node) reload(change func(*raft.Config)) {
	n.reloading.Lock()
	defer n.reloading.Unlock()
	n.store(change)
}

// store changes the library's configuration. The caller holds reloading.
func (n *Node) store(change func(*raft.Config)) {
	c := n.liveConfig.Load().(raft.Config)
	change(&c)
	n.liveConfig.Store(c)
}

// liveConfig returns the private field in which the library keeps its configuration. ReloadConfig replaces the value of
// that field, but cannot change LeaderLeaseTimeout. A long fixed lease is no alternative, because the library requires
// the other timeouts to be at least as long. The library reads the lease for each check, and Raft's safety does not
// depend on it.
func liveConfig(r *raft.Raft) (*atomic.Value, error) {
	field := reflect.ValueOf(r).Elem().FieldByName("conf")
	if field.IsValid() && field.Type() == reflect.TypeFor[atomic.Value]() {
		value := (*atomic.Value)(field.Addr().UnsafePointer())
		if _, ok := value.Load().(raft.Config); ok {
			return value, nil
		}
	}
	return nil, fmt.Errorf("%T does not keep its configuration in the field conf", r)
}

// dialedConn extends the deadline of each request. A request that times out closes its connection, so the next request
// costs a TLS handshake.
type dialedConn struct {
	net.Conn
	of *streams
}

// SetDeadline sets a later deadline while the managers are delayed.
func (c dialedConn) SetDeadline(at time.Time) error {
	if !at.IsZero() {
		at = at.Add(time.Duration(c.of.extension.Load()))
	}
	return c.Conn.SetDeadline(at)
}
