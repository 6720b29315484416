//go:build lab

package parity

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/node/diag"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// serverPort is the port of the servers that the test runs in the namespaces of the tasks and of the client.
const serverPort = 7000

// cluster is a lab whose first host has the settings. The task remote runs on the second host.
type cluster struct {
	*lab.Lab
	host  lab.Host
	tasks map[string]swarm.Task
	flows []flow
	// arrived maps the ID of each request that a server has received to its source, as an address with a port.
	arrived sync.Map
	// held blocks the responses to /held while it is locked.
	held sync.RWMutex
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCluster(t *testing.T, datapath string, hosts int) *cluster {
	number := map[string]int{"kernel": 1, "auto": 4}[datapath]
	l := labtest.Up(t, lab.Config{Hosts: hosts, Router: true, Dir: "/run/shoal-parity-" + datapath,
		Prefix: "par" + datapath[:1], Subnet: fmt.Sprintf("10.97.%d.0/24", 200+number),
		DaemonFlags: []string{"--datapath", datapath}}, "whoami.tar")
	c := &cluster{Lab: l, host: l.Hosts()[0], tasks: map[string]swarm.Task{}}
	must(t, c.host.Call(t.Context(), http.MethodPost, "/networks/create",
		map[string]any{"Name": "app", "Driver": "overlay", "EnableIPv6": true, "IPAM": ipam(staticAddrs, nil)}, nil))
	port := func(number uint32, mode swarm.PortConfigPublishMode, protocols ...network.IPProtocol) lab.Option {
		return func(s *swarm.ServiceSpec) {
			for _, p := range protocols {
				s.EndpointSpec.Ports = append(s.EndpointSpec.Ports,
					swarm.PortConfig{Protocol: p, TargetPort: serverPort, PublishedPort: number, PublishMode: mode})
			}
		}
	}
	routed := func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{labels.HTTPHost + "." + strconv.Itoa(serverPort): proxiedName,
			labels.HTTPTLS: labels.TLSOff}
	}
	admin := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.CapabilityAdd = []string{"CAP_NET_ADMIN"} }
	c.start(t, "remote", lab.On("h2"), lab.Attached("app"), routed, port(8001, "ingress", "tcp", "udp"))
	bound := func(s *swarm.ServiceSpec) {
		s.EndpointSpec.Ports = append(s.EndpointSpec.Ports,
			swarm.PortConfig{Protocol: "udp", TargetPort: serverPort + 1, PublishedPort: 8005})
	}
	c.start(t, "local", lab.On("h1"), lab.Attached("app"), admin, bound, port(8002, "ingress", "tcp", "udp"),
		port(8003, "host", "tcp", "udp"))
	c.start(t, "plain", lab.On("h1"), admin, port(8004, "ingress", "tcp")) // it needs no connection tracking
	for _, a := range c.tasks["local"].NetworksAttachments {
		for _, p := range a.Addresses {
			if a.Network.Spec.Ingress { // this server binds the address of eth0
				c.echo(t, c.namespace("local"), netip.AddrPortFrom(p.Addr(), serverPort+1).String())
			}
		}
	}
	c.serve(t, l.RoutedClient().NamespacePath(), serverPort)
	c.addFlows(t)
	c.addServiceAddresses(t)
	must(t, c.run(t.Context(), "", observers))
	return c
}

// observers counts the packets of clients and of other nodes that pass the host's network stack. It ignores the VNI 0
// and the ports of outbound gateways, whose packets pass the stack on both datapaths.
const observers = `nft 'table inet observe { counter clients {}; counter nodes {};
	chain f { type filter hook forward priority -500;
		iifname eth1 th sport != { 7000, 7011, 7012 } counter name clients; };
	chain i { type filter hook input priority -500; udp dport 4789 @th,96,24 != 0 counter name nodes; }; }'`

func (c *cluster) start(t *testing.T, name string, options ...lab.Option) {
	endpoint := func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{} }
	spec := lab.Service(name, 1, append([]lab.Option{endpoint}, options...)...)
	must(t, c.host.Call(t.Context(), http.MethodPost, "/services/create", spec, nil))
	labtest.Eventually(t, time.Minute, name+" has started", func() error {
		tasks, err := lab.List[swarm.Task](t.Context(), c.host, "/tasks", map[string][]string{"service": {name}})
		if err != nil || len(tasks) != 1 || lab.Pid(tasks[0]) == 0 {
			return errors.Join(err, fmt.Errorf("the tasks are %+v", tasks))
		}
		c.tasks[name] = tasks[0]
		return nil
	})
	c.serve(t, c.namespace(name), serverPort)
}

// namespace returns the path of a task's namespace, or of the host's namespace for "".
func (c *cluster) namespace(task string) string {
	if task == "" {
		return c.host.NamespacePath()
	}
	return fmt.Sprintf("/proc/%d/ns/net", lab.Pid(c.tasks[task]))
}

// serve starts an HTTP server and a UDP echo server.
func (c *cluster) serve(t *testing.T, namespace string, port uint16) {
	address := fmt.Sprint("[::]:", port)
	listener, err := netns.Listen(t.Context(), namespace, "tcp", address)
	must(t, err)
	server := &http.Server{ReadHeaderTimeout: time.Minute}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.arrived.Store(r.URL.RawQuery, r.RemoteAddr)
		if r.URL.Path == "/missing" {
			http.NotFound(w, r)
		}
		if r.URL.Path == "/held" {
			c.held.RLock()
			defer c.held.RUnlock()
		}
	})
	go func() { _ = server.Serve(listener) }() // it ends with Close
	t.Cleanup(func() { must(t, server.Close()) })
	c.echo(t, namespace, address)
}

func (c *cluster) echo(t *testing.T, namespace, address string) {
	var socket net.PacketConn
	must(t, netns.Do(namespace, func() (err error) {
		socket, err = net.ListenPacket("udp", address)
		return err
	}))
	t.Cleanup(func() { must(t, socket.Close()) })
	go func() {
		buffer := make([]byte, 2048)
		for {
			n, from, err := socket.ReadFrom(buffer)
			if errors.Is(err, net.ErrClosed) {
				return
			} else if err == nil {
				c.arrived.Store(string(buffer[:n]), from.String())
				_, _ = socket.WriteTo(buffer[:n], from) // a setting may reject the reply
			}
		}
	}()
}

// run runs a script in the namespace of a task, or of the host for "". The variable A4 contains the host's address
// for clients, C4 the client's address and R4 the router's. A6, C6 and R6 do the same for IPv6.
func (c *cluster) run(ctx context.Context, task, script string) error {
	_, err := c.output(ctx, task, script)
	return err
}

func (c *cluster) output(ctx context.Context, task, script string) (string, error) {
	cmd := c.host.Command(ctx, "nsenter", "--net="+c.namespace(task), "sh", "-ec", script)
	cmd.Env = os.Environ()
	for name, addrs := range map[string][]netip.Addr{"A": lab.ClientLinkAddrs(1), "C": lab.ClientAddrs(),
		"R": lab.ClientLinkAddrs(lab.RouterNumber)} {
		cmd.Env = append(cmd.Env, name+"4="+addrs[0].String(), name+"6="+addrs[1].String())
	}
	cmd.Env = append(cmd.Env, "XTABLES_LOCKFILE="+filepath.Join(c.host.Dir, "xtables.lock"),
		"CLIENT="+c.RoutedClient().NamespacePath())
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return string(out), nil
}

// count returns and resets a counter of observers.
func (c *cluster) count(ctx context.Context, name string) (packets int, err error) {
	out, err := c.output(ctx, "", "nft reset counter inet observe "+name)
	if err == nil {
		_, rest, _ := strings.Cut(out, "packets ")
		_, err = fmt.Sscan(rest, &packets)
	}
	return packets, err
}

// reasons returns what netctl datapath names as the causes of the kernel's path.
func (c *cluster) reasons(ctx context.Context) (reasons []string, err error) {
	var d diag.DataPath
	err = c.host.Call(ctx, http.MethodGet, "/shoal/datapath", nil, &d)
	if d.Driver != "ebpf" {
		reasons = append(reasons, d.Why)
	}
	for _, list := range [][]string{d.FilteredPorts, d.FilteredClients, d.FilteredNewPorts, d.FilteredNewClients,
		d.FilteredNodes} {
		reasons = append(reasons, list...)
	}
	return reasons, err
}
