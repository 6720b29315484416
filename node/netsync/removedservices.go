package netsync

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/durable"
	"shoal/node/plan"
)

// lastServices remembers the services of local tasks with a policy or an outbound gateway. A removed service disappears
// from the assignments while its tasks are still stopping, and both must apply until they have stopped. A cache file
// covers a restart of the daemon in that time. Only the step uses the type.
type lastServices struct {
	path    string
	byID    map[string]*api.Service
	unsaved bool
}

// loadLastServices returns a usable value even with an error.
func loadLastServices(path string) (*lastServices, error) {
	l := &lastServices{path: path}
	err := durable.ReadJSON(path, &l.byID, func() error { return nil })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return &lastServices{path: path}, fmt.Errorf("read the services with a network policy: %w", err)
	}
	return l, nil
}

// update notes the current services of the local tasks, and returns the remembered services that no longer exist.
func (l *lastServices) update(in plan.Input) (removed map[string]*api.Service) {
	next := map[string]*api.Service{}
	// A network's default can depend on the stack of a service, which only the service object records.
	defaults := slices.ContainsFunc(in.Networks, func(n *api.Network) bool { return labels.HasAllow(n.Spec.Labels) })
	for _, local := range in.Local {
		id := local.Task.ServiceID
		at, exists := slices.BinarySearchFunc(in.Services, id,
			func(s *api.Service, id string) int { return cmp.Compare(s.ID, id) })
		switch {
		case exists &&
			(defaults || restricts(in.Services[at].Spec.Labels) || restricts(local.Task.ServiceLabels)):
			next[id] = in.Services[at]
		case !exists && l.byID[id] != nil:
			if removed == nil {
				removed = map[string]*api.Service{}
			}
			next[id], removed[id] = l.byID[id], l.byID[id]
		}
	}
	l.byID, l.unsaved = next, l.unsaved || !maps.Equal(l.byID, next)
	return removed
}

func restricts(set map[string]string) bool { return labels.HasAllow(set) || set[labels.Outbound] != "" }

func (l *lastServices) save() error {
	if !l.unsaved {
		return nil
	}
	raw, err := json.Marshal(l.byID)
	if err == nil {
		err = durable.WriteCache(l.path, raw)
	}
	if err != nil {
		return newNamespaceError(fmt.Errorf("save the services with a network policy: %w", err))
	}
	l.unsaved = false
	return nil
}
