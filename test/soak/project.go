package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"

	"shoal/test/framework/load"
)

const projectPort = 8085

// projectFile is a stack in project mode. The file version reaches the service web twice: in its image, and as a mount.
// The mount needs x-shoal-mount, because the hosts of a lab can see the client's files.
const projectFile = `x-version: &version
  {type: bind, source: ./version, target: /run/secrets/key, read_only: true, x-shoal-mount: files}
services:
  web:
    build: .
    command: [web]
    ports: ["8085:80"]
    volumes: [*version]
    deploy:
      restart_policy: {delay: 1s}
      update_config: {order: start-first, monitor: 1s}
      rollback_config: {order: start-first, monitor: 1s}
  db:
    image: soak/app:v1
    command: [db]
    volumes: ["./data:/data", *version, {type: tmpfs, target: /journal}]
    deploy:
      restart_policy: {delay: 1s}
      update_config: {monitor: 1s}
      rollback_config: {monitor: 1s}
`

// project is the state of the stack in projectFile.
type project struct {
	// version counts the edits. It is 0 while the cluster runs a release without project mode.
	version int
	// The value in the data directory must be between these two values.
	acknowledged, sent int
	// incomplete is set if an operation may have left services stopped, removed or without an image.
	incomplete bool
}

func (p *project) exists() bool { return p.version > 0 }

// editProject deploys the next version of the project, each time from another directory.
func (c *cluster) editProject(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	c.project.version++
	version := strconv.Itoa(c.project.version)
	dir := "checkout" + version + "/"
	err := os.Mkdir(c.path(dir), 0o755)
	for name, text := range map[string]string{
		"compose.yaml": projectFile, "Dockerfile": "FROM soak/app:v1\nCOPY version /\n", "version": version,
	} {
		err = errors.Join(err, os.WriteFile(c.path(dir+name), []byte(text), 0o644))
	}
	if err == nil {
		err = c.run(ctx, "stack deploy --project -c "+dir+"compose.yaml project")
	}
	if err != nil {
		return err
	}
	return c.awaitProject(ctx, version)
}

func (c *cluster) awaitProject(ctx context.Context, version string) error {
	return c.await(ctx, "version "+version+" of the project", func(ctx context.Context) error {
		got, err := c.projectVersion(ctx)
		if err == nil && got != version {
			err = fmt.Errorf("the version is %s instead of %s", got, version)
		}
		return err
	})
}

// tryLossyEdit deploys a file that would hide the database's data. The deployment must be rejected, and projectIsIntact
// then checks the data.
func (c *cluster) tryLossyEdit(ctx context.Context) error {
	if !c.project.exists() {
		return nil
	}
	file := fmt.Sprintf("checkout%d/lossy.yaml", c.project.version)
	mount := pick(c.random, `"./other:/data", `, `"/data", `, "")
	text := strings.Replace(projectFile, `"./data:/data", `, mount, 1)
	if err := os.WriteFile(c.path(file), []byte(text), 0o644); err != nil {
		return err
	}
	switch err := c.run(ctx, "stack deploy --project -c "+file+" project"); {
	case err == nil:
		return fmt.Errorf("a deployment replaced the data directory with %q without a confirmation", mount)
	case !strings.Contains(err.Error(), "--confirm-loss"):
		return err
	}
	return nil
}

var projectResponse = regexp.MustCompile(`image=(\d+)\nsecret=(\d+)\n`)

// projectVersion returns the version that the project serves. It fails if the image and the file differ.
func (c *cluster) projectVersion(ctx context.Context) (string, error) {
	text, err := c.get(ctx, c.Lab.Hosts()[0].Address, projectPort, "/")
	if err != nil {
		return "", err
	}
	match := projectResponse.FindStringSubmatch(text)
	if match == nil || match[1] != match[2] {
		return "", fmt.Errorf("the image and the file are from different versions: %q", text)
	}
	return match[1], nil
}

func (c *cluster) projectRoutes(s Step) []*load.Route {
	if !c.project.exists() || operations[s.Operation].removesProject {
		return nil
	}
	return []*load.Route{{Name: "project", Ask: c.projectVersion}}
}

// projectIsIntact reads the value that the previous check wrote. It writes the next value only if that value is
// correct, so a repeated check cannot hide a loss.
func (c *cluster) projectIsIntact(ctx context.Context, _ *outcome) error {
	p, address := &c.project, c.manager().Address
	if !p.exists() {
		return nil
	}
	if _, err := c.projectVersion(ctx); err != nil {
		return err
	}
	text, err := c.get(ctx, address, projectPort, "/db")
	if err != nil {
		return err
	}
	if value, err := strconv.Atoi(text); err != nil || value < p.acknowledged || value > p.sent {
		return fmt.Errorf("the data directory contains %q, but the value %d was acknowledged", text, p.acknowledged)
	}
	p.sent++
	if _, err := c.get(ctx, address, projectPort, "/db?"+strconv.Itoa(p.sent)); err != nil {
		return err
	}
	p.acknowledged = p.sent
	return nil
}

// projectHosts returns the names of the hosts that store the project's data.
func (c *cluster) projectHosts(ctx context.Context) ([]string, error) {
	if !c.project.exists() {
		return nil, nil
	}
	return c.query(ctx, "service ps --filter desired-state=running --format {{.Node}} project_db")
}
