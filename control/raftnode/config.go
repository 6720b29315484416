package raftnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"shoal/control/api"
	"shoal/control/seal"
	"shoal/control/store"
)

// Config configures a Node. Fields without a default must be set.
type Config struct {
	// ID is the node's id, AdvertiseAddr the host:port under which the other
	// managers reach this one's control listener.
	ID, AdvertiseAddr string
	// Dir is the directory of the log and the snapshots. Open creates it with mode 0700 if it is missing: the state
	// holds the cluster's CA key.
	Dir string
	// Keys encrypt the log and the snapshots. By default, those in KeyFile(Dir) are used.
	Keys *seal.Keys
	// Autolock may encrypt KeyFile(Dir); nil leaves it in the clear.
	Autolock *seal.Autolock
	// WasMember is set if the member took part before. If it has lost its log, it cannot tell for whom it has voted nor
	// what it has acknowledged: see Node.LostLog.
	WasMember bool
	// Store receives the state. It must be new: the log fills it.
	Store *store.Store
	// Stream connects managers; the Node closes it.
	Stream raft.StreamLayer
	// AskSuspicion asks the manager at a control address, which answers with its Node.SuspectsLeader. It returns the
	// zero SuspicionReply if the manager does not answer. If AskSuspicion is nil, a dead leader is replaced only after
	// Raft's own, longer timeout, unless this manager is the only voter.
	AskSuspicion func(ctx context.Context, addr string, q SuspicionRequest) SuspicionReply
	// Connect opens and closes a TCP connection to a manager's address. Its error must wrap ECONNREFUSED if nothing
	// listens there. Without it, a leader whose process has died or is late is treated like one whose machine has died.
	Connect func(ctx context.Context, addr string) error
	// JoinGroup is called with the number of this member's group before Raft starts: only members of that group may
	// connect. The default does nothing.
	JoinGroup func(group uint64)
	// Recover makes this member the only one of a new group, which starts with everything in its log. It is for a
	// majority that is lost for good.
	Recover bool
	// Name returns a manager's name for messages. The default is its id.
	Name func(id string) string
	// Logger takes Raft's own messages. The default is slog.Default.
	Logger *slog.Logger
	// ElectionTimeout is the silence of the leader after which a manager stands for election, provided that a majority
	// of the managers misses the leader. Otherwise it takes five times as long, 1.5 s at most. A leader that hears from
	// no majority steps down after that longer time too. Both times grow with measured delays, by default to 8 s and
	// 9 s. The default is 300 ms, the minimum 20 ms.
	ElectionTimeout time.Duration
	// NoLeaderWait bounds how long a call waits for a leader before it reports that there is none. The default is
	// twice the silence after which Raft itself replaces a leader.
	NoLeaderWait time.Duration
	// RPCTimeout bounds a message to another manager and its answer, snapshots
	// excepted. The default is 2 s. It grows with measured delays.
	RPCTimeout time.Duration
	// SnapshotCheck is how often the number of log entries since the last snapshot is compared with the swarm's
	// setting. The default is 30 s.
	SnapshotCheck time.Duration
}

const (
	defaultElection = 300 * time.Millisecond
	minElection     = 20 * time.Millisecond
	// busyLeaderFactor is how many election timeouts Raft waits for a leader that may only be busy. maxBusyTimeout is
	// the longest time that this makes of a short election timeout.
	busyLeaderFactor     = 5
	maxBusyTimeout       = 1500 * time.Millisecond
	defaultRPCTimeout    = 2 * time.Second
	defaultSnapshotCheck = 30 * time.Second
	// commitNotice is how long a leader waits for another entry before it tells the followers which entries are
	// committed. They lag by that much, at most by twice. With an election timeout above the default it grows in
	// proportion.
	commitNotice = 10 * time.Millisecond
	// maxBatch is the most entries that share one write to disk and one message.
	maxBatch = 256
	// maxMessage is the most bytes of entries that share one message, unless a single entry is larger. A slow link must
	// carry them within RPCTimeout, or a manager that lags would never catch up.
	maxMessage = 4 << 20
)

// withDefaults fills in what is not set and refuses what cannot work.
func (c Config) withDefaults() (Config, error) {
	if c.ID == "" || c.AdvertiseAddr == "" || c.Dir == "" || c.Store == nil || c.Stream == nil {
		return c, errors.New("raftnode: ID, AdvertiseAddr, Dir, Store and Stream must be set")
	}
	if c.AskSuspicion == nil {
		c.AskSuspicion = func(context.Context, string, SuspicionRequest) SuspicionReply { return SuspicionReply{} }
	}
	if c.Connect == nil {
		c.Connect = func(context.Context, string) error { return errors.ErrUnsupported }
	}
	if c.Name == nil {
		c.Name = func(id string) string { return id }
	}
	if c.JoinGroup == nil {
		c.JoinGroup = func(uint64) {}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, defaultElection)
	c.NoLeaderWait = cmp.Or(c.NoLeaderWait, 2*c.raftTimeout())
	c.RPCTimeout = cmp.Or(c.RPCTimeout, defaultRPCTimeout)
	c.SnapshotCheck = cmp.Or(c.SnapshotCheck, defaultSnapshotCheck)
	if c.ElectionTimeout < minElection {
		return c, fmt.Errorf("raftnode: election timeout %s is below the minimum of %s", c.ElectionTimeout, minElection)
	}
	return c, nil
}

// raftTimeout returns how long the leader may be silent before Raft itself replaces it: it may only be busy.
func (c Config) raftTimeout() time.Duration {
	return max(c.ElectionTimeout, min(busyLeaderFactor*c.ElectionTimeout, maxBusyTimeout))
}

// raft returns the configuration for the Raft library.
func (c Config) raft(log hclog.Logger) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.ID)
	r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout = c.raftTimeout(), c.raftTimeout(), c.raftTimeout()
	r.CommitTimeout = max(min(commitNotice, c.ElectionTimeout/4), c.ElectionTimeout/(defaultElection/commitNotice))
	r.MaxAppendEntries, r.BatchApplyCh = maxBatch, true
	// Once the state is there, the swarm's own settings apply, see followSettings.
	r.SnapshotThreshold, r.TrailingLogs = api.DefaultSnapshotEntries, api.DefaultSnapshotEntries
	r.SnapshotInterval = c.SnapshotCheck
	r.Logger = log
	r.NoLegacyTelemetry = true
	return r
}
