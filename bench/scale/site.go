package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/socklb"
	"shoal/node/netsync"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/fastpath"
	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
)

const (
	// owners is the number of other nodes, which run the services' tasks.
	owners = 100
	// tasksEach is the number of tasks of each service.
	tasksEach = 5
	// timeout bounds the wait for one change, and the time for the changes of one kind.
	timeout, enough = 5 * time.Minute, 30 * time.Second
)

// addUnderlay makes the link with the node's own address.
func addUnderlay() error {
	return ip("link set lo up", "link add under type bridge", "addr add 192.0.2.1/24 dev under", "link set under up")
}

// ip runs ip(8) with each line of arguments.
func ip(lines ...string) error {
	for _, line := range lines {
		if out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", line, err, out)
		}
	}
	return nil
}

// site is a node with client tasks, and what it knows of all others.
type site struct {
	*netsync.Syncer
	table    *endpoint.Table
	network  *api.Network
	services []*api.Service
	nodes    []*api.Node
	seq      [owners]uint64
	next     netip.Addr
	saveErr  error

	mu      sync.Mutex
	written time.Time // when the kernel was changed last
	applied chan uint64
}

// The site is the syncer's Source.
func (s *site) View() *endpoint.View { return s.table.View() }
func (*site) Revision() uint64       { return 1 }
func (s *site) AssignedObjects() ([]*api.Network, []*api.Service, []*api.Node) {
	return []*api.Network{s.network}, s.services, s.nodes
}

func (s *site) Applied(v *endpoint.View, _ uint64, _ ...string) {
	select { // only the newest counts
	case <-s.applied:
	default:
	}
	s.applied <- v.Version()
}

func (s *site) noteWrite() {
	s.mu.Lock()
	s.written = time.Now()
	s.mu.Unlock()
}

// timedBalancer, timedPrograms and timedLinks note when they have changed something.
type timedBalancer struct {
	lb.Driver
	site *site
}

func (b timedBalancer) Apply(ctx context.Context, d lb.Desired, options ...lb.Option) (int, error) {
	n, err := b.Driver.Apply(ctx, d, options...)
	if n > 0 {
		b.site.noteWrite()
	}
	return n, err
}

type timedPrograms struct {
	*fastpath.Datapath
	site *site
}

func (p timedPrograms) Apply(ctx context.Context, d fastpath.Desired, full bool) ([]string, error) {
	changes, err := p.Datapath.Apply(ctx, d, full)
	if !full { // the syncer calls it only after a change
		p.site.noteWrite()
	}
	return changes, err
}

type timedLinks struct {
	*rtnl.Kernel
	site *site
}

func (l timedLinks) Apply(ctx context.Context, ops []vxlan.Op) error {
	err := l.Kernel.Apply(ctx, ops)
	if len(ops) > 0 {
		l.site.noteWrite()
	}
	return err
}

// address returns the next free address of the network.
func (s *site) address() netip.Addr {
	s.next = s.next.Next()
	return s.next
}

func newSite(services int) *site {
	s := &site{table: endpoint.New("n1", 1), network: &api.Network{VNI: 4097},
		next: netip.MustParseAddr("10.0.0.1"), applied: make(chan uint64, 1)}
	s.network.ID, s.network.Spec.Name = "app", "app"
	s.network.IPAMOptions = &swarm.IPAMOptions{
		Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/12")}}}
	for i := range owners + 1 {
		n := &api.Node{Number: uint32(i + 1), DataPathAddr: vtep(i + 1)}
		n.ID = fmt.Sprint("n", i+1)
		s.nodes = append(s.nodes, n)
	}
	for i := range services {
		one := &api.Service{}
		one.ID, one.Spec.Name = fmt.Sprint("s", i), fmt.Sprint("s", i)
		one.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: s.network.ID}}
		one.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{
			{NetworkID: s.network.ID, Addr: netip.PrefixFrom(s.address(), 12)}}
		s.services = append(s.services, one)
	}
	return s
}

// vtep returns the address of a node by its number.
func vtep(number int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(number)}) }

// task is a task of a service on another node.
type task struct {
	service, slot, turn int
	addr                netip.Addr
}

// owner returns the number of the task's node.
func (t task) owner() int { return (t.service + t.slot) % owners }

// record returns the next record of the task's node, about this task.
func (s *site) record(t task, state endpoint.State) endpoint.Record {
	s.seq[t.owner()]++
	name := fmt.Sprintf("s%d.%d", t.service, t.slot)
	return endpoint.Record{
		Owner: fmt.Sprint("n", t.owner()+2), Key: fmt.Sprint("t", t.service, "-", t.slot, "-", t.turn), Epoch: 1,
		Seq: s.seq[t.owner()],
		Value: endpoint.Value{
			State: state, ServiceID: fmt.Sprint("s", t.service), ServiceName: fmt.Sprint("s", t.service),
			TaskName: name, Slot: t.slot, Hostname: name,
			VTEP: vtep(t.owner() + 2),
			Attachments: []endpoint.Attachment{
				{NetworkID: s.network.ID, MAC: plan.MAC(t.addr), Addrs: []netip.Addr{t.addr}}},
		},
	}
}

// client returns a task of this node.
func (s *site) client(i int) *api.Task {
	t := &api.Task{ServiceName: "client"}
	t.ID, t.ServiceID, t.Slot, t.NodeID = fmt.Sprint("c", i), "client", i, "n1"
	a := swarm.NetworkAttachment{Addresses: []netip.Prefix{netip.PrefixFrom(s.address(), 12)}}
	a.Network.ID, a.Network.Spec = s.network.ID, s.network.Spec
	t.NetworksAttachments = []swarm.NetworkAttachment{a}
	return t
}

// run calls f with the site's syncer, which has client tasks. Then it calls again with that of a new process, which
// finds everything as the first one left it, and takes all away.
func (s *site) run(ctx context.Context, balancer string, clients int, f, again func() error) (err error) {
	dir, err := os.MkdirTemp("", "shoal-scale-")
	if err != nil {
		return err
	}
	m := machine{dir: dir, balancer: balancer}
	defer func() { err = errors.Join(err, m.remove()) }()
	for i := range clients {
		m.tasks = append(m.tasks, s.client(i))
	}
	for _, use := range []func() error{f, again} {
		if err := s.process(ctx, m, use); err != nil {
			return err
		}
	}
	return nil
}

// machine is what stays when a process ends.
type machine struct {
	dir, balancer string
	tasks         []*api.Task
}

func (m machine) namespaces() string { return filepath.Join(m.dir, "netns") }
func (m machine) sockets() string    { return filepath.Join(m.dir, "bpf") }
func (m machine) frames() string     { return filepath.Join(m.dir, "fastpath") }

func (m machine) remove() error {
	kernel, err := rtnl.New(rtnl.Config{Directory: m.namespaces()})
	if err == nil {
		err = errors.Join(fastpath.Remove(fastpath.Config{Dir: m.frames(), Links: kernel}), kernel.Close())
	}
	_, swept := netns.Sweep(m.namespaces(), func(string) bool { return false })
	return errors.Join(err, socklb.Remove(m.sockets()), swept, os.RemoveAll(m.dir))
}

// process calls f while a new process takes care of the machine.
func (s *site) process(ctx context.Context, m machine, f func() error) (err error) {
	driver, closeDriver, err := newBalancer(m.balancer, m.sockets())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeDriver()) }()
	kernel, err := rtnl.New(rtnl.Config{Directory: m.namespaces()})
	if err != nil {
		return err
	}
	defer kernel.Close()
	cfg := netsync.Config{
		Dir: m.dir, Source: s, Overlay: timedLinks{kernel, s}, HostLinks: kernel, Balancer: timedBalancer{driver, s},
		Firewall: hostfirewall.New(), Names: &names{}, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Self: plan.Self{ID: "n1", Number: 1, VTEP: vtep(1), Ports: new(api.Cluster).Ports(),
			MTU: 1500, GatewayMTU: 1500, NamespaceDir: m.namespaces(), FastPath: m.balancer == socklb.Name},
	}
	if cfg.Self.FastPath {
		programs := fastpath.New(fastpath.Config{Dir: m.frames(), Links: kernel})
		defer func() { err = errors.Join(err, programs.Close()) }()
		cfg.FastPath = timedPrograms{programs, s}
	}
	if s.Syncer, err = netsync.New(cfg); err != nil {
		return err
	}
	for _, t := range m.tasks {
		if err := s.Adopt(t); err != nil {
			return err
		}
	}
	select { // what the last process applied
	case <-s.applied:
	default:
	}
	running, stop := context.WithCancel(ctx)
	var loop sync.WaitGroup
	loop.Go(func() { s.Run(running) })
	loop.Go(func() { netsync.SaveEndpoints(running, m.dir, s.table, func(err error) { s.saveErr = err }) })
	err = f()
	stop()
	loop.Wait()
	return errors.Join(err, s.saveErr)
}

// await waits until the kernel follows the table as it is now, and returns when it was changed last.
func (s *site) await(ctx context.Context) (time.Time, error) {
	want, late := s.table.View().Version(), time.After(timeout)
	for {
		select {
		case got := <-s.applied:
			if got >= want {
				s.mu.Lock()
				defer s.mu.Unlock()
				return s.written, nil
			}
		case <-late:
			return time.Time{}, fmt.Errorf("the kernel does not follow: %s", s.Status().Err)
		case <-ctx.Done():
			return time.Time{}, ctx.Err()
		}
	}
}

// processorTime returns what this process has used so far.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
