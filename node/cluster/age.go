package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/manager"
	"shoal/control/rpc"
	"shoal/internal/durable"
)

const (
	// ageFile is separate from the membership file, because earlier releases drop unknown fields when they write it.
	ageFile = "age.json"
	// olderDiskShownFor and outdatedShownFor are how long a node reports an older disk and a copy of its manager.
	olderDiskShownFor, outdatedShownFor = 7 * 24 * time.Hour, time.Hour
	// outdatedAvoidedFor is how long a node leaves a copy of its manager alone. It must ask again, because an operator
	// may recover the cluster there.
	outdatedAvoidedFor = 3 * time.Second
	// maxTakeovers limits the takeovers that a machine remembers.
	maxTakeovers = 8
)

// ageRecord is the content of ageFile.
type ageRecord struct {
	NodeID string
	Disk   api.Disk
	// Takeovers lists the times that this machine was admitted with an older disk or at another address.
	Takeovers []takeover `json:",omitempty"`
	// Restored is when the machine was admitted with an older disk.
	Restored time.Time `json:",omitzero"`
	// Displaced is the address of a stopped machine that ran the node before a takeover.
	Displaced string          `json:",omitempty"`
	Manager   manager.History `json:",omitzero"`
}

// takeover describes the machine that ran the node before: its address, and the range of its counter since the copy.
type takeover struct {
	Host     string `json:",omitempty"`
	From, To uint64
}

// follow returns the record after an order of the leader.
func (r ageRecord) follow(order api.DiskOrder, now time.Time) ageRecord {
	if starts := order.Leader != (api.Leader{}); starts {
		older := r.Disk.OlderThan(order.Above)
		if (older || order.Replaces != "") && !r.Disk.Claimed {
			// The other machine may not have reported its last counter.
			order.Above = max(order.Above, r.Disk.Counter) + 1
			kept := r.Takeovers[max(0, len(r.Takeovers)+1-maxTakeovers):]
			r.Takeovers = append(slices.Clip(kept), takeover{order.Replaces, r.Disk.Counter, order.Above})
		}
		if older && !r.Disk.Claimed {
			r.Restored = now
		}
		r.Disk.Leader, r.Disk.Claimed = order.Leader, false
	}
	if rival := order.Rival; rival != nil && slices.ContainsFunc(r.Takeovers, func(t takeover) bool {
		return rival.Counter >= t.From && (rival.Counter <= t.To || rival.Host == t.Host)
	}) {
		r.Displaced = rival.Host
	}
	r.Disk.Counter = max(r.Disk.Counter, order.Above) + 1
	return r
}

// age keeps the disk counter of a node, and what the node knows about copies of itself and of its manager.
type age struct {
	file   string
	logger *slog.Logger
	// saving is held during a change, so that mu is not held during a write.
	saving sync.Mutex

	mu     sync.Mutex
	record ageRecord
	// inSession is set while the node has a session with record.Disk.Leader.
	inSession bool
	// outdated is the last response of an outdated copy of the manager.
	outdated   *rpc.RejectedError
	outdatedAt time.Time
}

// loadAge reads the node's record. Without a usable file the age is unknown, and the next session sets it.
func (n *Node) loadAge(nodeID string) *age {
	a := &age{file: n.path(ageFile), logger: n.cfg.Logger}
	err := durable.ReadJSON(a.file, &a.record, nil)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.cfg.Logger.Warn("failed to read the age of this node's disk, treating it as unknown", "error", err)
	}
	if err != nil || a.record.NodeID != nodeID || a.record.Disk.Counter > api.DiskCounterMax {
		a.record = ageRecord{NodeID: nodeID}
	}
	return a
}

func (a *age) current() ageRecord {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.record
}

// change stores a new record. After a failed write it applies everything except the counter: a node that reported a
// counter which is not on its disk would look older after a restart.
func (a *age) change(edit func(*ageRecord)) error {
	a.saving.Lock()
	defer a.saving.Unlock()
	next := a.current()
	edit(&next)
	err := durable.WriteJSON(a.file, next)
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		next.Disk.Counter = a.record.Disk.Counter
	}
	a.record = next
	return err
}

// Disk implements dispatch.Age.
func (a *age) Disk() api.Disk { return a.current().Disk }

// SessionEnded implements dispatch.Age.
func (a *age) SessionEnded(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.inSession = false
	if e, ok := errors.AsType[*rpc.RejectedError](err); ok && e.Reason == rpc.OutdatedManager {
		a.outdated, a.outdatedAt = e, time.Now()
	}
}

// follow notes an assignment before the node applies it, and carries out its order.
func (a *age) follow(assignment api.Assignment) {
	if order := assignment.Disk; order != nil {
		err := a.change(func(r *ageRecord) {
			*r = r.follow(*order, time.Now())
			r.Disk.Revision = assignment.Revision
		})
		if err != nil {
			a.logger.Error("failed to raise the disk counter", "error", err)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.record.Disk.Revision, a.inSession = assignment.Revision, true
	if assignment.Full && assignment.Disk == nil { // the leader runs an earlier release
		a.record.Disk.Leader, a.record.Disk.Claimed = api.Leader{}, false
	}
	if a.outdated != nil && a.outdated.Copy == a.record.Disk.Leader.Host {
		a.outdated = nil
	}
}

// resume adds the revision of the saved assignments, which are written more often than the record.
func (a *age) resume(revision uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.record.Disk.Revision = max(a.record.Disk.Revision, revision)
}

// distrustsMove reports whether a worker must ignore that gossip has seen a manager at another address. Gossip cannot
// distinguish a manager from its copy.
func (a *age) distrustsMove(from, to string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.inSession {
		return a.record.Disk.Leader.Host == hostOf(from).String()
	}
	return a.outdated != nil && a.outdated.Copy == hostOf(to).String() && time.Since(a.outdatedAt) < outdatedAvoidedFor
}

func (a *age) conditions(now time.Time) (list []api.Condition) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.record.Restored; !at.IsZero() && now.Sub(at) < olderDiskShownFor {
		list = append(list, api.Condition{Code: problem.OlderDisk, Message: "the node returned at " +
			at.UTC().Format(time.RFC3339) + " with an earlier copy of its disk"})
	}
	if host := a.record.Displaced; host != "" {
		list = append(list, api.Condition{Code: problem.MachineDisplaced, Object: host, Message: fmt.Sprintf(
			"the machine at %s ran this node before its copy, and may have data that the running machine lacks", host)})
	}
	if a.outdated != nil && now.Sub(a.outdatedAt) < outdatedShownFor {
		list = append(list, api.Condition{Code: problem.OutdatedManager, Object: a.outdated.Copy,
			Message: a.outdated.Message})
	}
	return list
}

// confirm records that an operator has chosen this machine. With replace, its next session displaces any other machine.
func (a *age) confirm(replace bool) error {
	err := a.change(func(r *ageRecord) {
		r.Takeovers, r.Restored, r.Displaced = nil, time.Time{}, ""
		r.Disk.Claimed = r.Disk.Claimed || replace
	})
	if err != nil {
		return fmt.Errorf("record that this machine runs the node: %w", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.outdated = nil
	return nil
}

// Claim makes this machine the one that runs its node. A machine that was stopped as a copy resumes, and the leader
// stops the other machine. A running machine dismisses its reports about copies.
func (n *Node) Claim() error {
	n.resuming.Lock()
	defer n.resuming.Unlock()
	if m := n.current(); m != nil && n.expelled.Load() == nil {
		defer m.reportSoon()
		return m.age.confirm(!m.age.hasSession())
	}
	_, _, excluded := n.Status()
	expelled, _ := errors.AsType[*expelledError](excluded)
	if isCopy := expelled != nil && expelled.Reason == rpc.Cloned || errors.Is(excluded, errContested); !isCopy {
		if excluded == nil && n.expelled.Load() != nil {
			return ErrBusy
		}
		return api.Errorf(api.Unavailable, "%w", cmp.Or(excluded, errors.New("this node is not part of a swarm")))
	}
	if !n.beginResume(nil) {
		return ErrBusy
	}
	state, err := n.loadJoinState()
	if err == nil && state != nil {
		err = n.loadAge(state.NodeID).confirm(true)
	}
	if err == nil {
		err = durable.RemoveAll(n.path(expelledFile))
	}
	if err != nil {
		n.mu.Lock()
		n.busy = false
		n.mu.Unlock()
		return err
	}
	n.expelled.Store(nil)
	n.resume()
	if _, _, excluded = n.Status(); errors.Is(excluded, errLocked) {
		return nil // the claim applies after the unlock
	}
	return excluded
}

func (a *age) hasSession() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.inSession
}
