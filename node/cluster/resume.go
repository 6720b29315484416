package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/ca"
	"shoal/control/raftstore"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/overlay/nsmonitor"
)

// damagedRaft is the directory in which a manager keeps its damaged log for inspection until it is demoted. Only a
// manager with other managers does so.
const damagedRaft = "raft.damaged"

// damagedError is the error for lost files that no other node can restore. The text tells the user what to do. The
// daemon still runs, without a part in the cluster, so that the user can read the error and make the node leave.
type damagedError struct {
	what string
	err  error
}

func (e *damagedError) Error() string {
	return fmt.Sprintf(
		`%s: %v. Stop shoald and restore the file from a backup, or run "docker swarm leave --force" and join again`,
		e.what,
		e.err,
	)
}

func (e *damagedError) Unwrap() error { return e.err }

const (
	// superviseInterval is the time between two checks of the node's addresses.
	superviseInterval = time.Second
	// resumeRetry is the time between two attempts to resume after an error other than a missing address.
	resumeRetry = 5 * time.Second
)

// resume returns the node to its cluster after a restart. If that fails, the daemon runs without its cluster and
// `docker info` shows the reason. The caller has marked the node as busy, or the API is not being served yet.
func (n *Node) resume() {
	m, err := n.rejoin()
	if m != nil {
		n.mu.Lock()
		n.member = m
		n.mu.Unlock()
		if err = m.run(); err != nil {
			n.Stop()
		}
	}
	if IsExpelled(err) {
		n.stopExpelled()
	}
	if err != nil && !needsUser(err) && !errors.As(err, new(*addressError)) {
		err = fmt.Errorf(`failed to resume this node's swarm: %w. shoald tries again every %s. To abandon the swarm, `+
			`run "docker swarm leave --force"`, err, resumeRetry)
	}
	n.mu.Lock()
	previous := n.excluded
	n.busy, n.excluded, n.addrErr = false, err, nil
	n.mu.Unlock()
	if err != nil && (previous == nil || previous.Error() != err.Error()) {
		level := slog.LevelError
		if errors.Is(err, errLocked) {
			level = slog.LevelWarn
		}
		n.cfg.Logger.Log(n.base, level, "failed to resume this node's swarm membership", "error", err)
	}
	n.daemon.ResumeStandalone()
}

// needsUser reports whether resuming cannot succeed until the user unlocks the node, restores a file or leaves.
func needsUser(err error) bool {
	return errors.Is(err, errLocked) || IsExpelled(err) ||
		errors.As(err, new(*damagedError)) && !durable.RefusedBySystem(err)
}

// Supervise follows changes of the host's addresses, retries a failed resume and stops an expelled member, until ctx
// ends.
func (n *Node) Supervise(ctx context.Context) {
	attempted := time.Now()
	var host nsmonitor.Monitor
	defer host.Close()
	var settled *member // its addresses were present at the last check
	for wait.Tick(ctx, superviseInterval) == nil {
		n.mu.Lock()
		m, excluded := n.member, n.excluded
		n.mu.Unlock()
		var due bool
		var missing *addressError
		switch {
		case n.expelled.Load() != nil:
			due = !IsExpelled(excluded)
		case m != nil:
			// After an error, the namespace counts as changed.
			if changed, _ := host.Changed(map[string][]string{"": nil}); len(changed) == 0 && m == settled {
				break
			}
			settled = nil
			if due = n.hasMoved(m); !due && n.hasAddresses() {
				settled = m
			}
		case errors.As(excluded, &missing):
			_, err := currentAddrs(missing.state)
			due = err == nil
		case excluded != nil:
			due = !needsUser(excluded) && time.Since(attempted) >= resumeRetry
		}
		n.resuming.Lock()
		if due && n.beginResume(m) {
			n.Stop()
			n.resume()
			attempted = time.Now()
		}
		n.resuming.Unlock()
	}
}

// hasMoved reports whether the member must restart with other addresses. A member whose address is missing without a
// replacement keeps running, because the address may return. The node reports the problem meanwhile.
func (n *Node) hasMoved(m *member) bool {
	state := m.joinState()
	current, err := currentAddrs(&state)
	n.mu.Lock()
	changed := (err == nil) != (n.addrErr == nil)
	n.addrErr = err
	n.mu.Unlock()
	if changed && err != nil {
		n.cfg.Logger.Error("failed to find the node's address", "error", err)
	}
	if changed {
		m.reportSoon()
	}
	return err == nil && !current.sameAddrs(&state)
}

// hasAddresses reports whether the last call of hasMoved has succeeded.
func (n *Node) hasAddresses() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.addrErr == nil
}

// lostAddress returns nil unless hasMoved has found an address of the running member to be missing.
func (n *Node) lostAddress() *addressError {
	n.mu.Lock()
	defer n.mu.Unlock()
	lost, _ := errors.AsType[*addressError](n.addrErr)
	return lost
}

// beginResume marks the node as busy, unless a user's request has changed its membership. m is the expected member, nil
// for a node that failed to resume.
func (n *Node) beginResume(m *member) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.busy || n.member != m || m == nil && n.excluded == nil {
		return false
	}
	n.busy = true
	return true
}

// rejoin returns nil if the node is in no cluster.
func (n *Node) rejoin() (*member, error) {
	state, err := n.loadJoinState()
	if err != nil {
		return nil, &damagedError{"failed to read this node's swarm membership", err}
	}
	if state == nil {
		if err := n.checkOutside(); err != nil {
			return nil, err
		}
		return nil, n.forgetTunnel(n.base, nil)
	}
	if err := n.checkExpelled(state.NodeID); err != nil {
		return nil, err
	}
	if unlocked := n.autolock.On() && !n.autolock.Locked(); !unlocked {
		if err := n.openAutolock(); err != nil {
			return nil, err
		}
	}
	return n.restoreMember(state)
}

// restoreMember creates the member from the node's files, which must be readable.
func (n *Node) restoreMember(stored *State) (*member, error) {
	creds, err := ca.LoadIdentity(n.path("certificates"), n.autolock)
	if err != nil {
		return nil, &damagedError{"failed to load this node's certificate", err}
	}
	stored.Role = creds.Identity.Role // a change of the role may have been interrupted
	state, err := currentAddrs(stored)
	if err != nil {
		return nil, err
	}
	if err := n.askBeforeStart(stored, state, creds); err != nil {
		return nil, err
	}
	if !state.sameAddrs(stored) {
		n.cfg.Logger.Warn("the node's address has changed", "from", stored.localAddrs(), "to", state.localAddrs())
		if err := n.saveJoinState(state); err != nil {
			return nil, err
		}
	}
	m, err := n.newMember(state, creds)
	alone := state.onlyManager()
	if errors.Is(err, raftstore.ErrDamaged) && !alone {
		n.cfg.Logger.Error("failed to read the Raft log, moving it aside and copying the state from the other managers",
			"directory",
			n.path(damagedRaft), "error", err)
		if err := durable.SetAside(n.path("raft"), n.path(damagedRaft)); err != nil {
			return nil, err
		}
		m, err = n.newMember(state, creds)
	}
	if errors.Is(err, raftstore.ErrDamaged) {
		return nil, &damagedError{"the swarm state on this node, the only manager, is damaged", err}
	}
	if err != nil || m.manager() == nil || !m.manager().LostLog() {
		return m, err
	}
	if alone {
		err := fmt.Errorf("there is no Raft log in %s", n.path("raft"))
		return nil, errors.Join(&damagedError{"the swarm state on this node, the only manager, is missing", err},
			m.close())
	}
	n.cfg.Logger.Warn("failed to find the Raft log, rejoining the other managers as a new Raft member")
	return m, nil
}

// checkOutside returns an error if the membership file is missing although the node has assignments from managers.
func (n *Node) checkOutside() error {
	_, err := os.Stat(n.path("agent", "assigned.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return &damagedError{"failed to read this node's swarm membership",
		fmt.Errorf("%s is missing", n.path(membershipFile))}
}

// excludedInfo returns the `docker info` of a node that takes no part in its cluster.
func excludedInfo(held error) swarm.Info {
	if errors.Is(held, errLocked) {
		return swarm.Info{LocalNodeState: swarm.LocalNodeStateLocked}
	}
	return swarm.Info{LocalNodeState: swarm.LocalNodeStateError, Error: held.Error()}
}
