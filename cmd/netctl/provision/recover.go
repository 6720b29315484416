package provision

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	docker "github.com/moby/moby/client"

	"shoal/cmd/netctl/client"
	"shoal/control/api/labels"
)

// prepareStandby turns on the standby manager if the server is about to become the second of two managers. A cluster
// that cannot have a standby manager gets a worker instead, unless the user has requested two managers.
func (in *installer) prepareStandby(ctx context.Context, p *placement) error {
	joinsAsManager := func(other placement) bool { return other.manager && !other.isMember() }
	if in.Cluster == nil || in.Replace || !joinsAsManager(*p) || slices.ContainsFunc(in.plan, func(o placement) bool {
		return o.server != p.server && joinsAsManager(o)
	}) {
		return nil
	}
	c, err := in.Cluster.readCluster(ctx)
	if err != nil || c.countManagers() != 1 {
		return err
	}
	isTooOld := func(n swarm.Node) bool { return protocolOf(n) < labels.StandbyManagerVersion }
	if slices.ContainsFunc(c.nodes, isTooOld) || c.upgradeID() != "" ||
		labels.Value(c.Spec.Labels, labels.StandbyManager) == labels.Off {
		p.manager = in.Managers > 0
		return nil
	}
	return in.Cluster.editLabels(ctx, func(set map[string]string) { set[labels.StandbyManager] = labels.On })
}

func (c cluster) countManagers() (count int) {
	for _, n := range c.nodes {
		if isManager(n) {
			count++
		}
	}
	return count
}

// isStandby reports whether a node is the standby manager, without which the cluster keeps its quorum.
func (c cluster) isStandby(n swarm.Node) bool {
	return labels.AllowsStandbyManager(c.Spec.Labels) && c.countManagers() == 2 && n.ManagerStatus != nil &&
		!n.ManagerStatus.Leader
}

// describeStandbyManager tells the user about the recovery before it is needed.
func (in *installer) describeStandbyManager(c cluster) {
	for _, p := range in.plan {
		if c.isStandby(c.node(p.membership.NodeID)) {
			in.printf("%s is the standby manager. If the other manager is lost, run netctl install --recover %s.",
				p.hostname, p.destination)
		}
	}
}

// recoverCluster makes the only server the only manager of its cluster, and finds the volumes of the lost nodes.
func (in *installer) recoverCluster(ctx context.Context) (Installed, error) {
	if err := in.checkRecovery(ctx); err != nil {
		return Installed{}, fmt.Errorf("no server was changed:\n%w", err)
	}
	srv := in.servers[0]
	in.Cluster = &srv.Daemon
	former, err := srv.otherManagers(ctx)
	if err != nil {
		return Installed{}, fmt.Errorf("%s: %w", srv, err)
	}
	if len(former) > 0 || srv.membership.Error != "" { // otherwise, an earlier run has done this
		in.printf("%s: becoming the only manager", srv)
		// The manager rejects the request until it has missed its leader, and while the cluster has a quorum.
		request := docker.SwarmInitOptions{ListenAddr: "0.0.0.0:" + controlPort, ForceNewCluster: true}
		err := poll(ctx, requestTimeout, func() error {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleTimeout)
			defer cancel()
			_, err := srv.Docker.SwarmInit(ctx, request)
			return err
		})
		if err != nil {
			return Installed{}, fmt.Errorf("%s: %w", srv, err)
		}
	}
	result, err := in.finishRecovery(ctx, srv, former)
	if err != nil {
		return result, fmt.Errorf("%s: %w\nFix the cause, and run the same command again", srv, err)
	}
	return result, nil
}

// otherManagers returns node IDs. Without a leader, they are from the last known state.
func (s *server) otherManagers(ctx context.Context) (ids []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	nodes, err := s.Docker.NodeList(ctx, docker.NodeListOptions{})
	for _, n := range nodes.Items {
		if isManager(n) && n.ID != s.membership.NodeID {
			ids = append(ids, n.ID)
		}
	}
	return ids, err
}

func (in *installer) checkRecovery(ctx context.Context) error {
	if err := in.connectAll(ctx); err != nil {
		return err
	}
	srv := in.servers[0]
	if err := srv.readFacts(ctx); err != nil {
		return fmt.Errorf("%s: %w", srv, err)
	}
	if !srv.running {
		return fmt.Errorf("%s: shoald is not running: run systemctl start shoald on the server", srv)
	}
	err := poll(ctx, requestTimeout, func() error {
		err := srv.readMembership(ctx)
		if err == nil && srv.membership.ControlAvailable && srv.membership.Cluster == nil {
			return errors.New("the manager has not loaded the cluster's state: run netctl info on the server")
		}
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", srv, err)
	case srv.membership.LocalNodeState == swarm.LocalNodeStateLocked:
		return fmt.Errorf("%s: the manager is locked: run netctl swarm unlock on the server", srv)
	case srv.membership.LocalNodeState == swarm.LocalNodeStateError:
		return fmt.Errorf("%s: the node reports an error: %s", srv, srv.membership.Error)
	case !srv.membership.ControlAvailable:
		return fmt.Errorf("%s: the server is not a manager, so it does not have the cluster's state: select a "+
			"manager, or restore a snapshot with --restore", srv)
	}
	return in.Accept(srv.membership.Cluster.ID)
}

// finishRecovery waits until the former managers are down, because a failover requires that.
func (in *installer) finishRecovery(ctx context.Context, srv *server, former []string) (result Installed, err error) {
	for _, id := range former { // --replace gives a rebuilt server its role again, and a repeated run finds the nodes
		err = errors.Join(err, srv.editNode(context.WithoutCancel(ctx), requestTimeout, id, func(spec *swarm.NodeSpec) {
			spec.Labels[labelReplacedRole] = string(swarm.NodeRoleManager)
		}))
	}
	if err != nil {
		return result, err
	}
	in.printf("%s: waiting until the lost nodes are down", srv)
	var c cluster
	var running error
	err = poll(ctx, 2*requestTimeout, func() (err error) {
		if c, err = srv.readCluster(ctx); err != nil {
			return err
		}
		running = nil
		for _, n := range c.nodes {
			if wasManager(n) && !isManager(n) && n.Status.State != swarm.NodeStateDown {
				running = fmt.Errorf("node %s is not down, so its volumes do not fail over", nameOf(n))
			}
		}
		return errors.Join(running, checkReady(c.node(srv.membership.NodeID)))
	})
	if err != nil && (running == nil || ctx.Err() != nil) {
		return result, err
	}
	if running != nil {
		in.printf("WARNING: %v", running)
	}
	copies, err := client.VolumeCopies.Call(ctx, srv.Shoal, url.Values{"standbys": {"1"}})
	if err != nil {
		return result, fmt.Errorf("cannot list the volumes of the lost nodes: %w", err)
	}
	result = Installed{ClusterID: c.ID, Nodes: len(c.nodes), Managers: c.countManagers(),
		Servers: map[string]string{srv.membership.NodeID: srv.destination}}
	for _, n := range c.nodes {
		if n.Status.State == swarm.NodeStateDown && wasManager(n) {
			result.Lost = append(result.Lost, recoverable(copies, n.ID, "")...)
		}
	}
	return result, in.grantAccess(ctx, placement{server: srv, manager: true}, &result)
}
