package dispatch

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// changeNetworks sets the networks of a running container's task to those of requested, and waits until the allocator
// has assigned the addresses. If the allocator fails, the task keeps its addresses.
func (t *leadership) changeNetworks(ctx context.Context, node *api.Node, requested *api.Task,
	networks []*api.Network) error {
	ctx, cancel := context.WithTimeout(ctx, attachWait)
	defer cancel()
	err := t.requestNetworks(ctx, node, requested, networks)
	for api.KindOf(err) == api.Conflict && ctx.Err() == nil { // the node has reported a status in the meantime
		err = t.requestNetworks(ctx, node, requested, networks)
	}
	if err != nil {
		return err
	}
	for {
		changed := t.cfg.Store.Changed(api.KindTask)
		task := t.cfg.Store.View().Task(requested.ID)
		switch {
		case task == nil || !task.Alive():
			return errExited()
		case task.HasRequestedNetworks():
			return nil
		case task.Attach.Err != "":
			return api.Errorf(api.Unavailable, "%s", task.Attach.Err)
		}
		select {
		case <-changed:
		case <-t.ctx.Done():
			return t.notLeader()
		case <-ctx.Done():
			return errNoAddress(task)
		}
	}
}

func errExited() error {
	return api.Errorf(api.Unavailable, "the container exited while its networks were changing: try again")
}

// requestNetworks stores the requested networks in the task's spec, where the allocator finds them.
func (t *leadership) requestNetworks(ctx context.Context, node *api.Node, requested *api.Task,
	networks []*api.Network) error {
	release, err := t.lockAttach(ctx, node)
	if err != nil {
		return err
	}
	defer release()
	view := t.cfg.Store.View()
	task := view.Task(requested.ID)
	if task == nil {
		return errExited()
	}
	sameTarget := func(a, b swarm.NetworkAttachmentConfig) bool { return a.Target == b.Target }
	if task.HasRequestedNetworks() && slices.EqualFunc(task.Spec.Networks, requested.Spec.Networks, sameTarget) {
		return nil
	}
	added := slices.DeleteFunc(slices.Clone(networks), func(n *api.Network) bool {
		return slices.Contains(api.KindNetwork.Info().UsedBy(task), n.ID)
	})
	if err := checkNetworkShare(view, node, task.ID, added); err != nil {
		return err
	}
	next := *task
	next.Spec.Networks, next.Attach = requested.Spec.Networks, requested.Attach
	return t.cfg.Propose(ctx, []api.Op{api.Update(&next)})
}
