//go:build lab

package ports

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/hostrules"
	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/dataplane/ruleset"
	"shoal/dns/zone"
	"shoal/node/netsync"
	"shoal/node/plan"
	"shoal/node/resolver"
	"shoal/overlay/endpoint"
	"shoal/overlay/fastpath"
	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// insideVariable is set in the copy of the test's program that has a network namespace of its own: the node's.
const insideVariable = "SHOAL_PORTS_INSIDE"

func TestMain(m *testing.M) {
	if os.Getenv(insideVariable) != "" || os.Geteuid() != 0 {
		os.Exit(m.Run())
	}
	cmd := exec.Command("unshare", append([]string{"--net"}, os.Args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), insideVariable+"=1"), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// node is the host h1, which is the process's own namespace, with the network half of a daemon. All clients are in the
// namespace lan, which has every address of 198.18.0.0/15 and 2001:db8:1::/48. The tasks "near" and "beside" are on h1,
// "far" is on h2.
//
//	h1 up0 192.0.2.1, .3 ── lan 192.0.2.9 ── 192.0.2.2 up0 h2
type node struct {
	testing.TB
	*state
}

// state is what a test and its subtests share.
type state struct {
	dir, lan, h2 string
	untracked    bool                 // the tasks do without connection tracking, and cannot answer datagrams
	underlay6    bool                 // the nodes send VXLAN over IPv6
	protocols    []network.IPProtocol // of published ports
	extraWait    time.Duration        // for the node to follow a change
	links        *rtnl.Kernel
	programs     *fastpath.Datapath
	syncer       *netsync.Syncer
	stop         func()
	ingress      *api.Network
	nodes        []*api.Node
	table        *endpoint.Table
	seq          uint64
	speak        chan struct{} // has a task speak to a client that waits

	mu        sync.Mutex
	services  []*api.Service
	revision  atomic.Uint64
	applied   atomic.Uint64
	changed   atomic.Pointer[func()] // tells the syncer of a change of the host's rules
	balancing atomic.Pointer[func(lb.Desired)]
}

var (
	own    = map[bool]netip.Addr{false: netip.MustParseAddr("192.0.2.1"), true: netip.MustParseAddr("2001:db8::1")}
	second = map[bool]netip.Addr{false: netip.MustParseAddr("192.0.2.3"), true: netip.MustParseAddr("2001:db8::3")}
	homes  = map[string]int{"near": 1, "beside": 1, "far": 2}
	lasts  = map[string]int{"near": 11, "beside": 12, "far": 13}
)

func newNode(t testing.TB) node { return newNodeWith(t, false) }

func newNodeWith(t testing.TB, untracked bool) node { return newNodeOn(t, false, untracked) }

func newNodeOn(t testing.TB, underlay6, untracked bool) node {
	if os.Getenv(insideVariable) == "" {
		need.Feature(t, "netns", errors.New("not root"))
	}
	_ = exec.Command("modprobe", "-a", "nf_nat", "nft_chain_nat").Run() // they may be a part of the kernel
	need.Feature(t, "fast-path", fastpath.Probe(t.Context()))
	dir := t.TempDir()
	n := node{t, &state{dir: dir, lan: dir + "/lan", h2: dir + "/h2", table: endpoint.New("h1", 1),
		underlay6: underlay6, untracked: untracked, protocols: []network.IPProtocol{network.TCP, network.UDP},
		speak: make(chan struct{})}}
	n.ingress = &api.Network{VNI: 4096}
	n.ingress.ID, n.ingress.Spec.Name, n.ingress.Spec.Ingress = "ingress", "ingress", true
	n.ingress.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{
		{Subnet: netip.MustParsePrefix("10.0.0.0/24")}, {Subnet: netip.MustParsePrefix("fd00::/64")}}}
	for number := 1; number <= 2; number++ {
		one := &api.Node{Number: uint32(number), DataPathAddr: n.self(number).VTEP}
		one.ID = n.self(number).ID
		n.nodes = append(n.nodes, one)
	}
	n.wire()
	var err error
	n.links, err = rtnl.New(rtnl.Config{Directory: n.self(1).NamespaceDir})
	n.must(err)
	t.Cleanup(n.remove)
	n.start()
	for _, name := range []string{"near", "beside"} {
		_, err := n.syncer.Connect(t.Context(), n.task(name))
		n.must(err)
	}
	n.startFar()
	for name := range homes {
		n.serve(name)
	}
	return n
}

// run runs a subtest.
func (n node) run(name string, test func(node)) {
	n.TB.(*testing.T).Run(name, func(t *testing.T) { test(node{t, n.state}) })
}

func (n node) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

// sh runs commands in a namespace, "" for the node's, and returns their output.
func (n node) sh(namespace, script string, args ...any) string {
	n.Helper()
	var out []byte
	err := netns.Do(namespace, func() (err error) {
		out, err = exec.Command("sh", "-ec", fmt.Sprintf(script, args...)).CombinedOutput()
		return err
	})
	if err != nil {
		n.Fatalf("%s: %v\n%s", fmt.Sprintf(script, args...), err, out)
	}
	return string(out)
}

// eventually waits until check returns nil.
func (n node) eventually(what string, check func() error) {
	n.Helper()
	deadline := time.Now().Add(labtest.Within(20*time.Second + n.extraWait))
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			n.Fatalf("%s: %v", what, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (n node) wire() {
	n.must(errors.Join(netns.Create(n.lan), netns.Create(n.h2)))
	n.sh("", "ip link add up0 type veth peer name h1 netns %s", n.lan)
	n.sh(n.h2, "ip link add up0 type veth peer name h2 netns %s", n.lan)
	// Without its own MAC address, the bridge would change the router's address when a test adds or removes a port.
	n.sh(n.lan, `ip link add br0 address 02:00:00:00:00:fd type bridge
		for l in h1 h2; do ip link set $l master br0 up; done
		ip link set lo up; ip link set br0 up
		ip addr add 192.0.2.9/24 dev br0; ip addr add 2001:db8::9/64 dev br0 nodad
		ip route add local 198.18.0.0/15 dev lo; ip route add local 2001:db8:1::/48 dev lo
		sysctl -qw net.ipv6.ip_nonlocal_bind=1 net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
		sysctl -qew net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0`)
	for namespace, lasts := range map[string]string{"": "1 3", n.h2: "2"} {
		n.sh(namespace, `sysctl -qw net.ipv6.conf.up0.accept_dad=0; ip link set lo up; ip link set up0 up
			for i in %s; do ip addr add 192.0.2.$i/24 dev up0; ip addr add 2001:db8::$i/64 dev up0 nodad; done
			ip route add default via 192.0.2.9; ip route add default via 2001:db8::9`, lasts)
	}
}

func (n node) remove() {
	n.stop()
	n.must(errors.Join(n.syncer.Clear(context.Background()), n.programs.Close(), fastpath.Remove(n.fastPath()),
		n.links.Close()))
	_, err := netns.Sweep(n.self(2).NamespaceDir, func(string) bool { return false })
	n.sh("", "ip link del up0; nft flush ruleset")
	n.must(errors.Join(err, netns.Delete(n.lan), netns.Delete(n.h2)))
}

func (s *state) self(number int) plan.Self {
	vtep := netip.AddrFrom4([4]byte{192, 0, 2, byte(number)})
	if s.underlay6 {
		vtep = netip.MustParseAddr(fmt.Sprint("2001:db8::", number))
	}
	return plan.Self{ID: fmt.Sprint("h", number), Number: uint32(number),
		VTEP: vtep, Ports: new(api.Cluster).Ports(), MTU: 1500,
		GatewayMTU: 1500, NamespaceDir: fmt.Sprint(s.dir, "/netns", number), FastPath: number == 1,
		Untracked: s.untracked}
}

func (s *state) fastPath() fastpath.Config {
	return fastpath.Config{Dir: s.dir + "/fastpath", Links: s.links, HandOver: netsync.HandOver(s.self(1).NamespaceDir)}
}

// mesh returns the namespace of the node's balancer.
func (s *state) mesh() string { return s.self(1).NamespacePath(s.ingress.ID) }

// space returns the namespace of a task.
func (s *state) space(task string) string {
	return filepath.Join(s.self(homes[task]).NamespaceDir, "task-"+task)
}

// start runs the network half of a new daemon.
func (n node) start() {
	n.programs = fastpath.New(n.fastPath())
	var locals []plan.Local
	if n.syncer != nil {
		locals = n.syncer.Locals()
	}
	var err error
	n.syncer, err = netsync.New(netsync.Config{Dir: n.dir, Self: n.self(1), Source: n.state, Overlay: n.links,
		HostLinks: n.links, HostRules: rules{n.state}, FastPath: n.programs, Balancer: balancer{nft.New(), n.state},
		Firewall: hostfirewall.New(), Names: names{}, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))})
	n.must(err)
	for _, l := range locals {
		n.must(n.syncer.Adopt(l.Task))
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.syncer.Run(ctx) })
	n.stop = func() { cancel(); running.Wait() }
	n.sync()
}

// awaitStep waits for a step that starts after this call.
func (n node) awaitStep() {
	n.Helper()
	want := n.revision.Add(1)
	n.syncer.Trigger()
	n.eventually("the node follows", func() error {
		if n.applied.Load() < want {
			return fmt.Errorf("not yet: %s", n.syncer.Status().Err)
		}
		return nil
	})
}

// sync waits until the kernel has all that the test has changed.
func (n node) sync() {
	n.Helper()
	n.awaitStep()
	if out := n.syncer.Desired(); len(out.Overlay.Sandboxes)+len(out.Firewalls[0].PortMappings) > 0 {
		n.eventually("the first programs are loaded", func() error {
			if n.programs.NeedsPreload(fastpath.Desired{Desired: out.Overlay}) {
				return errors.New("not yet")
			}
			return nil
		})
		n.awaitStep()
	}
	n.must(n.programs.Attach(context.Background())) // a test's context has ended when it cleans up
	if why, _ := n.syncer.FastPathLimits(); why != "" {
		n.Fatal(why)
	}
}

// startFar makes h2, whose kernel carries all frames, with its task.
func (n node) startFar() {
	self, ctx := n.self(2), n.Context()
	n.must(errors.Join(os.MkdirAll(self.NamespaceDir, 0o700), netns.Create(n.space("far"))))
	links, err := rtnl.New(rtnl.Config{Host: n.h2, Directory: self.NamespaceDir})
	n.must(err)
	defer links.Close()
	out := plan.Compile(plan.Input{Self: self, Networks: []*api.Network{n.ingress}, Nodes: n.nodes,
		Records: []*endpoint.Record{{Owner: "h1", Key: endpoint.NodeKey, Seq: 1, Epoch: 1, Value: endpoint.Value{
			State: endpoint.Ready, VTEP: n.self(1).VTEP,
			Attachments: []endpoint.Attachment{n.self(1).MeshAttachment(n.ingress)}}}},
		Local: []plan.Local{{Task: n.task("far"), Namespace: n.space("far"), Live: true,
			Gateway: netip.MustParsePrefix("172.18.0.13/16")}}})
	actual, err := links.Read(ctx, out.Overlay)
	n.must(errors.Join(err, links.Apply(ctx, vxlan.Plan(out.Overlay, actual))))
	out.Firewalls[0].Namespace = n.h2
	for _, f := range out.Firewalls {
		_, err := hostfirewall.New().Apply(ctx, f)
		n.must(err)
	}
}

func addrsOf(task string) []netip.Addr {
	return []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(lasts[task])}),
		netip.MustParseAddr(fmt.Sprint("fd00::", lasts[task]))}
}

func (s *state) task(name string) *api.Task {
	t := &api.Task{ServiceName: name}
	t.ID, t.ServiceID, t.Slot, t.NodeID = name, name, 1, s.self(homes[name]).ID
	addrs := addrsOf(name)
	a := swarm.NetworkAttachment{
		Addresses: []netip.Prefix{netip.PrefixFrom(addrs[0], 24), netip.PrefixFrom(addrs[1], 64)}}
	a.Network.ID, a.Network.Spec = s.ingress.ID, s.ingress.Spec
	t.NetworksAttachments = []swarm.NetworkAttachment{a}
	return t
}

// setTask makes a task one of a service, in a state.
func (n node) setTask(name, service string, state endpoint.State) {
	home, addrs := n.self(homes[name]), addrsOf(name)
	v := endpoint.Value{State: state, ServiceID: service, ServiceName: service, TaskName: name, VTEP: home.VTEP,
		Attachments: []endpoint.Attachment{{NetworkID: n.ingress.ID, MAC: plan.MAC(addrs[0]), Addrs: addrs}}}
	if homes[name] == 1 {
		n.table.Set(name, v)
		return
	}
	n.seq++
	r := endpoint.Record{Owner: home.ID, Key: name, Seq: n.seq, Epoch: 1, Value: v}
	n.table.Merge(endpoint.Delta{Records: []endpoint.Record{r}})
}

// service is the id of the only service.
const service = "web"

// publish makes the service have these tasks, labels and ports. They lead to servedPort.
func (n node) publish(tasks []string, labels map[string]string, ports ...uint16) {
	n.Helper()
	s := &api.Service{}
	s.ID, s.Spec.Name, s.Spec.Labels = service, service, labels
	for _, port := range ports {
		for _, protocol := range n.protocols {
			s.Endpoint.Ports = append(s.Endpoint.Ports, swarm.PortConfig{Protocol: protocol, TargetPort: servedPort,
				PublishedPort: uint32(port), PublishMode: swarm.PortConfigPublishModeIngress})
		}
	}
	for name := range homes {
		of := "other"
		if slices.Contains(tasks, name) {
			of = service
		}
		n.setTask(name, of, endpoint.Ready)
	}
	n.mu.Lock()
	n.services = []*api.Service{s}
	n.mu.Unlock()
	n.sync()
}

// The state is the syncer's Source.
func (s *state) Revision() uint64 { return s.revision.Load() }

func (s *state) View() *endpoint.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table.View()
}

func (s *state) AssignedObjects() ([]*api.Network, []*api.Service, []*api.Node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return []*api.Network{s.ingress}, s.services, s.nodes
}

func (s *state) Applied(v *endpoint.View, revision uint64, held ...string) {
	if len(held) == 0 && v.Version() == s.table.View().Version() {
		s.applied.Store(revision)
	}
}

// balancer calls the state's function, if there is one, before each change of the balancer of published ports.
type balancer struct {
	lb.Driver
	*state
}

func (b balancer) Apply(ctx context.Context, d lb.Desired, options ...lb.Option) (int, error) {
	if f := b.balancing.Load(); f != nil && d.Namespace == b.mesh() {
		(*f)(d)
	}
	return b.Driver.Apply(ctx, d, options...)
}

// rules are the host's, read anew each time, and when the test says so: a driver reads those of iptables-legacy only
// every ten seconds.
type rules struct{ *state }

func (rules) Read(ctx context.Context) ([]ruleset.Chain, error) { return hostrules.New("").Read(ctx) }

func (rules) Apply(ctx context.Context, allowed ruleset.Allowed) ([]ruleset.Chain, error) {
	return hostrules.New("").Apply(ctx, allowed)
}

func (rules) HasLegacy() bool { return hostrules.New("").HasLegacy() }

func (r rules) Watch(ctx context.Context, changed func()) error {
	r.changed.Store(&changed)
	<-ctx.Done()
	return nil
}

// changeRules runs commands that change the host's packet filter, and waits until the node has seen that.
func (n node) changeRules(script string, args ...any) {
	n.Helper()
	n.sh("", script, args...)
	(*n.changed.Load())()
	n.sync()
}

// names stand for the name server, which is a process of its own.
type names struct{}

func (names) Serve(context.Context, resolver.Task) (uint16, error) { return 35353, nil }
func (names) Drop(context.Context, string) error                   { return nil }

func (names) Lookups(context.Context, string, []netip.Addr) (resolver.Lookups, error) {
	return resolver.Lookups{}, nil
}

func (names) SetNames(context.Context, zone.Model) error { return nil }
