package soak

import (
	"context"
	"fmt"
	"strings"
)

// compose runs commands of netctl compose for the newest checkout of the project.
func (c *cluster) compose(ctx context.Context, commands ...string) error {
	options := fmt.Sprintf("compose --project-name project --file checkout%d/compose.yaml", c.project.version)
	for _, command := range commands {
		if err := c.run(ctx, strings.Replace(command, "compose", options, 1)); err != nil {
			return err
		}
	}
	return nil
}

// interruptProject returns an operation that stops services of the project and starts them again. projectIsIntact then
// checks the data.
func interruptProject(commands ...string) func(*cluster, context.Context) error {
	return func(c *cluster, ctx context.Context) error {
		if !c.project.exists() {
			return nil
		}
		err := c.compose(ctx, commands...)
		c.project.incomplete = err != nil
		return err
	}
}

// The project's database receives requests only between the steps, so stopping it loses no request.
var (
	stopProjectDatabase = interruptProject("compose stop db", "compose run --rm db job", "compose start db",
		"compose restart db", "compose exec db /soakapp job", "compose cp db:/data/register register")
	removeProjectDatabase = interruptProject("compose rm --stop --force db", "compose up --wait db")
	removeProject         = interruptProject("compose down", "compose build", "compose up --wait")
)

// restoreSnapshot deploys the project again if the snapshot's image may be gone, as the manual advises.
func (c *cluster) restoreSnapshot(ctx context.Context) error {
	c.project.incomplete = c.project.exists() && c.imagesAged.Load()
	if err := c.run(ctx, "snapshot restore snapshot.gz"); err != nil {
		return err
	}
	return c.completeProject(ctx)
}

// completeProject deploys the project if an operation may have left its services stopped or without an image.
func (c *cluster) completeProject(ctx context.Context) error {
	if !c.project.incomplete {
		return nil
	}
	err := c.compose(ctx, "compose up --detach")
	c.project.incomplete = err != nil
	return err
}

// rollBackProject deploys the next version, and expects the previous image and file after the rollback.
func (c *cluster) rollBackProject(ctx context.Context) error {
	if !c.project.exists() {
		return nil
	}
	previous, err := c.projectVersion(ctx)
	if err == nil {
		err = c.editProject(ctx)
	}
	if err == nil {
		err = c.compose(ctx, "compose rollback")
	}
	if err != nil {
		return err
	}
	return c.awaitProject(ctx, previous)
}
