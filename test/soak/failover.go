package soak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/control/api/routes"
	"shoal/control/overview"
	"shoal/test/framework/lab"
)

// keepStandbys sets the default of netctl install, so that all steps run with standby copies.
func (c *cluster) keepStandbys(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	return c.run(ctx, "volume default-standby 15m")
}

// databaseVolumes returns the volumes of all databases by the name of their host.
func (c *cluster) databaseVolumes(ctx context.Context) (map[string][]string, error) {
	database, err := c.databaseHost(ctx)
	projectHosts, projectErr := c.projectHosts(ctx)
	volumes := map[string][]string{database.Name: {"soak_data"}}
	for _, name := range projectHosts {
		volumes[name] = append(volumes[name], "project_dir-data")
	}
	return volumes, errors.Join(err, projectErr)
}

// isolateDatabase moves the database to the worker that has no standalone container, and requests a standby copy. It
// returns that worker, and the volumes of all databases on it.
func (c *cluster) isolateDatabase(ctx context.Context) (h lab.Host, volumes []string, err error) {
	h = c.Lab.Hosts()[Hosts-1]
	from, err := c.databaseHost(ctx)
	if err == nil && from != h {
		err = c.run(ctx, "volume move soak_data "+h.Name)
	}
	all, listErr := c.databaseVolumes(ctx)
	return h, all[h.Name], errors.Join(err, listErr, c.keepStandbys(ctx), c.run(ctx, "service update --detach "+
		"--label-add shoal.volume.standby=10m --label-add shoal.volume.pause=5s soak_db"))
}

// loseDatabase destroys the database's node with its disk, fails over, and adds the machine again.
func (c *cluster) loseDatabase(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	h, volumes, err := c.isolateDatabase(ctx)
	old, nodeErr := c.query(ctx, "node inspect --format {{.ID}} "+h.Name)
	if err := errors.Join(err, nodeErr); err != nil {
		return err
	}
	failOver := func() error { return c.forVolumes(ctx, "volume failover --yes ", volumes) }
	if err := c.destroyAndFailOver(ctx, h, volumes, "", failOver); err != nil {
		return err
	}
	if err := errors.Join(c.Lab.Plug(ctx, h), c.Lab.StartDaemon(ctx, h)); err != nil {
		return err
	}
	return errors.Join(c.joinAsWorker(ctx, h), c.run(ctx, "node rm --force "+old[0]),
		c.forVolumes(ctx, "volume sync ", volumes)) // the data must be protected again
}

// oldDatabaseReturns restores an image of the database's node that is older than the standby copy, and follows the
// advice of netctl status.
func (c *cluster) oldDatabaseReturns(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	h, volumes, err := c.isolateDatabase(ctx)
	if err != nil {
		return err
	}
	image := c.path("disk.img")
	write := func(ctx context.Context) error { return c.accessDatabase(ctx, 0, true) }
	err = errors.Join(c.forVolumes(ctx, "volume sync ", volumes), c.Lab.SaveDisk(ctx, h, image),
		c.await(ctx, "a write that the image lacks", write))
	if err != nil {
		return err
	}
	err = c.destroyAndFailOver(ctx, h, volumes, image, func() error {
		if err := errors.Join(c.Lab.Plug(ctx, h), c.Lab.StartDaemon(ctx, h), c.Lab.Ready(ctx)); err != nil {
			return err
		}
		return c.await(ctx, "the failovers that status offers", c.followFailoverAdvice)
	})
	if err := errors.Join(err, os.Remove(image)); err != nil {
		return err
	}
	return c.forVolumes(ctx, "volume sync ", volumes)
}

var failoverAdvice = regexp.MustCompile(`netctl volume failover((?: --\w+ \S+)* [\w-]+)`)

// followFailoverAdvice runs the failovers that status offers for errors. It returns an error until the database has
// left its node, and status offers no more.
func (c *cluster) followFailoverAdvice(ctx context.Context) error {
	var status overview.Overview
	if err := c.manager().Call(ctx, http.MethodGet, routes.Overview.Path(), nil, &status); err != nil {
		return err
	}
	for _, p := range status.Problems {
		if advice := failoverAdvice.FindStringSubmatch(p.Advice); advice != nil && p.Severity == problem.Error {
			return errors.Join(errors.New(p.Title), c.run(ctx, "volume failover --yes"+advice[1]))
		}
	}
	h, err := c.databaseHost(ctx)
	if h.Index == Hosts {
		return fmt.Errorf("the database is still on %s, and status shows %+v", h.Name, status.Problems)
	}
	return err
}

// forVolumes repeats a command for each volume until it succeeds, because the managers need time to notice a change.
func (c *cluster) forVolumes(ctx context.Context, command string, volumes []string) (err error) {
	for _, name := range volumes {
		try := func(ctx context.Context) error { return c.run(ctx, command+name) }
		err = errors.Join(err, c.await(ctx, command+name, try))
	}
	return err
}

// destroyAndFailOver copies the volumes while the clients write, replaces the host's disk with an image or with an
// empty disk, and checks the database after the failover.
func (c *cluster) destroyAndFailOver(
	ctx context.Context, h lab.Host, volumes []string, image string, failOver func() error,
) error {
	journal, err := os.ReadFile(c.path("journal/register"))
	if err := errors.Join(err, c.forVolumes(ctx, "volume sync ", volumes)); err != nil {
		return err
	}
	c.databaseUse.Lock() // a write after the failover would hide what the copy contains
	defer c.databaseUse.Unlock()
	// The database may now start without the writes that followed the request for the copy.
	err = errors.Join(c.cutPower(ctx, h), c.Lab.ReplaceDisk(ctx, h, image),
		os.WriteFile(c.path("journal/register"), journal, 0o644))
	if err != nil {
		return err
	}
	shown, err := c.standbyTime(ctx)
	if err := errors.Join(err, failOver()); err != nil {
		return err
	}
	var value uint64
	err = c.await(ctx, "the database", func(ctx context.Context) error {
		text, err := c.get(ctx, c.manager().Address, 8080, "/db")
		if err == nil {
			value, err = strconv.ParseUint(text, 10, 64)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.history.failOver(shown, value)
}

// syncBackdatedCopies updates the standby copies that look old although a round has run since beforeJump. The hosts'
// clocks jump one after another, and a round in between takes its time from a source that is still in the past. Shoal
// must update all other copies by itself.
func (c *cluster) syncBackdatedCopies(ctx context.Context, beforeJump time.Time) error {
	if c.runsRelease() {
		return nil
	}
	var copies []api.StandbyStatus
	err := c.manager().Call(ctx, http.MethodGet, "/shoal/volumes/standbys", nil, &copies)
	for _, s := range copies {
		if s.Stopped == "" && s.Error == "" && !s.SourceDown && s.Age > day && s.Time.After(beforeJump) {
			err = errors.Join(err, c.forVolumes(ctx, "volume sync ", s.Volumes[:1]))
		}
	}
	return err
}

// standbyTime returns the time of the database's current standby copy, on the machine's clock.
func (c *cluster) standbyTime(ctx context.Context) (time.Time, error) {
	var copies []api.StandbyStatus
	err := c.manager().Call(ctx, http.MethodGet, "/shoal/volumes/standbys?name=soak_data", nil, &copies)
	for _, s := range copies {
		if s.Stopped == "" && !s.Time.IsZero() {
			return s.Time.Add(-time.Duration(c.clockOffset.Load())), nil
		}
	}
	return time.Time{}, errors.Join(fmt.Errorf("the database has no current standby copy: %+v", copies), err)
}
