package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
)

const (
	// dockerSwarmHost1 is the last byte of the manager's address. The worker uses the next address.
	dockerSwarmHost1 = 41
	// dockerSwarmPrefix starts the names of the clients and servers in the swarm's tasks.
	dockerSwarmPrefix = "docker/"
	// taskPollPause keeps the requests for a task's state from using much of an emulated machine's only CPU.
	taskPollPause = 500 * time.Millisecond
)

// dockerSwarm is a real swarm of two dockerds on the plain LAN. It runs the same services as Shoal's clusters. The
// swarm forms on every kernel, but its virtual IPs and published ports require IPVS.
type dockerSwarm struct {
	site  *site
	nodes map[string]*dockerd // by host name: h1 is the manager, and h2 is a worker
}

// dockerSwarmUp creates the swarm and its services. Call down on the result, even after an error.
func dockerSwarmUp(s *site, o options) (*dockerSwarm, error) {
	w := &dockerSwarm{site: s, nodes: map[string]*dockerd{}}
	for i, hostname := range []string{"h1", "h2"} {
		node, err := startDockerd(s, o, "docker-"+hostname, hostname, dockerSwarmHost1+i)
		if err != nil {
			return w, err
		}
		w.nodes[hostname] = node
	}
	if err := w.form(); err != nil {
		return w, err
	}
	if err := w.deploy(o); err != nil {
		return w, fmt.Errorf("%w\nh1: %s\nh2: %s", err, w.nodes["h1"].log, w.nodes["h2"].log)
	}
	return w, w.tune()
}

// form initializes the swarm on h1 and joins h2 to it.
func (w *dockerSwarm) form() error {
	const port = 2377
	ctx, manager := w.site.ctx, w.nodes["h1"]
	address := hostPort(underlay(dockerSwarmHost1), port)
	request := swarm.InitRequest{ListenAddr: address}
	if err := manager.Call(ctx, http.MethodPost, "/swarm/init", request, nil); err != nil {
		return err
	}
	var cluster struct{ JoinTokens swarm.JoinTokens }
	if err := manager.Call(ctx, http.MethodGet, "/swarm", nil, &cluster); err != nil {
		return err
	}
	return w.nodes["h2"].Call(ctx, http.MethodPost, "/swarm/join", swarm.JoinRequest{
		ListenAddr:  hostPort(underlay(dockerSwarmHost1+1), port),
		RemoteAddrs: []string{address}, JoinToken: cluster.JoinTokens.Worker,
	}, nil)
}

// deploy creates the services, and starts a client or a server in the network namespace of each task.
func (w *dockerSwarm) deploy(o options) error {
	ctx, manager := w.site.ctx, w.nodes["h1"]
	overlay := network.CreateRequest{Name: shoalNetwork, Driver: "overlay"}
	if err := manager.Call(ctx, http.MethodPost, "/networks/create", overlay, nil); err != nil {
		return err
	}
	services := meshServices()
	for _, one := range services {
		if err := manager.Call(ctx, http.MethodPost, "/services/create", one.spec(), nil); err != nil {
			return err
		}
	}
	for _, one := range services {
		var at string
		if err := lab.WaitFor(ctx, o.timeout, "Docker's task of "+one.name, func(ctx context.Context) error {
			tasks, err := lab.Running(ctx, manager, one.name, 1)
			if err != nil {
				_ = wait.Sleep(ctx, taskPollPause) // WaitFor notices when the context ends
				return err
			}
			at, err = w.nodes[one.host].sandbox(ctx, tasks[0].Status.ContainerStatus.ContainerID)
			return err
		}); err != nil {
			return err
		}
		one.start(w.site, dockerSwarmPrefix+one.name, at)
	}
	return w.site.err
}

// tune applies the benchmark's settings to the namespaces that dockerd created, and enables forwarding in those of its
// load balancers. On a real host, they inherit that setting from the machine's first namespace.
func (w *dockerSwarm) tune() error {
	for hostname, node := range w.nodes {
		sandboxes, err := filepath.Glob(filepath.Join(node.sandboxes, "*"))
		if err != nil {
			return fmt.Errorf("list dockerd's namespaces on %s: %w", hostname, err)
		}
		for _, at := range sandboxes {
			w.site.tune(at)
			if name := filepath.Base(at); name == "ingress_sbox" || strings.HasPrefix(name, "lb_") {
				w.site.run("nsenter", "--net="+at, "--", "sysctl", "-qw", "net.ipv4.ip_forward=1")
			}
		}
	}
	return w.site.err
}

// down dissolves the swarm and removes its containers.
func (w *dockerSwarm) down(ctx context.Context) (err error) {
	if w == nil {
		return nil
	}
	for _, hostname := range []string{"h2", "h1"} {
		if node := w.nodes[hostname]; node != nil {
			err = errors.Join(err, node.Call(ctx, http.MethodPost, "/swarm/leave?force=1", nil, nil),
				node.removeContainers(ctx))
		}
	}
	return err
}

// dockerSwarmVirtualIP returns the path from the real swarm's client task to the virtual IP of a service.
func (r *rig) dockerSwarmVirtualIP(to service) (contender, error) {
	vip, err := lab.VirtualIP(r.site.ctx, r.dockerSwarm.nodes["h1"], to.name, shoalNetwork)
	return r.way(nameDockerSwarm, "a virtual IP of a real Docker swarm", dockerSwarmPrefix+"client",
		dockerSwarmPrefix+to.name, vip, portServer), err
}

// dockerSwarmPort returns the path from the external client to a published port of the real swarm's manager.
func (r *rig) dockerSwarmPort(to service) contender {
	return r.way(nameDockerSwarm, "the routing mesh of a real Docker swarm", "out", dockerSwarmPrefix+to.name,
		netip.MustParseAddr(underlay(dockerSwarmHost1)), int(to.port))
}
