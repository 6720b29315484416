package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

// dockerd is Debian's dockerd on a host of the plain LAN.
type dockerd struct {
	lab.Host
	// sandboxes is the directory of dockerd's network namespaces, as seen from outside its mount namespace.
	sandboxes string
	log       *tail
}

// findDockerd returns an error unless the directory has what dockerd's contenders need.
func findDockerd(dir string) error {
	for _, name := range []string{"dockerd", "docker-proxy"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("%w: test/tools/setup/packages bench installs it", err)
		}
	}
	return nil
}

// startDockerd creates a host, starts dockerd on it and loads the sample image. last is the last byte of the host's
// address.
func startDockerd(s *site, o options, namespace, hostname string, last int) (*dockerd, error) {
	d := &dockerd{Host: lab.Host{Name: namespace, Socket: filepath.Join(s.dir, namespace+".sock")}}
	s.host(namespace, last)
	pid := s.keep(namespace, harness.IsolatedDockerd(o.dockerd, hostname,
		"--data-root", "/run/data", "--storage-driver", "vfs", "-H", "unix://"+d.Socket)...)
	if s.err != nil {
		return nil, s.err
	}
	d.sandboxes = fmt.Sprintf("/proc/%d/root/run/docker/netns", pid)
	d.log = s.processes[len(s.processes)-1].errors
	if err := lab.WaitFor(s.ctx, o.timeout, nameDockerd, func(ctx context.Context) error {
		return d.Call(ctx, http.MethodGet, "/_ping", nil, nil)
	}); err != nil {
		return nil, fmt.Errorf("%w: %s", err, d.log)
	}
	return d, d.LoadImage(s.ctx, filepath.Join(o.bin, "whoami.tar"))
}

// sandbox returns the path of a container's network namespace.
func (d *dockerd) sandbox(ctx context.Context, container string) (string, error) {
	var inspected struct{ NetworkSettings struct{ SandboxKey string } }
	err := d.Call(ctx, http.MethodGet, "/containers/"+container+"/json", nil, &inspected)
	return filepath.Join(d.sandboxes, filepath.Base(inspected.NetworkSettings.SandboxKey)), err
}

// removeContainers removes all containers, because their control groups would outlast dockerd.
func (d *dockerd) removeContainers(ctx context.Context) error {
	if d == nil {
		return nil
	}
	var containers []struct{ ID string }
	errs := []error{d.Call(ctx, http.MethodGet, "/containers/json?all=1", nil, &containers)}
	for _, c := range containers {
		err := d.Call(ctx, http.MethodDelete, "/containers/"+c.ID+"?force=1", nil, nil)
		// A node that has left its swarm may be removing the container itself.
		if status := lab.Status(err); status != http.StatusNotFound && status != http.StatusConflict {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
