package dispatch

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/store"
)

// attachWait bounds how long a node waits until a container has its addresses.
const attachWait = 10 * time.Second

// Attach connects a node's standalone container to networks. It creates a task that stands for the container,
// and returns once that task has its addresses and is assigned to the node. If the task exists, Attach sets its
// networks. Without a TaskID it only looks up the networks.
//
// A network that does not exist gives api.NotFound, one that only services may use api.Forbidden. If a new task gets no
// address, Attach deletes it and returns the reason. An existing task keeps the networks that it had.
func (d *Dispatcher) Attach(ctx context.Context, nodeID string, r api.AttachRequest) (api.AttachReply, error) {
	t, err := d.currentLeadership()
	if err != nil {
		return api.AttachReply{}, err
	}
	view := d.cfg.Store.View()
	node, err := member(view, nodeID)
	if err != nil {
		return api.AttachReply{}, err
	}
	if err := checkAttach(r); err != nil {
		t.logRejection(nodeID, err)
		return api.AttachReply{}, err
	}
	networks, err := attachable(view, node, r.Networks)
	for i := 0; i < len(networks) && err == nil; i++ {
		err = alloc.CheckStaticAddrs(networks[i], r.StaticAddrs[r.Networks[i].Target])
	}
	reply := replyOf(networks)
	reply.Version = view.Cluster().AgreedVersion().Managers
	if err != nil || r.TaskID == "" {
		return reply, err
	}
	requested := attachment(time.Now(), nodeID, networks, r)
	switch known := view.Task(r.TaskID); {
	case known == nil:
		err = d.createWithinShare(ctx, node, requested, networks)
	case !known.Standalone() || known.NodeID != nodeID:
		err = api.Errorf(api.Forbidden, "task %s is not a standalone container on node %s", r.TaskID, nodeID)
	case api.Rank(known.Status.State) >= api.Rank(swarm.TaskStateAssigned) && reply.Version >= api.AttachVersion:
		return reply, t.changeNetworks(ctx, node, requested, networks)
	}
	if err == nil {
		err = t.awaitAddresses(ctx, nodeID, r.TaskID)
	}
	return reply, err
}

// attachment returns the task that stands for a standalone container.
func attachment(now time.Time, nodeID string, networks []*api.Network, r api.AttachRequest) *api.Task {
	t := &api.Task{}
	t.ID, t.NodeID, t.CreatedAt, t.UpdatedAt = r.TaskID, nodeID, now, now
	t.Name, t.Labels = r.Name, map[string]string{}
	t.Spec.Runtime = swarm.RuntimeNetworkAttachment
	t.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: r.ContainerID}
	for i, n := range networks {
		t.Spec.Networks = append(t.Spec.Networks, swarm.NetworkAttachmentConfig{
			Target: n.ID, Aliases: r.Networks[i].Aliases, DriverOpts: r.Networks[i].DriverOpts})
		if addrs := r.StaticAddrs[r.Networks[i].Target]; len(addrs) > 0 {
			if t.Attach.StaticAddrs == nil {
				t.Attach.StaticAddrs = map[string][]netip.Addr{}
			}
			t.Attach.StaticAddrs[n.ID] = addrs
		}
	}
	t.DesiredState = swarm.TaskStateRunning
	t.Status = swarm.TaskStatus{Timestamp: now, State: swarm.TaskStateNew, Message: "created"}
	return t
}

// attachable looks up the networks. It returns an error if the node may not connect a standalone container to one
// of them.
func attachable(
	view *store.View,
	node *api.Node,
	refs []swarm.NetworkAttachmentConfig,
) (found []*api.Network, err error) {
	if len(refs) == 0 {
		return nil, api.Errorf(api.Invalid, "a standalone container must specify at least one network")
	}
	for _, ref := range refs {
		n, err := networkByRef(view, ref.Target)
		if err != nil {
			return nil, err
		}
		switch can, why := node.Capabilities.CanEncrypt(); {
		case slices.ContainsFunc(found, func(other *api.Network) bool { return other.ID == n.ID }):
			return nil, api.Errorf(api.Invalid, "network %s is specified twice", n.Spec.Name)
		case n.Predefined && len(refs) > 1:
			return nil, api.Errorf(api.Invalid, "a container on the %s network cannot connect to other networks",
				n.Spec.Name)
		case !n.Spec.Attachable && !n.Predefined:
			return nil, api.Errorf(api.Forbidden, "network %s is not manually attachable: only services can use it. "+
				"Create a network for standalone containers with docker network create -d overlay --attachable",
				n.Spec.Name)
		case api.Encrypted(&n.Network) && !can:
			return nil, api.Errorf(api.Forbidden, "network %s is encrypted, but node %s does not support "+
				"encryption: %s", n.Spec.Name, node.Description.Hostname, why)
		}
		found = append(found, n)
	}
	return found, nil
}

// lockAttach serializes the requests of a node, because each must count the tasks of the requests before it.
func (d *Dispatcher) lockAttach(ctx context.Context, node *api.Node) (release func(), err error) {
	if release, err = d.attaching.Acquire(ctx, node.ID, 1); err != nil {
		return nil, api.Errorf(api.Unavailable, "wait for other containers on node %s to connect: %v",
			node.Description.Hostname, err)
	}
	return release, nil
}

// createWithinShare creates the task unless the node has used up its share of addresses.
func (d *Dispatcher) createWithinShare(ctx context.Context, node *api.Node, task *api.Task,
	networks []*api.Network) error {
	release, err := d.lockAttach(ctx, node)
	if err != nil {
		return err
	}
	defer release()
	if err := checkShare(d.cfg.Store.View(), node, networks); err != nil {
		return err
	}
	return d.createAttachment(ctx, task, networks)
}

// standaloneMax is how many standalone containers of one node may run. Every manager has their tasks in memory.
const standaloneMax = 2000

// checkShare refuses a container if the node has standaloneMax already, or if they use half of the network's
// addresses: one node must not take the addresses from all others.
func checkShare(view *store.View, node *api.Node, networks []*api.Network) error {
	all := 0
	for _, t := range view.TasksByNode(node.ID) {
		if t.Standalone() {
			all++
		}
	}
	if all >= standaloneMax {
		return api.Errorf(api.Unavailable, "node %s has reached the limit of %d standalone containers: remove some, "+
			"or run them as a service", node.Description.Hostname, all)
	}
	return checkNetworkShare(view, node, "", networks)
}

// checkNetworkShare returns an error if the node's standalone containers, other than the one that runs as taskID, use
// half of the addresses of a network.
func checkNetworkShare(view *store.View, node *api.Node, taskID string, networks []*api.Network) error {
	for _, n := range networks {
		most := subnetSize(n) / 2
		if n.Predefined || most == 0 {
			continue
		}
		have := 0
		for _, t := range view.TasksByNode(node.ID) {
			if t.Standalone() && t.Alive() && t.ID != taskID &&
				slices.ContainsFunc(t.Spec.Networks,
					func(a swarm.NetworkAttachmentConfig) bool { return a.Target == n.ID }) {
				have++
			}
		}
		if have >= most {
			return api.Errorf(api.Unavailable, "node %s has %d standalone containers on network %s, and one node may "+
				"use at most half of a network's addresses: remove some containers, or create a network with a "+
				"larger --subnet", node.Description.Hostname, have, n.Spec.Name)
		}
	}
	return nil
}

// subnetSize returns the size of the network's smallest IPv4 subnet, 0 while it has none.
func subnetSize(n *api.Network) (least int) {
	if n.IPAMOptions == nil {
		return 0
	}
	for _, c := range n.IPAMOptions.Configs {
		if bits := 32 - c.Subnet.Bits(); c.Subnet.Addr().Is4() && (least == 0 || 1<<bits < least) {
			least = 1 << bits
		}
	}
	return least
}

// createAttachment creates the task. It also creates the predefined networks (such as host and bridge) among the
// task's networks that the store does not have yet.
func (d *Dispatcher) createAttachment(ctx context.Context, task *api.Task, networks []*api.Network) error {
	var ops []api.Op
	for _, n := range networks {
		if n.Predefined && d.cfg.Store.View().Network(n.ID) == nil {
			ops = append(ops, api.Create(n))
		}
	}
	err := d.cfg.Propose(ctx, append(slices.Clip(ops), api.Create(task)))
	if len(ops) > 0 && api.KindOf(err) == api.Conflict { // another request created the network at the same time
		err = d.cfg.Propose(ctx, []api.Op{api.Create(task)})
	}
	return err
}

// networkByRef finds a network by id, name or unique prefix of its id.
func networkByRef(view *store.View, ref string) (*api.Network, error) {
	if n := api.PredefinedNetwork(ref); n != nil {
		return n, nil
	}
	return store.Find[*api.Network](view, ref)
}

func replyOf(networks []*api.Network) (reply api.AttachReply) {
	for _, n := range networks {
		reply.Networks = append(reply.Networks, api.AttachedNetwork{ID: n.ID, Name: n.Spec.Name})
	}
	return reply
}

// awaitAddresses waits until the task has its addresses and is assigned to the node. If the task gets no address,
// awaitAddresses deletes it.
func (t *leadership) awaitAddresses(ctx context.Context, nodeID, taskID string) error {
	ctx, cancel := context.WithTimeout(ctx, attachWait)
	defer cancel()
	for {
		changed := t.cfg.Store.Changed(api.KindTask)
		task := t.cfg.Store.View().Task(taskID)
		switch {
		case task == nil:
			return api.Errorf(api.Unavailable,
				"the managers removed the container's task before it received an address")
		case api.Rank(task.Status.State) >= api.Rank(swarm.TaskStateAssigned):
			return nil
		case task.Status.Err != "":
			return t.undoAttach(ctx, nodeID, taskID, api.Errorf(api.Unavailable, "%s", task.Status.Err))
		}
		select {
		case <-changed:
		case <-t.ctx.Done():
			return t.notLeader()
		case <-ctx.Done():
			return t.undoAttach(ctx, nodeID, taskID, errNoAddress(task))
		}
	}
}

// errNoAddress returns the error for a task that waited attachWait for its addresses.
func errNoAddress(t *api.Task) error {
	if len(t.Attach.StaticAddrs) > 0 {
		return api.Errorf(api.Unavailable, "the container's static address was not released within %s because some "+
			"nodes have not confirmed the release: check docker node ls, and try again", attachWait)
	}
	return api.Errorf(api.Unavailable, "the container did not receive an address within %s", attachWait)
}

// undoAttach deletes the task that Attach has created, and returns reason. It does so even if ctx has ended.
func (t *leadership) undoAttach(ctx context.Context, nodeID, taskID string, reason error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), attachWait)
	defer cancel()
	if err := t.Detach(ctx, nodeID, api.DetachRequest{TaskID: taskID}); err != nil {
		t.cfg.Logger.Warn("failed to remove the task of a rejected container", "task", taskID, "error", err)
	}
	return reason
}

// Detach deletes the task that stands for a standalone container of the node. Nodes call it for a container that
// never ran, and for one that was removed.
func (d *Dispatcher) Detach(ctx context.Context, nodeID string, r api.DetachRequest) error {
	if _, err := d.currentLeadership(); err != nil {
		return err
	}
	task := d.cfg.Store.View().Task(r.TaskID)
	if task == nil {
		return nil
	}
	if !task.Standalone() || task.NodeID != nodeID {
		return api.Errorf(api.Forbidden, "task %s is not a standalone container on node %s", r.TaskID, nodeID)
	}
	return d.cfg.Propose(ctx, []api.Op{api.Delete(task)})
}
