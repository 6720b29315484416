package soak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func (c *cluster) upgrade(ctx context.Context) error {
	build := c.Daemons[c.upgrades%len(c.Daemons)]
	c.upgrades++
	if err := c.replaceDaemons(ctx, build); err != nil || c.project.exists() {
		return err
	}
	return errors.Join(c.deployAddresses(ctx),
		c.await(ctx, "project mode", c.editProject)) // the nodes must agree on the new version
}

func (c *cluster) replaceDaemons(ctx context.Context, build string) error {
	for _, h := range c.Lab.Hosts() {
		if err := errors.Join(c.Lab.ReplaceDaemon(ctx, h, build), c.Lab.Ready(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// undoUpgrade does what netctl upgrade and its rollback do to the cluster, without packages. In between, the new
// daemons change the state that the previous daemons must then read.
func (c *cluster) undoUpgrade(ctx context.Context) error {
	next, previous := c.Daemons[c.upgrades%len(c.Daemons)], c.Daemons[(c.upgrades+1)%len(c.Daemons)]
	if c.runsRelease() {
		previous = c.Release
	}
	var s swarm.Swarm
	if err := c.manager().Call(ctx, http.MethodGet, "/swarm", nil, &s); err != nil {
		return err
	}
	s.Spec.Labels[api.LabelUpgrade] = time.Now().UTC().Format(time.RFC3339)
	err := c.manager().Call(ctx, http.MethodPost, fmt.Sprint("/swarm/update?version=", s.Version.Index), s.Spec, nil)
	if err != nil {
		return err
	}
	if err := c.replaceDaemons(ctx, next); err != nil {
		return err
	}
	if err := errors.Join(c.deployNewer(ctx), c.moveVolume(ctx)); err != nil {
		return err
	}
	err = c.await(ctx, "the services", func(ctx context.Context) error { return c.servicesConverge(ctx, nil) })
	if err != nil {
		return err
	}
	if err := c.replaceDaemons(ctx, previous); err != nil {
		return err
	}
	// All nodes have the same version again, so this only removes the label.
	return c.run(ctx, "upgrade --finish")
}
