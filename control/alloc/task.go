package alloc

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// maxTasks is the most tasks that one plan changes. It covers the tasks that one round of the leader creates.
const maxTasks = 2500

// needsAddresses reports whether Tasks has to plan the task.
func needsAddresses(t *api.Task) bool { return t.ShouldRun() && (isNew(t) || changesNetworks(t)) }

func isNew(t *api.Task) bool { return api.Rank(t.Status.State) < api.Rank(swarm.TaskStatePending) }

// Tasks assigns addresses to new tasks, in the order of creation and slot, and makes them pending. A task that cannot
// get them stays new, with the reason in its status. Tasks also changes the networks of running standalone containers,
// and grants the addresses of services.
func (a *Allocator) Tasks(now time.Time) []api.Op {
	tasks := take[*api.Task](a)
	slices.SortFunc(tasks, func(x, y *api.Task) int {
		return cmp.Or(x.CreatedAt.Compare(y.CreatedAt), cmp.Compare(x.Slot, y.Slot), cmp.Compare(x.ID, y.ID))
	})
	var ops []api.Op
	refused := map[version]error{} // if one task of a spec version gets no addresses, no other does
	for _, t := range tasks {
		if awaitsGrant(t) {
			a.todo[api.KindTask][t.ID] = true // until the grant is in the view
			if next := a.grant(t); next != nil {
				ops = append(ops, api.ForceUpdate(next))
			}
		}
		if !needsAddresses(t) {
			continue
		}
		if len(ops) >= maxTasks {
			a.todo[api.KindTask][t.ID] = true // the caller plans again after it has committed these
			continue
		}
		k := version{t.ServiceID, t.SpecVersion}
		next, err := (*api.Task)(nil), refused[k]
		if err == nil {
			next, err = a.allocateTask(now, t)
		}
		if err != nil && t.ServiceID != "" {
			refused[k] = err
		}
		if next == nil { // refused, or its service is gone
			a.todo[api.KindTask][t.ID] = true
		}
		switch {
		case err == nil, errors.Is(err, errBeingReleased):
		case isNew(t):
			next = refuse(now, t, err)
		default:
			next = new(*t)
			next.Attach.Err = err.Error()
		}
		if next != nil {
			ops = append(ops, api.ForceUpdate(next))
		}
	}
	return ops
}

// version identifies a version of a service's spec.
type version struct {
	serviceID string
	spec      swarm.Version
}

// refuse returns the task with the reason in its status, nil if the status already has that reason. Numbers in the
// text do not count: they change with every address, and thousands of tasks may wait.
func refuse(now time.Time, t *api.Task, reason error) *api.Task {
	if withoutNumbers(t.Status.Err) == withoutNumbers(reason.Error()) {
		return nil
	}
	c := *t
	c.Status.Timestamp = now
	c.Status.Message = "pending address allocation"
	c.Status.Err = reason.Error()
	return &c
}

func withoutNumbers(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsDigit(r) {
			return -1
		}
		return r
	}, text)
}

// allocateTask returns a copy of the task with its addresses. A new task becomes pending. allocateTask returns nil if
// the task's service is gone.
func (a *Allocator) allocateTask(now time.Time, t *api.Task) (*api.Task, error) {
	c := *t
	s := a.service(t.ServiceID)
	if t.ServiceID != "" {
		if s == nil {
			return nil, nil
		}
		if err := a.errors[api.KeyOf(s)]; err != nil {
			return nil, err
		}
		if t.SpecVersion == s.SpecVersion {
			c.Ports = s.Endpoint.Ports
		}
	}
	nets, err := a.networksOf(
		&api.Service{Service: swarm.Service{Spec: swarm.ServiceSpec{TaskTemplate: t.Spec}}}, c.NeedsIngress())
	if err != nil {
		return nil, err
	}
	c.NetworksAttachments = nil
	for _, n := range nets {
		if s != nil && s.LendsAddrs(&n.Network) && len(s.VirtualIPs(n.ID)) > 0 {
			c.ServiceAddrs.Networks = append(c.ServiceAddrs.Networks, n.ID)
			c.NetworksAttachments = append(c.NetworksAttachments,
				swarm.NetworkAttachment{Network: n.Network, Addresses: s.VirtualIPs(n.ID)})
			continue
		}
		attachment, err := a.attach(t, n)
		if err != nil {
			return nil, err
		}
		c.NetworksAttachments = append(c.NetworksAttachments, attachment)
	}
	for i := range c.NetworksAttachments {
		for _, p := range c.NetworksAttachments[i].Addresses {
			put(&a.given.addresses, address{c.NetworksAttachments[i].Network.ID, p.Addr()}, true)
		}
	}
	if isNew(t) {
		c.Status = swarm.TaskStatus{Timestamp: now, State: swarm.TaskStatePending, Message: "pending task scheduling"}
	}
	return &c, nil
}

// attach returns an attachment with an address of each family that the network has, or without any if the network is
// not managed here. A running container keeps the attachments that it has.
func (a *Allocator) attach(t *api.Task, n *api.Network) (swarm.NetworkAttachment, error) {
	i := slices.IndexFunc(t.NetworksAttachments, func(at swarm.NetworkAttachment) bool { return at.Network.ID == n.ID })
	if i >= 0 && !isNew(t) {
		return t.NetworksAttachments[i], nil
	}
	at := swarm.NetworkAttachment{Network: n.Network}
	if !managed(n) {
		return at, nil
	}
	for _, six := range a.poolsOf(n).families {
		addr, err := a.taskAddress(t, n, six)
		if err != nil {
			return at, err
		}
		at.Addresses = append(at.Addresses, addr)
	}
	return at, nil
}
