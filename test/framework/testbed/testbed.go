// Package testbed runs a service under load in a lab, for benchmarks and for the upgrade test. It counts the requests
// that clients lose. It never creates or removes the lab.
package testbed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

// The names of the objects that measurements under load create, and the published port.
const (
	Network = "figures-net"
	Web     = "figures-web"
	Client  = "figures-client"
	Port    = 18400
)

// Timeout limits every wait for the cluster.
const Timeout = 60 * time.Second

// Testbed is a service under load. Clients outside use it through every host, and a task on every host uses its virtual
// IP.
type Testbed struct {
	Lab    *lab.Lab
	vip    string
	Prober *load.Prober

	mu sync.Mutex
	// pids holds the process ids of the client tasks by host name.
	pids map[string]int
}

// Outside returns the name of the route through a host.
func Outside(host string) string { return "through " + host }

// Inside returns the name of the route from a task on a host.
func Inside(host string) string { return "from a task on " + host }

// Open creates the network, the service with the given number of replicas, and a client task on every host.
func Open(ctx context.Context, l *lab.Lab, replicas uint64, options ...lab.Option) (*Testbed, error) {
	s := &Testbed{Lab: l, pids: map[string]int{}}
	request := network.CreateRequest{Name: Network, Driver: "overlay"}
	if err := l.Call(ctx, http.MethodPost, "/networks/create", request, nil); err != nil {
		return nil, err
	}
	options = append(options, lab.Attached(Network), lab.Published(Port, network.TCP))
	for _, spec := range []swarm.ServiceSpec{
		lab.Service(Web, replicas, options...),
		lab.Service(Client, 0, lab.Attached(Network), lab.Global),
	} {
		if err := l.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
			return s, err
		}
	}
	if _, err := s.Running(ctx, Web, int(replicas)); err != nil {
		return s, err
	}
	vip, err := lab.VirtualIP(ctx, l, Web, Network)
	if err != nil {
		return s, err
	}
	s.vip = vip.String()
	return s, s.LearnClients(ctx, len(l.Hosts()))
}

// Close removes everything that Open created. It retries the network until no task uses it.
func (s *Testbed) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), Timeout)
	defer cancel()
	for _, name := range []string{Web, Client} {
		if err := s.Lab.Call(ctx, http.MethodDelete, "/services/"+name, nil, nil); err != nil {
			fmt.Fprintln(os.Stderr, "figures: the service is left behind:", err)
		}
	}
	err := Await(ctx, "the network's removal", func(ctx context.Context) error {
		return s.Lab.Call(ctx, http.MethodDelete, "/networks/"+Network, nil, nil)
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "figures: the network is left behind:", err)
	}
}

// Running waits until exactly n tasks of a service should run, and all of them do and have a process.
func (s *Testbed) Running(ctx context.Context, service string, n int) (list []swarm.Task, err error) {
	err = Await(ctx, fmt.Sprintf("%d tasks of %s", n, service), func(ctx context.Context) error {
		list, err = lab.Running(ctx, s.Lab, service, n)
		if slices.ContainsFunc(list, func(t swarm.Task) bool { return lab.Pid(t) <= 1 }) {
			return errors.New("one has no process")
		}
		return err
	})
	return list, err
}

// LearnClients waits until n clients run, and stores their process ids.
func (s *Testbed) LearnClients(ctx context.Context, n int) error {
	var clients []swarm.Task
	err := Await(ctx, "clients that are really there", func(ctx context.Context) (err error) {
		if clients, err = s.Running(ctx, Client, n); err != nil {
			return err
		}
		for _, t := range clients { // the managers may still list the lost tasks of a host that has just returned
			if !netns.Exists(fmt.Sprintf("/proc/%d/ns/net", lab.Pid(t))) {
				return fmt.Errorf("task %s is gone", t.ID)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	names, err := lab.Hostnames(ctx, s.Lab)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.pids)
	for _, t := range clients {
		s.pids[names[t.NodeID]] = lab.Pid(t)
	}
	return nil
}

// Dialer connects from the present client task on a host.
func (s *Testbed) Dialer(host string) load.Dialer {
	return func(ctx context.Context, kind, address string) (net.Conn, error) {
		s.mu.Lock()
		client := s.pids[host]
		s.mu.Unlock()
		return netns.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", client), kind, address)
	}
}

// Routes returns the routes to the service through and from every host. how makes their requests, and what is
// appended to their names.
func (s *Testbed) Routes(what string, how func(string, load.Dialer) load.Ask) (routes []*load.Route) {
	for _, h := range s.Lab.Hosts() {
		routes = append(
			routes,
			&load.Route{
				Name: Outside(h.Name) + what,
				Ask:  how(net.JoinHostPort(h.Address.String(), strconv.Itoa(Port)), nil),
			},
			&load.Route{Name: Inside(h.Name) + what, Ask: how(net.JoinHostPort(s.vip, "80"), s.Dialer(h.Name))},
		)
	}
	return routes
}

// StartLoad starts a load of rate requests a second over the routes. s.Prober.Stop ends it.
func (s *Testbed) StartLoad(ctx context.Context, rate int, routes []*load.Route) {
	s.Prober = load.Start(ctx, time.Second/time.Duration(rate), routes...)
}

// AwaitAnswer waits until a request is answered.
func AwaitAnswer(ctx context.Context, name string, ask load.Ask) error {
	return Await(ctx, "an answer "+name, func(ctx context.Context) error {
		_, err := ask(ctx)
		return err
	})
}

// Await repeats check until it succeeds, for at most Timeout.
func Await(ctx context.Context, what string, check func(ctx context.Context) error) error {
	return lab.WaitFor(ctx, Timeout, what, check)
}
