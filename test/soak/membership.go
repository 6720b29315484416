package soak

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"shoal/test/framework/lab"
)

func (c *cluster) changeRole(ctx context.Context) error {
	h := c.otherHost()
	c.avoided = h.Name
	for _, peer := range c.Lab.Hosts() { // these connections must not keep the old role
		if err := c.runOn(ctx, h, "gossip --node "+peer.Name); err != nil {
			return err
		}
	}
	if h.Name == c.tunneled {
		return c.promotionIsRejected(ctx, h)
	}
	if err := c.setRole(ctx, h, !h.Manager()); err != nil {
		return err
	}
	return c.setRole(ctx, h, h.Manager())
}

func (c *cluster) setRole(ctx context.Context, h lab.Host, manager bool) error {
	command := map[bool]string{true: "node promote ", false: "node demote "}[manager]
	if err := c.run(ctx, command+h.Name); err != nil {
		return err
	}
	return c.awaitRole(ctx, h, manager)
}

// awaitRole also expects a manager to serve a request that requires a manager's certificate on other nodes.
func (c *cluster) awaitRole(ctx context.Context, h lab.Host, manager bool) error {
	err := c.await(ctx, "the new role of "+h.Name, func(ctx context.Context) error {
		text, err := c.query(ctx, "node inspect --format {{if.ManagerStatus}}manager{{end}} "+h.Name)
		own, ownErr := c.output(ctx, h, "info --format {{.Swarm.ControlAvailable}}", nil)
		if len(text) > 0 != manager || strings.TrimSpace(own) != strconv.FormatBool(manager) {
			return errors.Join(fmt.Errorf("the cluster reports %q, and the node %q", text, own), err, ownErr)
		}
		return errors.Join(err, ownErr)
	})
	if err != nil || !manager {
		return err
	}
	return c.await(ctx, "the logs of all nodes on "+h.Name,
		func(ctx context.Context) error { return c.runOn(ctx, h, "service logs --tail 1 soak_agent") })
}

// rejoin replaces a worker with a new node on the same machine.
func (c *cluster) rejoin(ctx context.Context) error {
	return c.rejoinHost(ctx, pick(c.random, c.Lab.Hosts()[lab.Managers:]...))
}

func (c *cluster) rejoinHost(ctx context.Context, h lab.Host) error {
	err := c.run(ctx, "node drain --move-volumes "+h.Name)
	if err == nil {
		err = c.runOn(ctx, h, "run -d --name attached --network soak_default soak/app:v1 web")
	}
	if err == nil {
		err = c.leaveAndJoin(ctx, h, "node rm ")
	}
	if err != nil {
		return err
	}
	return c.runOn(ctx, h, "container stop attached", "container rm attached") // leaving must not have removed it
}

func (c *cluster) leaveAndJoin(ctx context.Context, h lab.Host, removal string) error {
	if err := c.runOn(ctx, h, "swarm leave"); err != nil {
		return err
	}
	err := c.await(ctx, "the removal of "+h.Name,
		func(ctx context.Context) error { return c.run(ctx, removal+h.Name) })
	if err != nil {
		return err
	}
	return c.joinAsWorker(ctx, h)
}

func (c *cluster) joinAsWorker(ctx context.Context, h lab.Host) error {
	token, err := c.query(ctx, "swarm join-token --quiet worker")
	if err != nil {
		return err
	}
	if h.Name == c.tunneled {
		return c.joinTunnel(ctx, h, token[0])
	}
	return c.runOn(ctx, h, fmt.Sprintf("swarm join --token %s --advertise-addr %s %s:2377", token[0], h.Address,
		c.manager().Address))
}

// recoverQuorum loses two managers, and forces a new cluster. The lost managers then return with their old disks.
func (c *cluster) recoverQuorum(ctx context.Context) error {
	survivor, err := c.Lab.Leader(ctx) // the manual requires the manager with the newest state
	if err != nil {
		return err
	}
	var lost []lab.Host
	for _, h := range c.Lab.Hosts()[:lab.Managers] {
		if h != survivor {
			lost, err = append(lost, h), errors.Join(err, c.cutPower(ctx, h))
		}
	}
	c.preferred = survivor.Name
	err = errors.Join(err, c.await(ctx, "a new cluster", func(ctx context.Context) error {
		return c.run(ctx, "swarm init --force-new-cluster")
	}))
	for _, h := range lost {
		if err == nil {
			err = errors.Join(c.Lab.Plug(ctx, h), c.Lab.StartDaemon(ctx, h), c.awaitRole(ctx, h, false))
		}
	}
	for _, h := range lost {
		if err == nil {
			err = c.setRole(ctx, h, true)
		}
	}
	return err
}

// autolock restarts a manager while its disk is locked.
func (c *cluster) autolock(ctx context.Context) error {
	h := pick(c.random, c.Lab.Hosts()[:lab.Managers]...)
	c.avoided = h.Name
	if err := c.runOn(ctx, h, "swarm update --autolock"); err != nil {
		return err
	}
	key, err := c.output(ctx, h, "swarm unlock-key --quiet", nil)
	if err = errors.Join(err, c.Lab.StopDaemon(ctx, h), c.Lab.StartDaemon(ctx, h)); err != nil {
		return err
	}
	if _, err := c.output(ctx, h, "swarm unlock", strings.NewReader(key)); err != nil {
		return err
	}
	if err := errors.Join(c.Lab.Ready(ctx), c.run(ctx, "swarm update --autolock=false")); err != nil {
		return err
	}
	for _, h := range c.Lab.Hosts()[:lab.Managers] { // each manager replies after it has unlocked its disk
		err = errors.Join(err, c.runOn(ctx, h, "swarm update --autolock=false"))
	}
	return err
}
