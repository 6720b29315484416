package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/join"
	"shoal/control/manager"
)

const (
	// roleTimeout bounds one try to change the role. Docker's clients expect it to be this short.
	roleTimeout = 16 * time.Second
	// roleRetry is the time between two tries.
	roleRetry = time.Second
)

// managerPart is the node's manager with the function that stops its loop.
type managerPart struct {
	*manager.Manager
	// stop ends the manager's loop and waits until it has ended.
	stop func()
}

// manager returns the node's manager, nil on a worker.
func (m *member) manager() *manager.Manager {
	if part := m.part.Load(); part != nil {
		return part.Manager
	}
	return nil
}

// whyNoLeader says what a manager knows about the missing leader. A worker knows nothing of it.
func (m *member) whyNoLeader(ctx context.Context) error {
	if mgr := m.manager(); mgr != nil {
		return mgr.WhyNoLeader(ctx)
	}
	return nil
}

func (m *member) runManager(ctx context.Context) {
	mgr := m.manager()
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	m.part.Store(&managerPart{Manager: mgr, stop: func() { cancel(); <-done }})
	m.goRun(func() error { defer close(done); return m.serveManager(ctx, mgr) })
}

// closeManager stops and closes the manager, if there is one.
func (m *member) closeManager() error {
	part := m.part.Swap(nil)
	if part == nil {
		return nil
	}
	part.stop()
	return part.Close()
}

// wantRole passes the assigned role to keepRole. It ignores a demotion while the managers still list this node as one
// of them: stopping earlier would cost them a vote.
func (m *member) wantRole(self *api.Node) {
	if self == nil || self.Spec.Role == swarm.NodeRoleWorker && self.ManagerStatus != nil {
		return
	}
	m.desiredRole.put(self.Spec.Role)
}

// keepRole changes the node's role whenever the managers assign another one, until ctx ends.
func (m *member) keepRole(ctx context.Context) error {
	return m.desiredRole.follow(ctx, roleRetry, func(role swarm.NodeRole) error {
		err := m.changeRole(ctx, role)
		if err != nil && ctx.Err() == nil {
			m.node.cfg.Logger.Warn("failed to change the node's role, retrying", "role", role, "error", err)
		}
		return err
	})
}

// changeRole starts or stops this node's manager, with a certificate for the new role. Tasks, the network and the
// session with the leader continue.
func (m *member) changeRole(ctx context.Context, role swarm.NodeRole) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if m.leaving || role == m.joinState().Role {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()
	resume := func() {}
	if mgr := m.manager(); mgr != nil {
		resume = mgr.StopEnrolment()
	}
	creds, err := m.certificateFor(ctx, role)
	if err != nil {
		resume()
		return err
	}
	if role == swarm.NodeRoleManager {
		err = m.becomeManager(ctx, creds)
	} else {
		err = m.becomeWorker(creds)
	}
	if err == nil {
		m.node.cfg.Logger.Info("the node has changed its role", "role", role)
	}
	return err
}

// certificateFor requests a certificate for the role. A manager gets a worker's certificate only after the others
// have removed it from the Raft group.
func (m *member) certificateFor(ctx context.Context, role swarm.NodeRole) (*ca.Credentials, error) {
	managers := m.Managers()
	if addr := m.recoveredAt.Swap(nil); addr != nil { // the former managers may still have a leader of their own
		managers = []string{*addr}
	}
	creds, err := join.Renew(ctx, m.client, managers, m.source.Current().RootsPEM())
	if err != nil {
		return nil, err
	}
	if creds.Identity.Role != role {
		return nil, fmt.Errorf("the certificate is for a %s, not a %s", creds.Identity.Role, role)
	}
	return creds, nil
}

// becomeManager starts this node's manager. If that fails, the node stays a worker.
func (m *member) becomeManager(ctx context.Context, creds *ca.Credentials) error {
	before := m.source.Current()
	err := m.startAsManager(ctx, before, creds)
	if err == nil {
		m.runManager(m.ctx)
		return nil
	}
	m.source.Swap(before)
	m.mu.Lock()
	m.state.Role = before.Identity.Role
	m.mu.Unlock()
	return errors.Join(err, m.closeManager(), m.node.forgetState(), m.node.saveIdentity(before))
}

func (m *member) startAsManager(ctx context.Context, before, creds *ca.Credentials) error {
	if err := m.node.forgetState(); err != nil { // left from an earlier promotion
		return err
	}
	m.mu.Lock()
	m.state.restarted = false
	m.mu.Unlock()
	if err := m.node.lockAsManagers(ctx, creds, m.Managers()); err != nil {
		return err
	}
	// Setting the lock has also encrypted the worker's identity. Write it again unencrypted, so that the node can
	// start as a worker after a power cut.
	if err := m.node.saveIdentity(before); err != nil {
		return err
	}
	m.source.Swap(creds)
	if err := m.startManager(false); err != nil {
		return err
	}
	if err := m.saveRole(creds); err != nil {
		return err
	}
	m.reportSoon()
	return nil
}

// becomeWorker stops this node's manager and deletes the files that only managers may have.
func (m *member) becomeWorker(creds *ca.Credentials) error {
	if err := m.closeManager(); err != nil {
		m.node.cfg.Logger.Warn("failed to stop the manager cleanly", "error", err)
	}
	m.endRelocking()
	err := m.saveRole(creds)
	m.source.Swap(creds)
	m.reportSoon()
	return errors.Join(err, m.node.forgetState(), m.snapshots.RemoveAll())
}

// saveRole stores the role and its certificate.
func (m *member) saveRole(creds *ca.Credentials) error {
	m.mu.Lock()
	m.state.Role = creds.Identity.Role
	m.mu.Unlock()
	return errors.Join(m.node.saveIdentity(creds), m.saveState())
}

// reportSoon triggers a report to the managers. What the report contains must be on disk already, because the managers
// may rely on it.
func (m *member) reportSoon() {
	if a := m.agent(); a != nil {
		a.RequestReport()
	}
}

// startManager starts the manager with the state on disk, with alone as the only one of its cluster. runManager
// starts its loop.
func (m *member) startManager(alone bool) error {
	state := m.joinState()
	listener, err := m.node.cfg.Underlay.Listen("tcp", state.ListenAddr)
	if err != nil {
		return PortError(fmt.Errorf("listen on the control port: %w", err), portOf(state.ListenAddr),
			"choose another port with --listen-addr and --advertise-addr")
	}
	mgr, err := manager.Start(manager.Config{
		Served: &m.node.served,
		NodeID: state.NodeID, Node: m, Dir: m.node.path("raft"), Autolock: m.node.autolock,
		Listener: listener, Advertise: state.AdvertiseAddr, Dial: m.dial,
		Source: m.source, Client: m.client, Election: m.node.cfg.Election, Logger: m.node.cfg.Logger,
		WasMember: state.restarted, Recover: alone, Registry: m.node.cfg.Registry, History: m.age.current().Manager,
	})
	if err != nil {
		return err
	}
	if err := m.age.change(func(r *ageRecord) { r.Manager = mgr.History() }); err != nil {
		m.node.cfg.Logger.Error("failed to record the manager's address, starting anyway", "error", err)
	}
	m.part.Store(&managerPart{Manager: mgr, stop: func() {}})
	return nil
}
