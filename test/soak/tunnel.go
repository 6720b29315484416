package soak

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"shoal/test/framework/lab"
)

// toggleTunnel makes the last worker a tunnel node for the following steps, or an ordinary node again.
func (c *cluster) toggleTunnel(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	h := c.Lab.Hosts()[Hosts-1]
	if c.tunneled == "" {
		c.tunneled = h.Name
	} else {
		c.tunneled = ""
	}
	return errors.Join(c.rejoinHost(ctx, h), c.run(ctx, "swarm tunnel-settings"))
}

// joinTunnel joins in either direction.
func (c *cluster) joinTunnel(ctx context.Context, h lab.Host, token string) error {
	command := "swarm join --tunnel --token " + token
	if c.random.IntN(2) == 0 {
		if err := c.runOn(ctx, h, fmt.Sprint(command, " ", c.manager().Address)); err != nil {
			return err
		}
		id, err := c.output(ctx, h, "info --format {{.Swarm.NodeID}}", nil) // a lost node may have the same name
		if err != nil {
			return err
		}
		return c.run(ctx, fmt.Sprintf("node update --label-add shoal.tunnel.endpoint=%s "+
			"--label-add shoal.tunnel.relay=false %s", h.Address, strings.TrimSpace(id)))
	}
	joined := make(chan error, 1)
	go func() { joined <- c.runOn(ctx, h, command) }()
	err := c.await(ctx, "a connection to "+h.Name,
		func(ctx context.Context) error { return c.run(ctx, "node connect "+h.Address.String()) })
	return errors.Join(err, <-joined)
}

func (c *cluster) promotionIsRejected(ctx context.Context, h lab.Host) error {
	if err := c.run(ctx, "node promote "+h.Name); err == nil || !strings.Contains(err.Error(), "tunnel node") {
		return errors.Join(errors.New("the promotion of a tunnel node must be rejected with that reason"), err)
	}
	return nil
}
