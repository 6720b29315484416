package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"shoal/test/framework/lab"
)

// removedReturns removes a worker while it has no power. It must stop when it returns, and then joins as a new node.
func (c *cluster) removedReturns(ctx context.Context) error {
	h := pick(c.random, c.Lab.Hosts()[lab.Managers:]...)
	if h.Name == c.tunneled || c.runsRelease() { // neither can learn of its removal
		return c.rejoinHost(ctx, h)
	}
	if err := c.run(ctx, "node drain --move-volumes "+h.Name); err != nil {
		return err
	}
	err := errors.Join(c.cutPower(ctx, h), c.run(ctx, "node rm --force "+h.Name), c.Lab.Plug(ctx, h),
		c.Lab.StartDaemon(ctx, h))
	if err != nil {
		return err
	}
	if err := errors.Join(c.awaitExclusion(ctx, h, "was removed"), c.runOn(ctx, h, "swarm leave")); err != nil {
		return err
	}
	return c.joinAsWorker(ctx, h)
}

func (c *cluster) awaitExclusion(ctx context.Context, h lab.Host, reason string) error {
	return c.await(ctx, "the exclusion of "+h.Name, func(ctx context.Context) error {
		text, err := c.output(ctx, h, "info --format {{.Swarm.Error}}", nil)
		if err == nil && !strings.Contains(text, reason) {
			err = fmt.Errorf("%s reports %q", h.Name, text)
		}
		return err
	})
}

// emptyDiskReturns rebuilds the worker that has no standalone container. It joins before its old node is removed.
func (c *cluster) emptyDiskReturns(ctx context.Context) error {
	h := c.Lab.Hosts()[Hosts-1]
	old, err := c.query(ctx, "node inspect --format {{.ID}} "+h.Name)
	if err := errors.Join(err, c.run(ctx, "node drain --move-volumes "+h.Name)); err != nil {
		return err
	}
	err = errors.Join(c.cutPower(ctx, h), c.Lab.ReplaceDisk(ctx, h, ""), c.Lab.Plug(ctx, h), c.Lab.StartDaemon(ctx, h))
	if err != nil {
		return err
	}
	return errors.Join(c.joinAsWorker(ctx, h), c.run(ctx, "node rm --force "+old[0]))
}

// oldDiskReturns restores a manager or a worker to a state from before a deployment and a restart. It spares the
// databases, which would lose writes.
func (c *cluster) oldDiskReturns(ctx context.Context) error {
	volumes, err := c.databaseVolumes(ctx)
	if err != nil {
		return err
	}
	h, file := c.otherHost(slices.Collect(maps.Keys(volumes))...), c.path("disk.img")
	c.avoided = h.Name
	err = errors.Join(c.Lab.SaveDisk(ctx, h, file), c.Lab.StopDaemon(ctx, h), c.Lab.StartDaemon(ctx, h),
		c.Lab.Ready(ctx), c.deployNewer(ctx))
	if err != nil {
		return err
	}
	err = errors.Join(c.cutPower(ctx, h), c.Lab.ReplaceDisk(ctx, h, file), os.Remove(file), c.Lab.Heal(ctx))
	if err != nil || c.runsRelease() {
		return err
	}
	err = c.await(ctx, "the notice about the older disk", func(ctx context.Context) error {
		text, err := c.output(ctx, c.manager(), "status", nil)
		if err == nil && !strings.Contains(text, h.Name+" has returned with an older disk") {
			err = fmt.Errorf("the status is %q", text)
		}
		return err
	})
	return errors.Join(err, c.runOn(ctx, h, "node claim"))
}

// cloneStarts starts a copy of a manager or a worker next to its original, and then a copy of the leader.
func (c *cluster) cloneStarts(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	if err := c.rejectClone(ctx, c.otherHost(c.tunneled)); err != nil {
		return err
	}
	leader, err := c.Lab.Leader(ctx)
	if err != nil {
		return err
	}
	return c.rejectClone(ctx, leader)
}

// slowOriginal starts a copy of a worker whose round trip takes 0.6 s.
func (c *cluster) slowOriginal(ctx context.Context) error {
	original := pick(c.random, c.Lab.Hosts()[lab.Managers:]...)
	if c.runsRelease() || original.Name == c.tunneled {
		return nil
	}
	if err := c.Lab.ShapeLink(ctx, original, lab.Link{Delay: 300 * time.Millisecond}); err != nil {
		return err
	}
	return errors.Join(c.rejectClone(ctx, original), c.Lab.Heal(ctx))
}

func (c *cluster) rejectClone(ctx context.Context, original lab.Host) error {
	return c.Lab.WithClone(ctx, original, func(clone lab.Host) error {
		return c.awaitExclusion(ctx, clone, "copy of the node that is running at "+original.Address.String())
	})
}

// oneClusterExists expects all hosts that accept writes to follow the same leader.
func (c *cluster) oneClusterExists(ctx context.Context, _ *outcome) error {
	leaders := map[string][]string{}
	for _, h := range c.Lab.Hosts() {
		text, _ := c.output(ctx, h, "node ls --format {{.ManagerStatus}}:{{.ID}}", nil) // it fails on workers
		for _, node := range strings.Fields(text) {
			if id, leads := strings.CutPrefix(node, "Leader:"); leads {
				leaders[id] = append(leaders[id], h.Name)
			}
		}
	}
	if len(leaders) != 1 {
		return fmt.Errorf("the hosts follow these leaders: %v", leaders)
	}
	return nil
}
