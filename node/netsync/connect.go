package netsync

import (
	"context"
	"maps"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/dataplane/netpolicy"
	"shoal/node/plan"
)

// Adopt adds the task to the desired state and creates its namespace if it does not exist. It does not wait for a
// step, and does not disturb a task that is connected already. One that is known gets the networks that it has now.
// Tasks in the namespace of the host or of another container are ignored.
func (s *Syncer) Adopt(t *api.Task) error {
	path, shared := sharedNamespace(t)
	if !shared {
		path = s.NamespacePath(t.ID)
	}
	s.mu.Lock()
	known := s.locals[t.ID] != nil
	s.mu.Unlock()
	if !known && path != "" && s.cfg.Namespaces.Exists(path) { // an earlier process has configured it
		s.markSelfManaged(t, path)
	}
	if shared {
		return nil
	}
	return s.addLocal(t, path)
}

// markSelfManaged leaves a configured namespace to a task with NET_ADMIN. It reports whether that is a change.
func (s *Syncer) markSelfManaged(t *api.Task, path string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if path == "" || s.selfManaged[path] || !plan.MayRoute(t) {
		return false
	}
	s.selfManaged[path] = true
	return true
}

// handOver marks a namespace as self-managed. It waits for a step, because a step that is already running could still
// undo the container's first changes.
func (s *Syncer) handOver(ctx context.Context, t *api.Task, path string) error {
	if !s.markSelfManaged(t, path) {
		return nil
	}
	return s.loop.wait(ctx, s.loop.Trigger(), attachTimeout, func(error) bool { return true })
}

func (s *Syncer) addLocal(t *api.Task, path string) error {
	if needsGateway(t) {
		if err := s.selectGateway(); err != nil {
			return err
		}
	}
	if err := s.Self().CheckNetworks(t); err != nil {
		return err
	}
	l := &local{Local: plan.Local{Task: t, Namespace: path}}
	var err error
	if !s.cfg.Namespaces.Exists(path) {
		err = s.cfg.Namespaces.Create(path)
	} else if s.Self().Untracked {
		l.Tracked, err = s.cfg.Firewall.Tracks(path)
	}
	if err != nil {
		return err
	}
	if needsGateway(t) {
		addr, err := s.addresses.take(t.ID)
		if err != nil {
			return err
		}
		l.Gateway = addr
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.locals[t.ID]; old != nil {
		l.dnsConfig, l.DNSPort, l.Live, l.Tracked = old.dnsConfig, old.DNSPort, old.Live, old.Tracked
	}
	s.locals[t.ID] = l
	return nil
}

// attachTimeout bounds how long a task waits for a namespace that keeps failing, or for the keys of an encrypted
// network.
const attachTimeout = 30 * time.Second

// Connect creates the task's namespace, connects it, and returns its path once that namespace, those of its networks
// and the host's are in the desired state. Errors in other namespaces do not matter. If many tasks wait at the same
// time, there is no limit for the wait in the queue: moving the task to another node would not be faster. For a task
// on the host's network it does nothing and returns "", and for one that shares another container's it returns that.
func (s *Syncer) Connect(ctx context.Context, t *api.Task) (string, error) {
	if path, shared := sharedNamespace(t); shared {
		return path, s.handOver(ctx, t, path)
	}
	path := s.NamespacePath(t.ID)
	if err := s.addLocal(t, path); err != nil {
		return "", err
	}
	places := []string{path, ""}
	for _, a := range t.NetworksAttachments {
		places = append(places, s.Self().NamespacePath(a.Network.ID))
	}
	if err := s.loop.wait(
		ctx, s.loop.Trigger(), attachTimeout, func(err error) bool { return !affects(err, places) }); err != nil {
		return path, err
	}
	if err := s.checkPolicy(t); err != nil {
		return path, err
	}
	if err := s.awaitEncryption(ctx, t); err != nil {
		return path, err
	}
	return path, s.handOver(ctx, t, path)
}

// sharedNamespace returns the namespace of a task that has none of its own, "" for the host's.
func sharedNamespace(t *api.Task) (path string, shared bool) {
	if t.OnNode != nil && t.OnNode.Namespace != "" {
		return t.OnNode.Namespace, true
	}
	return "", t.OnHost()
}

// Sync waits until the host's namespace has all that has changed before the call, or until ctx ends.
func (s *Syncer) Sync(ctx context.Context) error {
	return s.loop.wait(ctx, s.loop.Trigger(), syncTimeout, func(err error) bool { return !affects(err, []string{""}) })
}

// syncTimeout bounds how long Sync waits while changes of the host's namespace fail.
const syncTimeout = 2 * time.Second

// needsGateway reports whether the task gets an interface on the gateway bridge. Tasks without any network get none,
// and neither do those that have a way out by a bridge network.
// Tasks whose networks are all internal get one only if they publish a host port.
func needsGateway(t *api.Task) bool {
	if t.OnNone() || t.DefaultRoute() != nil {
		return false
	}
	internal := 0
	for _, a := range t.NetworksAttachments {
		switch {
		case a.Network.Spec.Ingress:
		case a.Network.Spec.Internal:
			internal++
		default:
			return true
		}
	}
	return internal == 0 || plan.HasHostPorts(t)
}

// SetLive sets whether the task's process runs and accepts traffic on its host ports.
func (s *Syncer) SetLive(taskID string, live bool) {
	s.mu.Lock()
	l := s.locals[taskID]
	changed := l != nil && l.Live != live
	if changed {
		l.Live = live
	}
	s.mu.Unlock()
	if changed {
		s.loop.Trigger()
	}
}

// Disconnect removes the task's name server, its namespace and its gateway address.
func (s *Syncer) Disconnect(ctx context.Context, taskID string) error {
	if task, found := policyOf(s.Desired(), taskID); found {
		if err := s.collect(ctx, []netpolicy.Task{task}); err != nil {
			s.cfg.Logger.Warn("failed to collect the denied connections of an ended task", "task", taskID, "error", err)
		}
	}
	if err := s.lockSteps(ctx); err != nil {
		return err
	}
	defer s.stepping.Release(1)
	s.mu.Lock()
	delete(s.locals, taskID)
	delete(s.selfManaged, s.NamespacePath(taskID))
	s.mu.Unlock()
	if err := s.cfg.Names.Drop(ctx, taskID); err != nil {
		// The name server closes by itself once the namespace is gone.
		s.cfg.Logger.Warn("failed to close a task's DNS server", "task", taskID, "error", err)
	}
	s.forget(s.NamespacePath(taskID)) // a new namespace may get the same path
	s.applied.deleted[s.NamespacePath(taskID)] = true
	if err := s.cfg.Namespaces.Delete(s.NamespacePath(taskID)); err != nil {
		return err
	}
	s.loop.Trigger()
	return s.addresses.free(taskID)
}

// Locals returns the tasks of this node that have a namespace, sorted by id.
func (s *Syncer) Locals() []plan.Local {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []plan.Local
	for _, id := range slices.Sorted(maps.Keys(s.locals)) {
		out = append(out, s.locals[id].Local)
	}
	return out
}
