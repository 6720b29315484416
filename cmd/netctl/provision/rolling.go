package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	docker "github.com/moby/moby/client"

	"shoal/cmd/netctl/client"
	"shoal/internal/wait"
)

// stableFor is how long a node must stay healthy before the next node follows. It exceeds the time in which the leader
// notices a lost node.
const stableFor = 4 * time.Second

// rank orders the nodes: first those that are already out of service, then workers, managers and the leader. A
// rollback starts with the managers, so that it passes through the same mixed versions as an upgrade.
func rank(n swarm.Node, rollback bool) int {
	switch {
	case checkReady(n) != nil:
		return 0
	case !isManager(n) && !rollback:
		return 1
	case !isManager(n):
		return 4
	case n.ManagerStatus.Leader:
		return 3
	}
	return 2
}

// replaceAll changes the version of one node at a time, and stops at the first failure.
func (u *upgrader) replaceAll(ctx context.Context, rollback bool) error {
	id := u.servers[0].upgradeID
	target := func(*server) string { return u.release.version }
	if rollback {
		id, target = u.cluster.upgradeID(), func(s *server) string { return s.previous }
	}
	order := func(s *server) int {
		r := rank(u.cluster.node(s.membership.NodeID), rollback)
		if r > 0 && s.version != target(s) { // an interrupted run may not have verified its last node
			return r + 10
		}
		return r
	}
	for left := slices.Clone(u.servers); len(left) > 0; left = left[1:] {
		err := poll(ctx, u.Timeout, func() error { return u.refresh(ctx) })
		if err != nil {
			return err
		}
		if u.cluster.upgradeID() != id {
			return errors.New("another netctl upgrade has changed the cluster in the meantime")
		}
		slices.SortStableFunc(left, func(a, b *server) int { return order(a) - order(b) })
		if err := u.replace(ctx, left[0], target(left[0]), rollback); err != nil {
			return fmt.Errorf("%s: %w", left[0], err)
		}
	}
	return nil
}

func (u *upgrader) refresh(ctx context.Context) error {
	c, err := u.Cluster.readCluster(ctx)
	if err == nil {
		u.cluster = c
	}
	return err
}

// replace installs a version on one node. If the node does not become healthy, it returns to its former version,
// unless that could lose data.
func (u *upgrader) replace(ctx context.Context, srv *server, version string, rollback bool) error {
	u.observeFromAnotherManager(srv)
	if !srv.running {
		u.printf("%s: shoald is not running, and will be started", srv)
	}
	if srv.version == version {
		u.printf("%s: already has %s", srv, version)
		return u.installAndVerify(ctx, srv, nil, nil)
	}
	if err := poll(ctx, u.Timeout, func() error { return u.checkOthers(ctx, srv) }); err != nil {
		return fmt.Errorf("not changed, because %w", err)
	}
	files := []string{srv.packageName(version)}
	var before serviceVersions // a rollback must work while services are failing
	if !rollback {
		var err error
		if files, err = u.release.filesFor(srv.facts); err != nil {
			return err
		}
		services, err := u.listServices(ctx)
		if err != nil {
			return err
		}
		before = completeVersions(services)
	}
	u.printf("%s: installing %s", srv, version)
	failure := u.installAndVerify(ctx, srv, files, before)
	if failure == nil {
		u.printf("%s: healthy", srv)
		return nil
	}
	if ctx.Err() != nil {
		return failure
	}
	former := cmp.Or(srv.version, srv.previous)
	if u.irreversible && isManager(u.cluster.node(srv.membership.NodeID)) {
		return fmt.Errorf("%w\nThe manager was not restored, because %s could lose what the new version has stored. "+
			"To accept that, install /var/cache/shoal/%s on the server", failure, former, srv.packageName(former))
	}
	u.printf("%s: failed, restoring %s", srv, former)
	if err := u.installAndVerify(ctx, srv, []string{srv.packageName(former)}, nil); err != nil {
		return fmt.Errorf("%w\nRestoring %s also failed: %w", failure, former, err)
	}
	return fmt.Errorf("%w\nThe node runs %s again", failure, former)
}

// observeFromAnotherManager avoids reading the cluster's state from the node that restarts, if there is a choice.
func (u *upgrader) observeFromAnotherManager(restarting *server) {
	for _, srv := range u.servers {
		if n := u.cluster.node(srv.membership.NodeID); isManager(n) && checkReady(n) == nil {
			u.Cluster = srv.Daemon
			if srv != restarting {
				return
			}
		}
	}
}

// checkOthers allows restarting a healthy node only while all nodes are healthy, which protects the quorum.
func (u *upgrader) checkOthers(ctx context.Context, srv *server) error {
	if err := u.refresh(ctx); err != nil || checkReady(u.cluster.node(srv.membership.NodeID)) != nil {
		return err
	}
	for _, n := range u.cluster.nodes {
		if err := checkReady(n); err != nil && !slices.Contains(u.skipped, n.ID) {
			return err
		}
	}
	return nil
}

func (u *upgrader) installAndVerify(ctx context.Context, srv *server, files []string, before serviceVersions) error {
	return srv.install(ctx, files, u.Timeout, func(ctx context.Context) error {
		if err := u.checkHealth(ctx, srv, before); err != nil || len(files) == 0 {
			return err
		}
		restarts, err := srv.run(ctx, "restarts")
		if err = errors.Join(err, wait.Sleep(ctx, stableFor)); err != nil {
			return err
		}
		if now, err := srv.run(ctx, "restarts"); err != nil || now != restarts {
			return cmp.Or(err, errCrashing)
		}
		return u.checkHealth(ctx, srv, before)
	})
}

// checkHealth makes the checks of a manual upgrade, and unlocks a locked manager.
func (u *upgrader) checkHealth(ctx context.Context, srv *server, before serviceVersions) error {
	info, err := srv.info(ctx)
	if err == nil && info.Swarm.LocalNodeState == swarm.LocalNodeStateLocked {
		if _, err := srv.Docker.SwarmUnlock(ctx, docker.SwarmUnlockOptions{Key: u.unlockKey}); err != nil {
			return fmt.Errorf("cannot unlock the manager: %w", err)
		}
		info, err = srv.info(ctx)
	}
	switch {
	case err != nil:
		return fmt.Errorf("shoald does not respond: %w", err)
	case info.Swarm.LocalNodeState != swarm.LocalNodeStateActive || info.Swarm.Error != "":
		return fmt.Errorf("the node reports: %s", cmp.Or(info.Swarm.Error, string(info.Swarm.LocalNodeState)))
	}
	if err := u.refresh(ctx); err != nil {
		return err
	}
	n := u.cluster.node(srv.membership.NodeID)
	if err := checkReady(n); err != nil {
		return err
	}
	// With shoal-docker, the server version has a prefix, and a dot in place of the plus sign.
	dotted := strings.NewReplacer("+", ".").Replace
	if !strings.HasSuffix(dotted(info.ServerVersion), dotted(n.Description.Engine.EngineVersion)) {
		return errors.New("the restarted daemon has not reported to the leader")
	}
	if isManager(n) {
		if _, err := srv.readCluster(ctx); err != nil { // it fails until the manager has caught up
			return err
		}
	}
	drift, err := client.Drift.Call(ctx, srv.Shoal, nil)
	drift.Differences = slices.DeleteFunc(drift.Differences,
		func(d string) bool { return slices.Contains(srv.drift, d) })
	switch {
	case err != nil:
		return fmt.Errorf("cannot check the node's network: %w", err)
	case len(drift.Differences) > 0:
		return fmt.Errorf("netctl drift reports: %s", cmp.Or(drift.Loop.Err, drift.Differences[0]))
	case len(before) == 0:
		return nil
	}
	now, err := u.listServices(ctx)
	return cmp.Or(err, checkServices(before, now))
}

func (u *upgrader) listServices(ctx context.Context) ([]swarm.Service, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	list, err := u.Cluster.Docker.ServiceList(ctx, docker.ServiceListOptions{Status: true})
	return list.Items, err
}

// serviceVersions maps the IDs of services to their versions.
type serviceVersions map[string]swarm.Version

func isComplete(s swarm.Service) bool {
	return s.ServiceStatus == nil || s.ServiceStatus.RunningTasks >= s.ServiceStatus.DesiredTasks
}

// completeVersions returns the services that have all their tasks, without jobs.
func completeVersions(services []swarm.Service) serviceVersions {
	versions := serviceVersions{}
	for _, s := range services {
		if isComplete(s) && s.Spec.Mode.ReplicatedJob == nil && s.Spec.Mode.GlobalJob == nil {
			versions[s.ID] = s.Version
		}
	}
	return versions
}

// checkServices fails if a service has lost tasks. It ignores services that were changed in the meantime.
func checkServices(before serviceVersions, now []swarm.Service) error {
	for _, s := range now {
		if version, was := before[s.ID]; was && version == s.Version && !isComplete(s) {
			return fmt.Errorf("service %s runs only %d of %d tasks", s.Spec.Name, s.ServiceStatus.RunningTasks,
				s.ServiceStatus.DesiredTasks)
		}
	}
	return nil
}
