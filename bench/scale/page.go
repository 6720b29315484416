package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"

	"shoal/test/framework/lab"
)

// watchPage measures the page of netctl ui with 1,000 tasks: how soon it shows a change, and what it costs the leader.
func (c *cluster) watchPage(ctx context.Context) error {
	return c.withNetwork(ctx, func() error {
		const services, replicas = 25, 40
		for i := range services {
			spec := onWorkers(fmt.Sprint("s", i), replicas)
			if err := c.lab.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
				return err
			}
		}
		if err := errors.Join(c.awaitRunning(ctx, services*replicas), c.atRest(ctx)); err != nil {
			return err
		}
		leader, err := c.lab.Leader(ctx)
		if err != nil {
			return err
		}
		if err := c.restWithPage(ctx, leader); err != nil {
			return err
		}
		measure := browse(ctx, leader)
		measure.Stdout = os.Stdout
		return measure.Run()
	})
}

func (c *cluster) restWithPage(ctx context.Context, at lab.Host) error {
	watch := browse(ctx, at, "watch")
	in, errIn := watch.StdinPipe()
	out, errOut := watch.StdoutPipe()
	if err := errors.Join(errIn, errOut, watch.Start()); err != nil {
		return err
	}
	_, err := bufio.NewReader(out).ReadString('\n')
	if err == nil {
		fmt.Println("  with the picture of the cluster open:")
		err = c.atRest(ctx)
	}
	return errors.Join(err, in.Close(), watch.Wait())
}

// browse returns the command that opens the page of a host in Chromium.
func browse(ctx context.Context, at lab.Host, args ...string) *exec.Cmd {
	root, _ := filepath.Abs(".") // without it, the command fails for its path
	cmd := exec.CommandContext(ctx, "cmd/netctl/ui/web/build", append([]string{"run", "large"}, args...)...)
	cmd.Env = append(os.Environ(), "NETCTL="+filepath.Join(root, "bin", "netctl"), "DOCKER_HOST=unix://"+at.Socket,
		"PICTURES="+filepath.Join(root, ".cache", "page"))
	cmd.Stderr = os.Stderr
	return cmd
}
