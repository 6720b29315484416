// Package raftnode runs a manager's member of the Raft group. It owns the log and snapshots on disk, the elections, and
// the list of managers with their reachability. It appends proposals to the log.
//
// The package never opens a socket: the caller provides a raft.StreamLayer. It never interprets the operations, which
// control/fsm and control/store apply.
package raftnode

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"golang.org/x/sync/singleflight"

	"shoal/control/api"
	"shoal/control/fsm"
	"shoal/control/raftstore"
	"shoal/control/seal"
	"shoal/internal/durable"
)

// Node is this manager's member of the Raft group. Its methods may be called from any goroutine until Shutdown.
type Node struct {
	// proposing is locked for writing while SkipPast replaces the state, which would drop a concurrent proposal.
	proposing sync.RWMutex
	// reloading is held while liveConfig, the library's configuration, is changed.
	reloading  sync.Mutex
	liveConfig *atomic.Value
	timeouts   raftTimeouts // only monitorLeader uses it

	cfg       Config
	raft      *raft.Raft
	log       *raftstore.Store
	cache     *logCache
	lock      *os.File
	streams   *streams
	transport *raft.NetworkTransport
	peers     *peers
	followers *followers
	votes     voteGate
	// requests passes the requests of other managers, and those of campaign, to the library.
	requests chan raft.RPC
	// forwarding is full while a goroutine sends to requests.
	forwarding chan struct{}
	// stopping is closed before Raft is shut down.
	stopping      chan struct{}
	looks         singleflight.Group
	leaderMonitor leaderMonitor
	// stopListening ends the goroutines in watches.
	stopListening context.CancelFunc
	watches       sync.WaitGroup
	pending       pending
	closing       sync.Once
	closeErr      error
}

// Open starts the member from its directory, which may hold the log and the snapshots of an earlier run. Without
// them, the member takes no part until Bootstrap is called here or AddNonvoter on the leader.
func Open(cfg Config) (*Node, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, peers: newPeers(), streams: &streams{StreamLayer: cfg.Stream}, stopping: make(chan struct{})}
	n.leaderMonitor.minTimeout, n.leaderMonitor.startedAt = cfg.ElectionTimeout, time.Now()
	n.requests, n.forwarding = make(chan raft.RPC), make(chan struct{}, 1)
	n.leaderMonitor.wake = make(chan struct{}, 1)
	n.streams.onDisconnect = n.leaderMonitor.wake
	n.streams.refusing.Store(cfg.WasMember) // until detectLostLog
	if err := n.open(raftLogger(cfg.Logger)); err != nil {
		return nil, errors.Join(fmt.Errorf("open raft member %s in %s: %w", cfg.ID, cfg.Dir, err), n.close())
	}
	ctx, stop := context.WithCancel(context.Background())
	n.stopListening = stop
	go n.forwardRequests()
	n.watches.Go(func() { n.monitorLeader(ctx) })
	n.watches.Go(func() { n.followSettings(ctx) })
	return n, nil
}

// KeyFile returns the path of the keys that encrypt the log and the snapshots in dir.
func KeyFile(dir string) string { return filepath.Join(dir, "keys.json") }

// open opens the files and starts Raft. Each manager gets one message at a time, with all entries that wait for it
// (MaxRPCsInFlight). In the library's pipeline the sender waits forever for a reader that ends at the first refusal,
// which blocks both the replication to that manager and the shutdown of this member (pipelineSend, pipelineDecode).
func (n *Node) open(log hclog.Logger) error {
	n.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: n.streams, MaxPool: pooledConnections, MaxRPCsInFlight: 1, Timeout: n.cfg.RPCTimeout, Logger: log,
		MsgpackUseNewTimeFormat: true,
	})
	if err := privateDir(n.cfg.Dir); err != nil {
		return err
	}
	var err error
	if n.lock, err = durable.Lock(n.cfg.Dir); err != nil {
		return err
	}
	if n.cfg.Keys == nil {
		if n.cfg.Keys, err = seal.OpenFile(KeyFile(n.cfg.Dir), n.cfg.Autolock); durable.RefusedBySystem(err) {
			return err
		} else if err != nil {
			return fmt.Errorf("%w: %w", raftstore.ErrDamaged, err)
		}
	}
	if n.log, err = raftstore.Open(n.cfg.Dir, n.cfg.Keys, log); err != nil {
		return err
	}
	if err := n.detectLostLog(); err != nil {
		return err
	}
	if err := n.votes.load(n.log); err != nil {
		return err
	}
	if err := n.enterGroup(log); err != nil {
		return err
	}
	n.cache = &logCache{logStore: n.log}
	n.followers = newFollowers(n.cache, n.cfg.ElectionTimeout)
	n.raft, err = raft.NewRaft(
		n.cfg.raft(log), machine{fsm.New(n.cfg.Store), n.peers}, n.cache, n.log, n.log.Snapshots(),
		transport{n.transport, n.peers, n.followers, &n.votes, n.stopping, n.leaderMonitor.recordDelay, n.requests})
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	n.raft.RegisterObserver(raft.NewObserver(nil, false, n.peers.observe))
	n.liveConfig, err = liveConfig(n.raft)
	return err
}

// privateDir creates the directory if it is missing, and makes it accessible to its owner only.
func privateDir(dir string) error {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.Chmod(dir, 0o700)
}

// Bootstrap makes this member the first and only one of a new group. The error has kind Conflict if the member
// already has a log.
func (n *Node) Bootstrap() error {
	err := n.raft.BootstrapCluster(n.alone()).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return api.Errorf(api.Conflict, "raft member %s already belongs to a group", n.cfg.ID)
	}
	if err != nil {
		return fmt.Errorf("bootstrap raft member %s: %w", n.cfg.ID, err)
	}
	return nil
}

// Leader returns the id and address of the leader, "" when none is known.
func (n *Node) Leader() (id, addr string) {
	a, i := n.raft.LeaderWithID()
	return string(i), string(a)
}

// LastContact returns when this member last heard from a leader, or was one itself; zero for never.
func (n *Node) LastContact() time.Time { return n.raft.LastContact() }

// WriteError returns an error while this member fails to append to its log. Such a member still responds to heartbeats,
// but its state is out of date and it does not count for a majority.
func (n *Node) WriteError() error {
	if err := n.cache.lastWriteError(); err != nil {
		return fmt.Errorf("%s: %w", api.TextRaftWrite, err)
	}
	return nil
}

// IsLeader reports whether this member believes to be the leader.
func (n *Node) IsLeader() bool { return n.raft.State() == raft.Leader }

// LeadershipChanges delivers true when this member becomes the leader and false when it stops being the leader. It is
// for one reader; a slow one gets only the newest value. A new leader's store may lack the last commits until Barrier
// returns.
func (n *Node) LeadershipChanges() <-chan bool { return n.raft.LeaderCh() }

// WaitApplied waits until the local store has applied the log up to the index.
func (n *Node) WaitApplied(ctx context.Context, index uint64) error {
	if err := n.cfg.Store.WaitIndex(ctx, index); err != nil {
		return api.Errorf(api.Unavailable, "wait for index %d on manager %s (current index %d): %w",
			index, n.cfg.Name(n.cfg.ID), n.cfg.Store.View().Index(), err)
	}
	return nil
}

// Shutdown stops the member and closes its files and connections. It stays in the group, and Open starts it again. A
// leader should call TransferLeadership first.
func (n *Node) Shutdown() error {
	n.closing.Do(func() { n.closeErr = n.close() })
	return n.closeErr
}

func (n *Node) close() error {
	var errs []error
	if n.stopListening != nil {
		n.stopListening()
		n.watches.Wait()
	}
	n.pending.close()
	close(n.stopping)
	if n.raft != nil {
		errs = append(errs, n.raft.Shutdown().Error())
	}
	if n.transport != nil {
		errs = append(errs, n.transport.Close())
	}
	n.streams.CloseAll()
	if n.log != nil {
		errs = append(errs, n.log.Close())
	}
	if n.lock != nil {
		errs = append(errs, n.lock.Close())
	}
	return errors.Join(errs...)
}

// timeout returns the time until ctx's deadline, but at least one millisecond and at most most.
func timeout(ctx context.Context, most time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return most
	}
	return max(min(most, time.Until(deadline)), time.Millisecond)
}

// Stats are a member's numbers for display.
type Stats struct {
	Leader bool
	// Term is the member's term. Last is the newest entry of its log, Committed the newest that it knows to be
	// committed, Applied the newest that its store has applied.
	Term, Last, Committed, Applied uint64
	// Voters is how many managers count for majorities.
	Voters int
}

// Stats returns the present numbers.
func (n *Node) Stats() Stats {
	s := n.raft.Stats()
	number := func(key string) uint64 {
		v, _ := strconv.ParseUint(s[key], 10, 64) // decimal by construction
		return v
	}
	out := Stats{
		Leader: n.IsLeader(), Term: number("term"), Last: number("last_log_index"),
		Committed: number("commit_index"), Applied: number("applied_index"),
	}
	for _, server := range n.servers() {
		if server.Suffrage == raft.Voter {
			out.Voters++
		}
	}
	return out
}
