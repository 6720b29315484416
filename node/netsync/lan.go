package netsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/internal/wait"
	"shoal/node/plan"
	"shoal/overlay/floating"
	"shoal/overlay/vxlan"
)

// Claims guards the addresses of tasks on macvlan and ipvlan networks. vrrp.Client implements it and documents the
// methods. Floating.Apply sends the claims to the process.
type Claims interface {
	SetClaims(claims []plan.Claim, contact time.Time)
	ClaimStatuses() ([]plan.ClaimStatus, error)
}

// lanState is what the syncer knows about the tasks on macvlan and ipvlan networks.
type lanState struct {
	// created contains the creation time of each subinterface. Only the step accesses created and conditions.
	created    map[vxlan.LinkID]int64
	conditions []api.Condition
	// claims contains the IDs of each task's claims, and blocked the tasks that lack a claim. Syncer.mu guards both.
	claims  map[string][]string
	blocked map[string]bool
}

const (
	// claimPoll is the time between two checks while a task waits for its addresses.
	claimPoll = 25 * time.Millisecond
	// conflictGrace is how long the previous task's namespace may respond after that task has ended.
	conflictGrace = 2 * time.Second
)

// LANReport returns the node's parents for macvlan and ipvlan networks.
func (s *Syncer) LANReport() api.LANReport { return s.Self().LANReport(s.cfg.Bridges()) }

// setClaims passes the guarded interfaces to the VRRP process.
func (s *Syncer) setClaims(out plan.Output) {
	if s.cfg.Claims == nil {
		return
	}
	var claims []plan.Claim
	byTask, created := map[string][]string{}, map[vxlan.LinkID]int64{}
	for _, sandbox := range out.Overlay.Sandboxes {
		for _, iface := range sandbox.Interfaces {
			t := s.plannedTask(sandbox.ID, iface)
			if t == nil {
				continue
			}
			at := vxlan.LinkID{Namespace: sandbox.Namespace, Name: iface.Name}
			created[at] = s.lan.created[at]
			c := plan.ClaimOf(t, sandbox, iface)
			c.ID = fmt.Sprintf("%s/%s/%d", t.ID, iface.Name, created[at])
			claims, byTask[t.ID] = append(claims, c), append(byTask[t.ID], c.ID)
		}
	}
	s.lan.created = created
	var contact time.Time
	if len(claims) > 0 {
		contact = s.lastContact()
	}
	s.cfg.Claims.SetClaims(claims, contact)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lan.claims = byTask
}

// plannedTask returns the task of a guarded interface, and nil for other interfaces.
func (s *Syncer) plannedTask(id string, iface vxlan.Interface) *api.Task {
	if iface.LAN == "" {
		return nil
	}
	i := slices.IndexFunc(s.planned.locals, func(l plan.Local) bool { return l.Task.ID == id })
	if i < 0 {
		return nil
	}
	return s.planned.locals[i].Task
}

// lastContact returns the latest time since which a majority of the managers has responded. The verdict of gossip would
// not do, because an isolated node suspects the others only slowly.
func (s *Syncer) lastContact() time.Time {
	_, _, nodes := s.cfg.Source.AssignedObjects()
	var times []time.Time
	for _, n := range nodes {
		switch {
		case !n.IsManager():
		case n.ID == s.Self().ID:
			times = append(times, time.Now())
		default:
			times = append(times, s.cfg.LastResponse(n.ID))
		}
	}
	if len(times) == 0 {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[(len(times)-1)/2]
}

// claimsOf returns whether a task holds all of its claims, and its first claim with a problem.
func (s *Syncer) claimsOf(taskID string, all []plan.ClaimStatus) (held bool, failing floating.ClaimStatus) {
	s.mu.Lock()
	ids := s.lan.claims[taskID]
	s.mu.Unlock()
	count := 0
	for _, status := range all {
		if !slices.Contains(ids, status.ID) {
			continue
		}
		if status.Held {
			count++
		}
		if failing.Problem == "" {
			failing = status.ClaimStatus
		}
	}
	return count > 0 && count == len(ids), failing
}

// checkLAN reports missing parents and the problems of claims. It also notes the tasks whose addresses the host must
// not route to them, because another machine may have these addresses.
func (s *Syncer) checkLAN() error {
	locals := slices.DeleteFunc(slices.Clone(s.planned.locals), func(l plan.Local) bool { return !plan.OnLAN(l.Task) })
	var statuses []plan.ClaimStatus
	var err error
	if len(locals) > 0 && s.cfg.Claims != nil {
		if statuses, err = s.cfg.Claims.ClaimStatuses(); err != nil {
			return newNamespaceError(fmt.Errorf("check the LAN addresses of tasks: %w", err))
		}
	}
	var found []api.Condition
	blocked := map[string]bool{}
	for _, l := range locals {
		name := plan.TaskName(l.Task)
		add := func(code api.ProblemCode, reason string) {
			found = append(found, api.Condition{Code: code, Object: name, Message: "task " + name + ": " + reason})
		}
		_, failing := s.claimsOf(l.Task.ID, statuses)
		blocked[l.Task.ID] = failing.Problem != "" && !failing.Held
		switch err := s.checkParents(l.Task); {
		case err != nil:
			add(problem.ParentMissing, err.Error())
		case failing.Problem == floating.InUse:
			add(problem.LANAddressInUse, failing.Reason)
		case failing.Problem == floating.Unverified:
			add(problem.LANGatewaySilent, failing.Reason)
		}
	}
	if !slices.Equal(found, s.lan.conditions) {
		s.lan.conditions = found
		s.cfg.Report("LAN", found)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lan.blocked = blocked
	return nil
}

func (s *Syncer) checkParents(t *api.Task) (err error) {
	for i := range t.NetworksAttachments {
		if n := &t.NetworksAttachments[i].Network; api.IsLAN(n) {
			err = cmp.Or(err, s.LANReport().CheckParent(n))
		}
	}
	return err
}

// AwaitLAN waits until a connected task may use its addresses on macvlan and ipvlan networks, and calls waiting when
// the reason for the wait changes. If another machine uses an address that is not the service's own, it returns an
// error instead, so that the replacement task receives another address.
func (s *Syncer) AwaitLAN(ctx context.Context, t *api.Task, waiting func(reason string)) error {
	if s.cfg.Claims == nil {
		return errors.New("this node does not support macvlan and ipvlan networks for services")
	}
	for began, reason := time.Now(), ""; ; {
		statuses, err := s.cfg.Claims.ClaimStatuses()
		held, failing := s.claimsOf(t.ID, statuses)
		switch lasts := time.Since(began) > conflictGrace; {
		case err == nil && held:
			s.mu.Lock()
			delete(s.lan.blocked, t.ID)
			s.mu.Unlock()
			return nil
		case !lasts:
		case failing.Problem == floating.InUse && !t.UsesServiceAddrs():
			return api.Errorf(api.Conflict, "%s: exclude the network's --ip-range from the DHCP range", failing.Reason)
		case failing.Reason != reason:
			reason = failing.Reason
			waiting(reason)
		}
		if err := wait.Sleep(ctx, max(claimPoll, min(time.Since(began)/40, floating.Interval))); err != nil {
			return err
		}
	}
}
