package netsync

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/overlay/vxlan"
)

// hostNamespace stands for the host's namespace in lists of network ids. Only records of this node's tasks with host
// ports matter there.
const hostNamespace = ""

// namespaceError is an error that affects only some namespaces.
type namespaceError struct {
	namespaces []string
	// laggingNetworks lists the networks (or hostNamespace) for which these namespaces may still use older endpoint
	// records.
	laggingNetworks []string
	err             error
}

func (t *namespaceError) Error() string { return t.err.Error() }

func (t *namespaceError) Unwrap() error { return t.err }

// newNamespaceError marks an error as limited to some namespaces where nothing depends on endpoint records. Without a
// namespace, no task is affected.
func newNamespaceError(err error, namespaces ...string) error {
	if err == nil {
		return nil
	}
	return &namespaceError{namespaces: namespaces, err: err}
}

// newLaggingError marks an error as limited to one namespace, which may still send by older endpoint records of the
// given networks.
func newLaggingError(err error, namespace string, networks ...string) error {
	return &namespaceError{namespaces: []string{namespace}, laggingNetworks: networks, err: err}
}

// eachError calls f for each of the joined errors: a *namespaceError, a *vxlan.OpError, or an error without a location.
// Each error is looked at itself here and in f, hence any(err): errors.As would look at what it wraps, too.
func eachError(err error, f func(error)) {
	switch e := any(err).(type) {
	case nil:
	case *namespaceError, *vxlan.OpError:
		f(err)
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			eachError(inner, f)
		}
	default:
		if inner := errors.Unwrap(err); inner != nil {
			eachError(inner, f)
		} else {
			f(err)
		}
	}
}

// namespacesOf returns the namespaces that an error given by eachError affects. If it has no location, known is false.
func namespacesOf(err error) (paths []string, known bool) {
	switch e := any(err).(type) {
	case *namespaceError:
		return e.namespaces, true
	case *vxlan.OpError:
		return vxlan.AffectedNamespaces(e.Op), true
	}
	return nil, false
}

// affects reports whether an error of a step affects one of the namespaces. An error without a location affects all
// of them.
func affects(err error, namespaces []string) (yes bool) {
	eachError(err, func(err error) {
		at, known := namespacesOf(err)
		yes = yes || !known || slices.ContainsFunc(at, func(ns string) bool { return slices.Contains(namespaces, ns) })
	})
	return yes
}

// laggingNetworks lists the networks (or hostNamespace) whose newest endpoint records are not applied everywhere, after
// a step that ended with err. known is false if that may be all networks. A network that is no longer desired is listed
// by the name of its namespace.
func laggingNetworks(err error, desired vxlan.Desired) (networks []string, known bool) {
	ids, found := map[string]string{}, map[string]bool{}
	for _, n := range desired.Networks {
		ids[n.Namespace] = n.ID
	}
	known = true
	eachError(err, func(err error) {
		switch e := any(err).(type) {
		case *namespaceError:
			for _, id := range e.laggingNetworks {
				found[id] = true
			}
		case *vxlan.OpError:
			path, lags := vxlan.LeavesOldEntries(e.Op)
			switch {
			case lags && ids[path] != "":
				found[ids[path]] = true
			case lags:
				found[filepath.Base(path)] = true
			}
		default:
			known = false
		}
	})
	return slices.Sorted(maps.Keys(found)), known
}

// sendsTo lists the networks that the balancer of a namespace sends into. For a task these are its networks except
// the ingress network, where tasks are no clients. For the ingress namespace it is the ingress network.
func sendsTo(desired vxlan.Desired, namespace string) (networks []string) {
	ingress := map[string]bool{}
	for _, n := range desired.Networks {
		ingress[n.ID] = n.Balancer != nil
		if n.Namespace == namespace {
			networks = append(networks, n.ID)
		}
	}
	for _, s := range desired.Sandboxes {
		if s.Namespace != namespace {
			continue
		}
		for _, iface := range s.Interfaces {
			if iface.NetworkID != "" && !ingress[iface.NetworkID] {
				networks = append(networks, iface.NetworkID)
			}
		}
	}
	return networks
}

// conditions returns the errors of a step as text, by the namespace that they affect.
func conditions(err error) map[string]string {
	out := map[string]string{}
	eachError(err, func(err error) {
		where := "the network"
		if at, _ := namespacesOf(err); len(at) > 0 {
			where = namespaceLabel(at[0])
		}
		if out[where] != "" {
			out[where] += "; "
		}
		out[where] += strings.ReplaceAll(err.Error(), "\n", "; ")
	})
	return out
}

// reportAfter is the number of failed steps in a row after which reportConditions reports a namespace. Many failures
// are gone in the next step.
const reportAfter = 3

// reportConditions logs each namespace once when its steps keep failing, and again when it has recovered, and passes
// the current list to Report. Status and Drift show the same later.
func (s *Syncer) reportConditions(err error) {
	now, changed := conditions(err), false
	for where, why := range now {
		s.failing[where]++
		if s.failing[where] == reportAfter {
			s.cfg.Logger.Warn("failed to configure a network namespace, retrying; other namespaces are not affected",
				"namespace", where, "error", why)
			changed = true
		}
	}
	for where, times := range s.failing {
		if now[where] != "" {
			continue
		}
		delete(s.failing, where)
		if times >= reportAfter {
			s.cfg.Logger.Info("configured a network namespace that had failed before", "namespace", where)
			changed = true
		}
	}
	if !changed {
		return
	}
	var found []api.Condition
	for _, where := range slices.Sorted(maps.Keys(now)) {
		if s.failing[where] >= reportAfter {
			found = append(found, api.Condition{Code: problem.NetworkSetupFailed, Object: where,
				Message: fmt.Sprintf("failed to configure %s: %s", where, now[where])})
		}
	}
	s.cfg.Report("network", found)
}
