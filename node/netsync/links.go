package netsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"shoal/dataplane/lb"
	"shoal/overlay/vxlan"
)

// applyOverlay applies the desired overlay. If only endpoints of other nodes have changed, it reads nothing: the next
// full step compares their forwarding entries with the kernel's.
func (s *Syncer) applyOverlay(ctx context.Context, desired vxlan.Desired, full bool) (err error) {
	full = full && s.thorough && s.suspects.any()
	before := s.applied.overlay
	if slices.ContainsFunc(desired.Sandboxes, func(b vxlan.Sandbox) bool { return s.applied.deleted[b.Namespace] }) {
		before = nil // a task has a new, empty namespace at the same path
	}
	clear(s.applied.deleted)
	only := before != nil && before.SameLinks(desired)
	same := only && slices.EqualFunc(before.Networks, desired.Networks, samePeers)
	s.changed = s.changed || !same
	if !full && same {
		*before = desired // the next comparison is fast with the same lists
		return nil
	}
	s.applied.overlay = nil
	followed := only && !full && s.updatePeers(ctx, before.Networks, desired.Networks) == nil
	if !followed {
		s.applied.inspectLinks = s.applied.inspectLinks || only || before == nil // it may make known links again
		err = s.compareOverlay(ctx, desired, before, full)
	}
	if err == nil {
		s.applied.overlay, s.applied.sandboxes = &desired, desired.Sandboxes
	}
	return err
}

// compareOverlay reads the overlay and corrects what differs from the desired state. A full step records the
// corrections that before requires too as repairs. An operation that only before requires is not drift: Disconnect
// deletes the namespace of an ended task between two steps, and the kernel then removes the task's interfaces.
func (s *Syncer) compareOverlay(ctx context.Context, desired vxlan.Desired, before *vxlan.Desired, full bool) error {
	actual, err := s.readUnverified(ctx, desired)
	if err != nil {
		return err
	}
	s.restoreChecksums(actual)
	errs := unread(actual, desired)
	if err := s.EncryptionError(); err != nil {
		actual.Unread[s.Self().WireGuardNamespace()] = err // no tunnel gets a new socket there
	}
	ops := vxlan.PlanAfter(s.applied.sandboxes, desired, actual)
	if full && before != nil && len(ops) > 0 {
		required := map[string]bool{}
		for _, op := range vxlan.Plan(*before, actual) {
			required[op.String()] = true
		}
		for _, op := range ops {
			if change := op.String(); required[change] {
				s.repairs.note(PartOverlay, "", change)
			}
		}
	}
	for _, op := range ops {
		if add, ok := op.(vxlan.AddNamespace); ok {
			s.forget(add.Path) // the new namespace is empty
		}
		if add, ok := op.(vxlan.AddSubinterface); ok {
			s.lan.created[add.LinkID] = time.Now().UnixNano()
		}
		for _, path := range vxlan.AffectedNamespaces(op) {
			delete(s.applied.verified, path)
		}
	}
	if err := s.cfg.Overlay.Apply(ctx, ops); err != nil {
		errs = append(errs, fmt.Errorf("update the overlay interfaces: %w", err))
	}
	return errors.Join(errs...)
}

// readUnverified is readOverlay, except that it reuses what it read earlier from a task's namespace if neither the
// namespace nor its desired state has changed. Starting a container therefore reads no other container's namespace. The
// caller removes the namespaces that it changes from s.applied.verified.
func (s *Syncer) readUnverified(ctx context.Context, desired vxlan.Desired) (vxlan.Actual, error) {
	verified := make(map[string]verifiedSandbox, len(desired.Sandboxes))
	toRead := desired
	toRead.Sandboxes = nil
	for _, sandbox := range desired.Sandboxes {
		v, ok := s.applied.verified[sandbox.Namespace]
		if ok && !s.suspects.has(sandbox.Namespace) && reflect.DeepEqual(v.desired, sandbox) {
			verified[sandbox.Namespace] = v
		} else {
			toRead.Sandboxes = append(toRead.Sandboxes, sandbox)
		}
	}
	s.applied.verified = verified
	actual, err := s.readOverlay(ctx, toRead)
	if err != nil {
		return actual, err
	}
	for path, v := range verified {
		actual.Namespaces[path] = v.actual
	}
	for _, sandbox := range toRead.Sandboxes {
		if namespace, exists := actual.Namespaces[sandbox.Namespace]; exists {
			verified[sandbox.Namespace] = verifiedSandbox{sandbox, namespace}
		}
	}
	return actual, nil
}

// readOverlay reads the kernel's state without the WireGuard namespace, which compareWireGuard reads.
func (s *Syncer) readOverlay(ctx context.Context, desired vxlan.Desired) (vxlan.Actual, error) {
	actual, err := s.cfg.Overlay.Read(ctx, desired)
	if err != nil {
		return actual, fmt.Errorf("read the overlay interfaces: %w", err)
	}
	delete(actual.Namespaces, s.Self().WireGuardNamespace())
	if delete(actual.Unread, s.Self().WireGuardNamespace()); actual.Unread == nil {
		actual.Unread = map[string]error{}
	}
	return actual, nil
}

// unread returns an error for each namespace that could not be read. The namespace of a network still has its old
// forwarding entries; that of a task has none.
func unread(actual vxlan.Actual, desired vxlan.Desired) (errs []error) {
	for _, path := range slices.Sorted(maps.Keys(actual.Unread)) {
		var networks []string
		for _, n := range desired.Networks {
			if n.Namespace == path {
				networks = append(networks, n.ID)
			}
		}
		errs = append(errs,
			newLaggingError(fmt.Errorf("read %s: %w", namespaceLabel(path), actual.Unread[path]), path, networks...))
	}
	return errs
}

// samePeers reports whether two networks have the same peers.
func samePeers(a, b vxlan.Network) bool {
	return lb.SameList(a.Peers, b.Peers) || slices.EqualFunc(a.Peers, b.Peers, (*vxlan.Peer).Equal)
}

// updatePeers changes the forwarding entries of the peers that differ. An error means that the kernel is not as the
// last step left it, such as without a tunnel: then the caller compares the whole overlay.
func (s *Syncer) updatePeers(ctx context.Context, before, desired []vxlan.Network) error {
	var ops []vxlan.Op
	for i, n := range desired {
		if !samePeers(before[i], n) {
			ops = append(ops, vxlan.PlanPeers(n, before[i].Peers)...)
		}
	}
	return s.cfg.Overlay.Apply(ctx, ops)
}
