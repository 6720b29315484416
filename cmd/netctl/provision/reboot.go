package provision

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/wait"
)

// reconnectPause is the time between two attempts to reach a rebooting server. "ufw limit" rejects a client that opens
// six connections in 30 seconds.
const reconnectPause = 6 * time.Second

// rebootRecord is what a server remembers of an unfinished Reboot that has reached it.
type rebootRecord struct {
	// Nodes identifies the command by the IDs of its nodes.
	Nodes []string
	// Services is the result of completeVersions from before the server rebooted.
	Services serviceVersions
}

// Reboot reboots the named nodes, or all nodes, one at a time. Without force, it never takes away the quorum. It
// continues an unfinished run for the same nodes.
func Reboot(ctx context.Context, config Config, o UpgradeOptions, names []string, force bool) error {
	return withUpgrader(ctx, config, o, func(u *upgrader) error {
		ids, err := planReboot(u.cluster, names, force)
		var rebooted map[string]rebootRecord
		if err == nil {
			rebooted, err = u.prepareReboot(ctx, ids)
		}
		if err != nil {
			return fmt.Errorf("no node was rebooted:\n%w", err)
		}
		selected := slices.DeleteFunc(slices.Clone(u.servers),
			func(s *server) bool { return !slices.Contains(ids, s.membership.NodeID) })
		order := func(s *server) int {
			r := rank(u.cluster.node(s.membership.NodeID), false)
			if _, done := rebooted[s.membership.NodeID]; !done { // the earlier run may not have verified its last node
				return r + 10
			}
			return r
		}
		for left := slices.Clone(selected); len(left) > 0; left = left[1:] {
			slices.SortStableFunc(left, func(a, b *server) int { return order(a) - order(b) })
			srv := left[0]
			u.observeFromAnotherManager(srv)
			record, done := rebooted[srv.membership.NodeID]
			if done {
				u.printf("%s: already rebooted by an unfinished run of this command", srv)
			} else {
				record, err = u.reboot(ctx, srv, ids)
			}
			if err == nil {
				err = u.awaitBoot(ctx, srv, record.Services)
			}
			if err != nil {
				return fmt.Errorf("%s: %w\nThe remaining nodes were not rebooted. To continue, run the same command "+
					"again", srv, err)
			}
		}
		err = each(selected, func(srv *server) error {
			_, err := srv.run(ctx, "forget_reboot")
			return err
		})
		if err != nil {
			return fmt.Errorf("all nodes were rebooted, but the next run would skip some of them:\n%w", err)
		}
		u.printf("Rebooted nodes: %d.", len(ids))
		return nil
	})
}

// prepareReboot connects to the servers, and returns the records of the nodes that an unfinished run has rebooted, by
// ID. Only these nodes may be down, for example because they are still locked.
func (u *upgrader) prepareReboot(ctx context.Context, ids []string) (map[string]rebootRecord, error) {
	// The other managers report the cluster's state while a manager reboots.
	errs := []error{u.connectAll(ctx, func(n swarm.Node) bool { return isManager(n) || slices.Contains(ids, n.ID) })}
	rebooted := map[string]rebootRecord{}
	for _, srv := range u.servers {
		var record rebootRecord
		out, err := srv.run(ctx, "rebooted")
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", srv, err))
		} else if json.Unmarshal([]byte(out), &record) == nil && slices.Equal(record.Nodes, ids) {
			rebooted[srv.membership.NodeID] = record
		}
	}
	mayBeDown := slices.Collect(maps.Keys(rebooted))
	return rebooted, errors.Join(checkReadyExcept(u.cluster, mayBeDown), errors.Join(errs...))
}

func checkReadyExcept(c cluster, ids []string) error {
	for _, n := range c.nodes {
		if err := checkReady(n); err != nil && !slices.Contains(ids, n.ID) {
			return fmt.Errorf("%w: repair or remove it first", err)
		}
	}
	return nil
}

// planReboot returns the IDs of the nodes to reboot.
func planReboot(c cluster, names []string, force bool) (ids []string, _ error) {
	selected := c.nodes
	if len(names) > 0 {
		selected = nil
	}
	for _, name := range names {
		i, err := c.find(name)
		if err != nil {
			return nil, err
		}
		selected = append(selected, c.nodes[i])
	}
	for _, n := range selected {
		if isManager(n) && c.countManagers() < defaultManagers && !c.isStandby(n) && !force {
			return nil, fmt.Errorf("the cluster would have no quorum while the manager %s reboots: use three "+
				"managers, or add --force", nameOf(n))
		}
		ids = append(ids, n.ID)
	}
	slices.Sort(ids)
	return slices.Compact(ids), checkReadyExcept(c, ids)
}

// reboot starts the reboot of a server. ids are all nodes of the command.
func (u *upgrader) reboot(ctx context.Context, srv *server, ids []string) (rebootRecord, error) {
	record := rebootRecord{Nodes: ids}
	if err := poll(ctx, u.Timeout, func() error { return u.checkOthers(ctx, srv) }); err != nil {
		return record, fmt.Errorf("not rebooted, because %w", err)
	}
	services, err := u.listServices(ctx)
	if err != nil {
		return record, err
	}
	record.Services = completeVersions(services)
	encoded, err := json.Marshal(record)
	if err != nil {
		return record, err
	}
	u.printf("%s: rebooting", srv)
	out, err := srv.feed(ctx, bytes.NewReader(encoded), "reboot")
	if err != nil && out != "rebooting" { // the shutdown may end the connection
		return record, err
	}
	srv.close()
	return record, nil
}

func (u *upgrader) awaitBoot(ctx context.Context, srv *server, services serviceVersions) error {
	err := poll(ctx, u.Timeout, func() error {
		if _, err := srv.run(ctx, "booted"); err != nil {
			return errors.Join(err, wait.Sleep(ctx, reconnectPause))
		}
		return u.checkHealth(ctx, srv, services)
	})
	if err == nil {
		u.printf("%s: healthy", srv)
	}
	return err
}
