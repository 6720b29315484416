package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

const (
	waitTimeout = 3 * time.Minute
	// A client opens a connection every requestPause. A request is lost if it fails or exceeds requestTimeout.
	requestPause, requestTimeout = 5 * time.Millisecond, 2 * time.Second
	// application is the process name of the sample image.
	application = "whoami"
)

// service describes a service for both systems.
type service struct {
	name     string
	replicas int
	// port is published on both nodes, and leads to targetPort.
	port, targetPort uint16
	// revision counts the updates.
	revision int
	// node restricts the replicas to one node. spread requires the same number on each node.
	node   string
	spread bool
	// tuned selects the usual settings for updates without downtime.
	tuned bool
}

func (s service) image() string { return "shoal/whoami:" + []string{"latest", "v2"}[s.revision%2] }

// define gives a service a new name and port, so that no state of an earlier service affects it.
func (b *bench) define(s service) service {
	b.services++
	s.name, s.port = fmt.Sprint("web", b.services), uint16(30000+b.services)
	if s.targetPort == 0 {
		s.targetPort = 80
	}
	return s
}

// orchestrator is the API of Shoal or Kubernetes. No method waits for containers.
type orchestrator interface {
	// ready returns an error unless both nodes accept services.
	ready(ctx context.Context) error
	create(ctx context.Context, s service) error
	// update changes the image.
	update(ctx context.Context, s service) error
	remove(ctx context.Context, s service) error
	virtualIP(ctx context.Context, s service) (netip.Addr, error)
}

// cluster observes an orchestrator only through requests and processes. Both systems therefore meet the same
// conditions, and neither spends time on status queries.
type cluster struct {
	orchestrator
	name string
	lab  *lab.Lab
	// client is the path of the external client's network namespace.
	client string
	// hostCgroups has a cgroup for each host, which includes the host's containers.
	hostCgroups string
	// daemons are the cgroup v2 directories of all processes outside containers.
	daemons     []string
	connections atomic.Int64
}

// addCluster creates a lab. The external client uses the namespace of the lab's bridge.
func (b *bench) addCluster(ctx context.Context, name string, config lab.Config) (*cluster, error) {
	l, err := lab.New(config)
	if err != nil {
		return nil, err
	}
	if err := l.Up(ctx); err != nil {
		return nil, err
	}
	b.onExit(l.Down)
	c := &cluster{name: name, lab: l, client: lab.Host{Namespace: config.Prefix + "-lan"}.NamespacePath()}
	b.clusters = append(b.clusters, c)
	_, err = output(ctx, "", "ip", "-n", filepath.Base(c.client), "address", "add", l.Outside().Prev().String()+"/24",
		"dev", "br0")
	return c, err
}

// wrap adds the cluster's name to an error.
func (c *cluster) wrap(err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}
	return nil
}

// containers returns the process IDs of the application on the hosts.
func (c *cluster) containers(hosts ...lab.Host) (pids []int, err error) {
	for _, h := range hosts {
		names, err := processes(filepath.Join(c.hostCgroups, h.Namespace))
		if err != nil {
			return nil, err
		}
		for pid, name := range names {
			if name == application {
				pids = append(pids, pid)
			}
		}
	}
	return pids, nil
}

// awaitExit waits until the processes have ended.
func awaitExit(ctx context.Context, pids []int) error {
	return lab.WaitFor(ctx, waitTimeout, "the old containers to exit", func(context.Context) error {
		if i := slices.IndexFunc(pids, func(pid int) bool { return netns.Exists(namespaceOf(pid)) }); i >= 0 {
			return fmt.Errorf("process %d still runs", pids[i])
		}
		return nil
	})
}

func namespaceOf(pid int) string { return fmt.Sprintf("/proc/%d/ns/net", pid) }

// dial repeats a source port only after 150 s. Connection tracking keeps an unanswered SYN for 120 s, and would send a
// new connection from the same port to the same dead pod.
//
// dial does not wait for the handshake, because every unanswered SYN would occupy a thread in the client's namespace.
// The first write waits instead.
func (c *cluster) dial(_ context.Context, _, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	var fd int
	err = netns.Do(c.client, func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	})
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), address)
	defer file.Close()
	if err := unix.Bind(fd, &unix.SockaddrInet4{Port: 2000 + int(c.connections.Add(1)%30000)}); err != nil {
		return nil, err
	}
	err = unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
	if err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return nil, err
	}
	return net.FileConn(file)
}

// probe starts a client that uses the published port of the hosts in turn, and does not retry.
func (c *cluster) probe(ctx context.Context, s service, hosts ...lab.Host) *load.Prober {
	var routes []*load.Route
	for _, h := range hosts {
		address := netip.AddrPortFrom(h.Address, s.port).String()
		routes = append(routes, &load.Route{Name: h.Name, Ask: load.AskerWithin(requestTimeout, address, c.dial)})
	}
	return load.Start(ctx, requestPause, routes...)
}

// awaitReplicas waits until n replicas that are not in old have responded, and returns their names.
func awaitReplicas(ctx context.Context, p *load.Prober, n int, old map[string]bool) (map[string]bool, error) {
	seen := map[string]bool{}
	return seen, lab.WaitFor(ctx, waitTimeout, "the replicas", func(context.Context) error {
		for _, s := range p.Samples() {
			if s.Failed == "" && !old[s.Task] {
				seen[s.Task] = true
			}
		}
		if len(seen) < n {
			return fmt.Errorf("%d of %d have responded", len(seen), n)
		}
		return nil
	})
}

// start creates a service, and returns the names of the replicas when each has responded.
func (c *cluster) start(ctx context.Context, s service) (map[string]bool, error) {
	if err := c.create(ctx, s); err != nil {
		return nil, err
	}
	p := c.probe(ctx, s, c.lab.Hosts()...)
	defer p.Stop()
	return awaitReplicas(ctx, p, s.replicas, nil)
}

// clear removes the services, which must be all services of the cluster, and waits until no container is left.
func (c *cluster) clear(ctx context.Context, services ...service) error {
	names, err := c.processes()
	if err != nil {
		return err
	}
	for _, s := range services {
		if err := c.remove(ctx, s); err != nil {
			return err
		}
	}
	var pids []int
	for pid, name := range names {
		if name == application || name == pause {
			pids = append(pids, pid)
		}
	}
	return awaitExit(ctx, pids)
}

// processes returns the names of the cluster's daemons and containers, by process ID.
func (c *cluster) processes() (map[int]string, error) {
	cgroups := slices.Clone(c.daemons)
	for _, h := range c.lab.Hosts() {
		cgroups = append(cgroups, filepath.Join(c.hostCgroups, h.Namespace))
	}
	return processes(cgroups...)
}
