package soak

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/test/framework/inbox"
)

// aftermath is how long after a fault its messages may arrive.
const aftermath = 3 * time.Minute

// notifications is the state of the target that exists during the whole run.
type notifications struct {
	*inbox.Inbox
	added bool
	// checked counts the alerts of earlier steps.
	checked   int
	lastFault time.Time
}

// addTarget adds the target as soon as the cluster's release supports it.
func (c *cluster) addTarget(ctx context.Context) error {
	if c.notified.added || c.runsRelease() {
		return nil
	}
	c.notified.added = true
	return c.await(ctx, "a notification target",
		func(ctx context.Context) error { return c.run(ctx, "notify add soak "+c.notified.URL) })
}

// lastingOutage cuts the power of the database's host until the outage is reported. It uses a new target, which has a
// short delay and does not take repeated outages for flapping.
func (c *cluster) lastingOutage(ctx context.Context) error {
	h, err := c.databaseHost(ctx)
	if err != nil {
		return err
	}
	in, err := inbox.Listen(c.Lab.Outside(), nil)
	if err != nil {
		return err
	}
	defer in.Close()
	c.avoided = h.Name
	err = c.run(ctx, "notify add --delay 10s --stack soak outage "+in.URL, "notify test outage", "notify mute outage",
		"notify unmute outage")
	if err != nil {
		return err
	}
	await := func(state api.AlertState) error {
		return c.await(ctx, "a message", func(context.Context) error { return in.Has(state, problem.VolumeNodeDown) })
	}
	return errors.Join(c.cutPower(ctx, h), await(api.AlertFiring), c.heal(ctx), await(api.AlertResolved),
		alternate(in.Alerts()), c.run(ctx, "notify rm outage"))
}

func (c *cluster) alertsAlternate(context.Context, *outcome) error {
	return alternate(c.notified.Alerts())
}

// alternate expects each problem to start and end in turn.
func alternate(alerts []api.Alert) error {
	open := map[string]bool{}
	for _, a := range alerts {
		// A manager that restarts forgets what it has reported about itself.
		if a.State == api.AlertEvent || a.Code == problem.NoLeader {
			continue
		}
		if open[a.ID] == (a.State == api.AlertFiring) {
			return fmt.Errorf("%s is %s twice in %+v", a.ID, a.State, alerts)
		}
		open[a.ID] = !open[a.ID]
	}
	return nil
}

func (c *cluster) nothingWasSent(_ context.Context, o *outcome) error {
	n := &c.notified
	if o.Fault != "" || operations[o.Operation].losesHosts {
		n.lastFault = time.Now()
	}
	alerts := n.Alerts()[n.checked:]
	n.checked += len(alerts)
	for _, a := range alerts {
		if a.State != api.AlertResolved && o.began.Sub(n.lastFault) > aftermath {
			return fmt.Errorf("the target received %+v", a)
		}
	}
	return nil
}
