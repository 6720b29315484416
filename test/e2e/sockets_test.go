//go:build lab

package e2e

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/dataplane/socklb"
	"shoal/node/diag"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/need"
)

// plainBalancer is the driver that balances without eBPF.
const plainBalancer = "nft"

// checkEmptyMaps returns an error if the eBPF maps of a node without tasks take more than 8 MiB on two CPUs. The limit
// grows with the machine, because the kernel allocates the values of per-CPU maps for every possible CPU.
func checkEmptyMaps(l *lab.Lab, h lab.Host) error {
	const perCPU = 256 << 10
	cpus, err := ebpf.PossibleCPU()
	if err != nil {
		return err
	}
	limit := 8<<20 + int64(cpus-2)*perCPU
	pid, _ := l.DaemonPid(h) // a daemon that is down has no maps
	size, err := lab.BPFMapBytes(pid)
	if err == nil && (size == 0 || size > limit) {
		return fmt.Errorf("the maps take %d bytes, want between 1 and %d bytes on %d CPUs", size, limit, cpus)
	}
	return err
}

// TestSocketBalancer runs a cluster whose nodes balance when a socket connects: tasks reach a service by its virtual
// IP, and clients outside by its published port, which nftables balances. Then each node changes to nftables alone and
// back, while tasks ask the service over new connections and over old ones, and others its port. Nothing may be lost.
func TestSocketBalancer(t *testing.T) {
	need.Feature(t, "socket-hooks", socklb.Probe(t.Context()))
	// Nodes cut their connections to the tasks of a node that gossip misses for a second or two. On a busy machine a
	// daemon may need that long to start again.
	patient := []string{"--balancer", socklb.Name, "--gossip-scale", "4"}
	l := labtest.Up(t, lab.Config{Hosts: 2, Dir: "/run/shoal-sockets", Prefix: "ssck", Subnet: "10.85.0.0/24",
		DaemonFlags: patient}, "whoami.tar")
	w := &world{T: t, lab: l, api: l.Hosts()[0]}
	w.create("sockets-stopped", 0, published(8291, network.TCP)) // a node without ports and tasks has no maps
	w.eventually(15*time.Second, "the eBPF maps of an empty node", func() error { return checkEmptyMaps(l, w.api) })
	app := w.network("sockets-net")
	web := w.start("sockets-web", 3, attached(app), published(8290, network.TCP))
	clients := w.startGlobal("sockets-client", attached(app))
	for _, client := range clients {
		w.eventually(15*time.Second, "the virtual IP", func() error {
			return balanced(client, "sockets-web", nil, slots("sockets-web", web))
		})
	}
	w.answered(ask, l.Hosts(), 8290, 12, "task", slots("sockets-web", web))
	w.undrifted()
	w.must(w.driversOf(l.Hosts()[0], plainBalancer, socklb.Name))

	service, err := w.service("sockets-web")
	w.must(err)
	vip := net.JoinHostPort(virtual(service, app), "80")
	began, end := time.Now(), w.startTasks(vip, clients, w.routes(8290, l.Hosts()...)...)
	old := w.askOn(vip, clients)
	for _, change := range []struct{ flag, balancer string }{{plainBalancer, plainBalancer}, {"auto", socklb.Name}} {
		for _, h := range l.Hosts() {
			w.must(l.ReplaceDaemon(t.Context(), h, shoaldWith(w, t.TempDir(), "--balancer "+change.flag)))
			w.must(l.Ready(t.Context()))
			w.eventually(15*time.Second, "the other balancer", func() error {
				return w.driversOf(h, slices.Compact([]string{plainBalancer, change.balancer})...)
			})
			w.undrifted()
			old = append(old, w.askOn(vip, clients)...)
		}
	}
	for _, o := range old {
		if err := o.end(); err != nil {
			t.Error(err)
		}
	}
	if lost := end(); len(lost.Failures) > 0 || lost.Requests == 0 {
		t.Errorf("%d requests, lost:\n%s", lost.Requests, load.Details(lost.Failures, began))
	}
}

// driversOf returns an error unless the host balances its ingress network with the first driver, and its tasks' virtual
// IPs with the last.
func (w *world) driversOf(h lab.Host, want ...string) error {
	var seen diag.Balancer
	if err := h.Call(w.Context(), http.MethodGet, "/shoal/lb", nil, &seen); err != nil {
		return err
	}
	drivers := map[string]bool{}
	for _, n := range seen.Namespaces {
		if len(n.Services) > 0 {
			drivers[n.Driver] = true
		}
	}
	if got := slices.Sorted(maps.Keys(drivers)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		return fmt.Errorf("%s balances with %v, want %v", h.Name, got, want)
	}
	return nil
}

// startTasks lets the clients ask the address, each time over a new connection, until end is called. Requests take the
// routes too.
func (w *world) startTasks(address string, clients []swarm.Task, routes ...*load.Route) (end func() load.Tally) {
	// On a busy machine, the tasks may not receive enough CPU time for the full rate. The limit keeps their accept
	// queues short, so that a timeout means a lost request.
	const inFlight = 32
	for _, client := range clients {
		ask := load.AskerWithin(labtest.Within(3*time.Second), address, fromTask(client))
		routes = append(routes, &load.Route{Name: "from " + w.hostname(client.NodeID), Ask: ask})
	}
	began, prober := time.Now(), load.StartLimited(w.Context(), 2*time.Millisecond, inFlight, routes...)
	return func() load.Tally {
		prober.Stop()
		return load.Measure(prober.Samples(), began, time.Now(), time.Now()).During
	}
}

// openFlow is a connection, or a connected datagram socket, over which a task asks without pause.
type openFlow struct {
	*caller
	name string
	stop chan struct{}
	done chan error
}

// askOn opens a flow of each protocol from each client to the address.
func (w *world) askOn(address string, clients []swarm.Task) (all []*openFlow) {
	w.Helper()
	for _, client := range clients {
		for _, protocol := range []string{"tcp", "udp"} {
			c, err := fromTask(client)(w.Context(), protocol, address)
			w.must(err)
			f := &openFlow{newCaller(c, protocol), fmt.Sprintf("%s from %s since %s", protocol,
				w.hostname(client.NodeID), time.Now().Format(clock)), make(chan struct{}), make(chan error, 1)}
			go func() { f.done <- f.run() }()
			all = append(all, f)
		}
	}
	return all
}

// run asks until the flow is to end. The same task must answer each time.
func (f *openFlow) run() error {
	first := ""
	for pace := time.Tick(20 * time.Millisecond); ; {
		r, err := f.ask()
		if err != nil {
			return fmt.Errorf("%s, at %s: %w", f.name, time.Now().Format(clock), err)
		}
		if first == "" {
			first = r["task"]
		}
		if r["task"] != first {
			return fmt.Errorf("%s: %s answers, not %s", f.name, r["task"], first)
		}
		select {
		case <-f.stop:
			return nil
		case <-pace:
		}
	}
}

func (f *openFlow) end() error {
	close(f.stop)
	defer f.Close()
	return <-f.done
}
