package vxlan

import (
	"fmt"
	"slices"
	"strings"
)

// OpError is the error of one failed operation.
type OpError struct {
	Op  Op
	Err error
}

func (e *OpError) Error() string { return fmt.Sprintf("apply %q: %v", e.Op, e.Err) }

// Unwrap returns the cause.
func (e *OpError) Unwrap() error { return e.Err }

// AffectedNamespaces returns the namespaces that are incomplete if the operation fails.
func AffectedNamespaces(op Op) (paths []string) {
	for _, link := range op.changes() {
		path := link.Namespace
		if path == "" && (link.Name == OutboundLink || strings.HasPrefix(link.Name, prefixShim)) {
			path = link.Name // a task can start without a host device, so its failure is not one of the host
		}
		if !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths
}

// LeavesOldEntries reports whether the overlay namespace at path keeps sending by outdated entries if the operation
// fails. That is the case for the entries of a tunnel and for the deletion of a tunnel. It is not the case for
// operations that create a link, because without it nothing is sent, nor for a task's own port, which has no entries
// of other nodes.
func LeavesOldEntries(op Op) (path string, lags bool) {
	link := op.changes()[0]
	switch op.(type) {
	case DelNamespace:
		return link.Namespace, true
	case Set, Del, SetLink, DelLink:
		return link.Namespace, tunnelLink.MatchString(link.Name)
	}
	return "", false
}

// Failed collects the failed operations of a plan. The caller skips operations that depend on them and executes all
// others, so that a problem with one network or task does not affect the rest.
type Failed struct {
	objects map[LinkID]bool
	// incomplete has the namespaces in which any operation has failed.
	incomplete map[string]bool
	errs       []error
}

// Add records a failed operation.
func (f *Failed) Add(op Op, err error) {
	if f.objects == nil {
		f.objects, f.incomplete = map[LinkID]bool{}, map[string]bool{}
	}
	for _, path := range AffectedNamespaces(op) {
		f.incomplete[path] = true
	}
	f.errs = append(f.errs, &OpError{op, err})
	f.lose(op)
}

// lose notes what is not as later operations need it, because an operation was not executed.
func (f *Failed) lose(op Op) {
	switch o := op.(type) {
	case AddNamespace, AddBridge, AddVXLAN, AddWireGuard, AddSubinterface, SetLink:
		f.objects[op.changes()[0]] = true
	case AddVeth:
		f.objects[o.LinkID], f.objects[o.Peer] = true, true
	}
}

// Blocks reports whether an operation depends on a failed one. Then whatever depends on this operation does too. A
// socket in the WireGuard namespace depends on all that is planned there: without it, it could send in the clear.
func (f *Failed) Blocks(op Op) bool {
	if len(f.errs) == 0 {
		return false
	}
	add, _ := op.(AddVXLAN)
	blocked := add.Tunnel.Underlay != "" && f.incomplete[add.Tunnel.Underlay] ||
		slices.ContainsFunc(op.changes(), func(link LinkID) bool {
			return f.objects[link] || f.objects[LinkID{Namespace: link.Namespace}]
		})
	if blocked {
		f.lose(op)
	}
	return blocked
}

// Errs returns the failures, each an *OpError.
func (f *Failed) Errs() []error { return f.errs }
