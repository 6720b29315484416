package raftnode

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"shoal/control/fsm"
	"shoal/control/store"
)

// groupKey is the key of the group's number in the stable store.
var groupKey = []byte("ShoalRaftGroup")

// Group returns the number of the Raft group that this member belongs to: 0 for the one that `swarm init` created,
// or the Unix time of a restore, plus one for each recovery from a lost majority. Members of different groups do not
// connect to each other, so managers that come back after a recovery cannot outvote the recovered one with their old
// log.
func (n *Node) Group() (uint64, error) {
	group, err := n.log.GetUint64(groupKey)
	if err != nil {
		return 0, fmt.Errorf("read the raft group number: %w", err)
	}
	return group, nil
}

// JoinGroup makes this member, which must not have a log yet, a member of the group.
func (n *Node) JoinGroup(group uint64) error {
	if err := n.log.SetUint64(groupKey, group); err != nil {
		return fmt.Errorf("write the raft group number: %w", err)
	}
	n.cfg.JoinGroup(group)
	return nil
}

// enterGroup opens the streams to the members of this member's group. With Config.Recover it first makes a new group.
func (n *Node) enterGroup(log hclog.Logger) error {
	if n.cfg.Recover {
		if err := n.recoverAlone(log); err != nil {
			return err
		}
	}
	group, err := n.Group()
	if err == nil {
		n.cfg.JoinGroup(group)
	}
	return err
}

// recoverAlone makes this member the only one of a new group. It keeps every entry of its log: it cannot tell which
// of the last ones a majority had, and without them an acknowledged change might be lost. It raises the group's
// number first, so that no old member can write to this one after a crash in between.
func (n *Node) recoverAlone(log hclog.Logger) error {
	group, err := n.Group()
	if err != nil {
		return err
	}
	if err := n.log.SetUint64(groupKey, group+1); err != nil {
		return fmt.Errorf("write the raft group number: %w", err)
	}
	err = raft.RecoverCluster(n.cfg.raft(log), fsm.New(store.New()), n.log, n.log, n.log.Snapshots(), n.transport,
		n.alone())
	if err != nil {
		return fmt.Errorf("recover from the local log: %w", err)
	}
	return n.votes.require(0) // the new group has no other entries
}

// alone returns the configuration of a group with this member only.
func (n *Node) alone() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{
		ID: raft.ServerID(n.cfg.ID), Address: raft.ServerAddress(n.cfg.AdvertiseAddr),
	}}}
}

// LastKnown returns the cluster's state as this member's disk has it: the newest snapshot and every later entry of
// the log, including some that may not have been committed. It is for display while there is no leader. The member's
// own store stays empty until then.
func (n *Node) LastKnown() (*store.Store, error) {
	known := store.New()
	state := fsm.New(known)
	index, err := n.restoreNewest(state)
	if err != nil {
		return nil, err
	}
	last, err := n.log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("find the end of the log: %w", err)
	}
	for index++; index <= last; index++ {
		var entry raft.Log
		if err := n.log.GetLog(index, &entry); err != nil {
			return nil, fmt.Errorf("read entry %d of the log: %w", index, err)
		}
		if entry.Type == raft.LogCommand {
			state.Apply(&entry) // the store refuses again what it refused before
		}
	}
	return known, nil
}

// restoreNewest fills the state from the newest readable snapshot and returns its index, 0 without one.
func (n *Node) restoreNewest(state *fsm.FSM) (uint64, error) {
	list, err := n.log.Snapshots().List()
	if err != nil {
		return 0, fmt.Errorf("list the snapshots: %w", err)
	}
	var errs []error
	for _, meta := range list {
		_, content, err := n.log.Snapshots().Open(meta.ID)
		if err == nil {
			err = state.Restore(content)
		}
		if err == nil {
			return meta.Index, nil
		}
		errs = append(errs, fmt.Errorf("restore snapshot %s: %w", meta.ID, err))
	}
	return 0, errors.Join(errs...)
}

// detectLostLog makes a member that took part before refuse connections if it has no log any more.
func (n *Node) detectLostLog() error {
	empty, err := n.log.Empty()
	n.streams.refusing.Store(err == nil && empty && n.cfg.WasMember)
	return err
}

// LostLog reports whether the member took part before and has lost its log. It refuses the connections of other
// managers until ClearLostLog is called: it could vote twice, or for a leader that lacks what this member once
// acknowledged.
func (n *Node) LostLog() bool { return n.streams.refusing.Load() }

// ClearLostLog lets the member accept connections again. It is called when the other managers have removed the member
// from the group. If they have added it again, then as a new one.
func (n *Node) ClearLostLog() { n.streams.refusing.Store(false) }

// restoreWait bounds the replacement of the whole state.
const restoreWait = time.Minute

// Restore replaces the state of the group by a saved one. Only the leader can do it. The list of managers stays.
func (n *Node) Restore(ctx context.Context, saved *store.View) error {
	return n.restoreAfter(ctx, saved, saved.Index())
}

// SkipPast continues the log after the index with a snapshot of the current state, which every other member must
// install. Only the leader can do it.
func (n *Node) SkipPast(ctx context.Context, index uint64) error {
	n.proposing.Lock()
	defer n.proposing.Unlock()
	if err := n.Barrier(ctx); err != nil {
		return err
	}
	return n.restoreAfter(ctx, n.cfg.Store.View(), index)
}

func (n *Node) restoreAfter(ctx context.Context, saved *store.View, index uint64) error {
	if err := n.requireLeader(ctx); err != nil {
		return err
	}
	var content bytes.Buffer
	if err := saved.Save(&content); err != nil {
		return err
	}
	meta := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: index, Term: 1, Size: int64(content.Len())}
	if err := n.raft.Restore(meta, &content, timeout(ctx, restoreWait)); err != nil {
		return fmt.Errorf("restore a saved state: %w", err)
	}
	return nil
}
