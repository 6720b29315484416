package provision

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	docker "github.com/moby/moby/client"

	"shoal/control/orchestrate/localvolumes"
	"shoal/control/store"
)

// UninstallOptions describe the removal of a server. Snapshot is unused.
type UninstallOptions struct {
	UpgradeOptions
	// Host is an SSH destination.
	Host string
	// Force accepts that the cluster loses the node's volumes.
	Force bool
	// Drain drains a node through a manager, and waits until it is empty.
	Drain func(ctx context.Context, manager Daemon, n swarm.Node) error
	// State reads the cluster's state.
	State func(ctx context.Context) (*store.View, error)
	// Contexts returns the names of the Docker contexts that connect to a node.
	Contexts func(ctx context.Context, clusterID, nodeID string) ([]string, error)
	// MoveContext points a context at the manager to.Manager, which advertises addr.
	MoveContext func(ctx context.Context, name string, to Installed, addr string) error
}

// Uninstall removes a server from its cluster, and then removes the package. The volumes stay on the server.
func Uninstall(ctx context.Context, config Config, o UninstallOptions) error {
	return withUpgrader(ctx, config, o.UpgradeOptions, func(u *upgrader) error {
		srv, n, err := u.checkUninstall(ctx, o)
		if err == nil && n.ID != "" {
			err = u.useOtherManager(ctx, n, o)
		}
		if err != nil {
			return fmt.Errorf("nothing was changed:\n%w", err)
		}
		if n.ID != "" {
			err = u.removeMember(ctx, srv, n, o)
		}
		if err == nil {
			u.printf("%s: removing the package", srv)
			err = srv.runPackageManager(ctx, "uninstall")
		}
		if err != nil {
			return fmt.Errorf("%s: %w\nFix the cause, and run the same command again", srv, err)
		}
		u.printf("%s: Shoal is uninstalled. The server's volumes remain in /var/lib/shoal/volumes.", srv)
		return nil
	})
}

// checkUninstall connects to the server, and returns its node. The node is zero if an earlier run has removed it.
func (u *upgrader) checkUninstall(ctx context.Context, o UninstallOptions) (srv *server, n swarm.Node, err error) {
	if srv, err = parseDestination(o.Host); err != nil {
		return nil, n, err
	}
	u.printf("%s: checking the server", srv)
	if err = u.connect(ctx, srv); err != nil {
		saved, savedErr := u.Saved(u.cluster.ID)
		return nil, n, errors.Join(fmt.Errorf("%s: %w\n%s", srv, err, removalAdvice(u.cluster, saved, srv)), savedErr)
	}
	err = srv.readFacts(ctx)
	if err == nil && srv.running {
		err = poll(ctx, settleTimeout, func() error { return srv.readMembership(ctx) })
	}
	if err != nil {
		return nil, n, fmt.Errorf("%s: %w", srv, err)
	}
	if n, err = nodeOf(srv.facts, u.cluster); err != nil || n.ID == "" {
		return srv, n, err
	}
	v, err := o.State(ctx)
	if err == nil {
		err = checkLosses(localvolumes.LastCopies(v, n.ID), n, o.Force)
	}
	if err != nil && o.Force {
		u.printf("%s: WARNING: %v", srv, err)
		return srv, n, nil
	}
	return srv, n, err
}

// removalAdvice returns the commands that remove the node of an unreachable server. saved maps node IDs to SSH
// destinations.
func removalAdvice(c cluster, saved map[string]string, srv *server) string {
	const intro = "If the server is permanently lost, "
	nodes := slices.DeleteFunc(slices.Clone(c.nodes), func(n swarm.Node) bool {
		return saved[n.ID] != srv.destination && n.Status.Addr != srv.spec.Host &&
			!strings.EqualFold(nameOf(n), srv.spec.Host)
	})
	if len(nodes) != 1 {
		return intro + "find its node with netctl node ls, and run netctl node demote NODE and netctl node rm NODE"
	}
	n, demote := nodes[0], ""
	if isManager(n) {
		demote = "\n    netctl node demote " + n.ID
	}
	return fmt.Sprintf("%sremove its node %s, which is %s:%s\n    netctl node rm %s", intro, nameOf(n), n.Status.State,
		demote, n.ID)
}

// useOtherManager makes this command and the user's contexts independent of the node. It precedes the removal, so that
// an interrupted command can be repeated.
func (u *upgrader) useOtherManager(ctx context.Context, n swarm.Node, o UninstallOptions) error {
	contexts, err := o.Contexts(ctx, u.cluster.ID, n.ID)
	if err != nil || !isManager(n) && len(contexts) == 0 {
		return err
	}
	isOther := func(other swarm.Node) bool { return other.ID != n.ID && isManager(other) && checkReady(other) == nil }
	first := slices.IndexFunc(u.cluster.nodes, isOther)
	if first < 0 {
		return fmt.Errorf("%s is the only working manager: promote another node first. To delete the "+
			"cluster, run netctl swarm leave --force on the server, and remove the package shoal", nameOf(n))
	}
	manager := u.cluster.nodes[first]
	if err := u.connectAll(ctx, func(other swarm.Node) bool { return other.ID == manager.ID }); err != nil {
		if isManager(n) {
			return err
		}
		u.printf("WARNING: failed to point the context %s at a manager: %v", strings.Join(contexts, ", "), err)
		return nil
	}
	srv := u.servers[len(u.servers)-1]
	u.Cluster = srv.Daemon
	for _, name := range contexts {
		to := Installed{ClusterID: u.cluster.ID}
		err := u.grantAccess(ctx, placement{server: srv, manager: true}, &to)
		if err == nil {
			err = o.MoveContext(ctx, name, to, manager.Status.Addr)
		}
		if err != nil {
			u.printf("WARNING: failed to point the context %[1]s at node %[2]s: %[3]v\n"+
				"    Run netctl context update %[1]s --docker host=URL", name, nameOf(manager), err)
		}
	}
	return nil
}

// nodeOf returns the node of a server, which may have left the cluster during an interrupted run.
func nodeOf(f facts, c cluster) (swarm.Node, error) {
	switch {
	case f.isMember() && c.node(f.membership.NodeID).ID == "":
		return swarm.Node{}, errors.New("the server does not belong to the current cluster: select another context")
	case f.isMember():
		return c.node(f.membership.NodeID), nil
	case f.hasState:
		return swarm.Node{}, errors.New("the server's node is stopped, locked or excluded: start or unlock shoald, " +
			"or run netctl swarm leave --force on the server")
	}
	for _, n := range c.nodes {
		if n.Description.Hostname == f.hostname && n.Spec.Labels[labelUninstall] != "" {
			return n, nil
		}
	}
	return swarm.Node{}, nil
}

// labelUninstall marks a node before it leaves, so that a repeated run can find the node of the server.
const labelUninstall = "netctl.uninstall"

// checkLosses returns an error that names the data that the cluster loses with the node, if any.
func checkLosses(losses localvolumes.Losses, n swarm.Node, force bool) error {
	if len(losses) == 0 {
		return nil
	}
	const orForce = ", or add --force to leave them on the server"
	advice := "Run netctl node drain --move-volumes " + nameOf(n) + " or netctl volume move" + orForce
	standby := slices.IndexFunc(losses, func(l localvolumes.Loss) bool { return l.Standby != nil })
	if force {
		advice = "They leave the cluster with the server"
	} else if standby >= 0 {
		advice = fmt.Sprintf("Run netctl volume failover --standby %s %s and then netctl volume move%s",
			losses[standby].Standby.ID, losses[standby].Volume, orForce)
	}
	return fmt.Errorf("node %s has the only copy of these volumes: %s. %s", nameOf(n), losses, advice)
}

func (u *upgrader) removeMember(ctx context.Context, srv *server, n swarm.Node, o UninstallOptions) error {
	if srv.isMember() {
		u.printf("%s: draining node %s", srv, nameOf(n))
		if err := u.refresh(ctx); err != nil {
			return err
		}
		if err := o.Drain(ctx, u.Cluster, u.cluster.node(n.ID)); err != nil {
			return err
		}
		u.printf("%s: leaving the cluster", srv)
		if err := u.Cluster.dismiss(ctx, u.Timeout, srv); err != nil {
			return err
		}
	}
	return u.Cluster.removeNode(ctx, u.Timeout, n.ID)
}

// dismiss demotes a server's node, and makes it leave the cluster.
func (d Daemon) dismiss(ctx context.Context, timeout time.Duration, srv *server) error {
	err := d.editNode(ctx, timeout, srv.membership.NodeID, func(spec *swarm.NodeSpec) {
		spec.Role, spec.Labels[labelUninstall] = swarm.NodeRoleWorker, "true"
	})
	if err != nil {
		return err
	}
	// Without force, a manager leaves only after its demotion is complete.
	return poll(ctx, timeout, func() error {
		_, err := srv.Docker.SwarmLeave(ctx, docker.SwarmLeaveOptions{})
		return err
	})
}
