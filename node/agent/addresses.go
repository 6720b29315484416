package agent

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/plan"
)

// withholding returns the task without permission to use its service's addresses on the selected networks.
func withholding(t *api.Task, selects func(*swarm.Network) bool) *api.Task {
	if !t.ServiceAddrs.Granted {
		return t
	}
	out := *t
	out.ServiceAddrs.Granted, out.ServiceAddrs.Networks = false, nil
	for i := range t.NetworksAttachments {
		if n := &t.NetworksAttachments[i].Network; slices.Contains(t.ServiceAddrs.Networks, n.ID) && selects(n) {
			out.ServiceAddrs.Networks = append(out.ServiceAddrs.Networks, n.ID)
		}
	}
	return &out
}

func anyNetwork(*swarm.Network) bool { return true }

// takeAddresses connects a task to the networks on which another task or machine may have had its addresses. It returns
// false if the task cannot start now.
func (w *taskRunner) takeAddresses(ctx context.Context, t *api.Task) bool {
	if !t.UsesServiceAddrs() && !plan.OnLAN(t) {
		return true
	}
	if t.UsesServiceAddrs() && !t.ServiceAddrs.Granted {
		w.wait(ctx)
		return false
	}
	err := w.interruptible(ctx, func(ctx context.Context) error {
		// While an earlier task still responds on the LAN, it also keeps its clients on overlay networks.
		if plan.OnLAN(t) {
			if err := w.joinLAN(ctx, t); err != nil {
				return err
			}
		}
		w.publishing.Lock()
		state := w.published
		w.publishing.Unlock()
		w.publish(t, state)
		if _, err := w.a.cfg.Network.Connect(ctx, t); err != nil {
			return err
		}
		if missing := w.awaitApplied(ctx); len(missing) > 0 && ctx.Err() == nil {
			w.a.cfg.Logger.Warn("failed to confirm that all nodes route a service's address to its new task, starting "+
				"the task anyway", "task", w.id, "silent", missing)
		}
		return nil
	})
	switch {
	case ctx.Err() != nil || w.unwanted():
		return false
	case err != nil:
		w.fail(swarm.TaskStateRejected, fmt.Errorf("take the addresses of task %s: %w", t.ID, err))
	}
	return err == nil
}

func (w *taskRunner) joinLAN(ctx context.Context, t *api.Task) error {
	onlyLAN := withholding(t, func(n *swarm.Network) bool { return !api.IsLAN(n) })
	if _, err := w.a.cfg.Network.Connect(ctx, onlyLAN); err != nil {
		return err
	}
	return w.a.cfg.Network.AwaitLAN(ctx, t, func(reason string) {
		w.update(func(st *swarm.TaskStatus) { st.Message, st.Err = "waiting for its address", reason })
	})
}
