package soak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
)

// The services with their own addresses. staticService sends through the floating address, and namedService through
// the last worker, which the operations lose, replace and turn into a tunnel node.
const staticService, lanService, namedService = "static", "lan", "named"

// addressServices returns no service while the cluster runs a release without service addresses.
func (c *cluster) addressServices() []string {
	if c.runsRelease() {
		return nil
	}
	return []string{staticService, lanService, namedService}
}

func (c *cluster) lanGateway() netip.Addr { return c.unusedAddr(9) }

func (c *cluster) lanAddr() netip.Addr { return c.unusedAddr(20) }

func (c *cluster) deployAddresses(ctx context.Context) error {
	if c.runsRelease() {
		return nil
	}
	gateways := c.gateways()
	err := c.await(ctx, "a macvlan network", func(ctx context.Context) error { // the nodes must agree on a version
		return c.run(ctx, fmt.Sprintf("network create -d macvlan --scope swarm --subnet %s --gateway %s lan",
			netip.PrefixFrom(c.lanAddr(), 24).Masked(), c.lanGateway()))
	})
	if err != nil {
		return err
	}
	const create = "service create --detach --no-resolve-image --restart-delay 1s --update-monitor 1s " +
		"--rollback-monitor 1s --update-parallelism 0 --rollback-parallelism 0 --update-failure-action continue " +
		"--rollback-failure-action continue --network fixed --name "
	// The role intruder connects to these names from its first moment. Its journal is not the workload's journal.
	const sender = " --host db:%[1]s --host tasks.db:%[1]s --mount type=tmpfs,target=/journal soak/app:v1 intruder"
	// The range keeps other tasks off the static address that is currently unused.
	return c.run(ctx, "network create -d overlay --subnet 10.61.0.0/24 --ip-range 10.61.0.0/25 fixed",
		create+staticService+" --label shoal.address=10.61.0.200 --label shoal.outbound=@web"+
			fmt.Sprintf(sender, gateways[0].server),
		create+namedService+" --replicas 2 --label shoal.outbound="+c.Lab.Hosts()[Hosts-1].Name+
			fmt.Sprintf(sender, gateways[1].server),
		create+lanService+" --network lan --label shoal.address="+c.lanAddr().String()+
			" --label shoal.mac-address=02:00:00:00:50:01 soak/app:v1 web")
}

// updateAddresses replaces the tasks. It also alternates the static address, which rollbacks and restores revert.
func (c *cluster) updateAddresses(ctx context.Context) (err error) {
	for _, service := range c.addressServices() {
		command := "service update --detach --force "
		if service == staticService {
			command += fmt.Sprintf("--label-add shoal.address=10.61.0.%d ", 200+c.deployments%2)
		}
		err = errors.Join(err, c.run(ctx, command+service))
	}
	return err
}

func namespaceOf(t swarm.Task) string { return fmt.Sprintf("/proc/%d/ns/net", lab.Pid(t)) }

func (c *cluster) staticAddressWorks(ctx context.Context, _ *outcome) error {
	if c.runsRelease() {
		return nil
	}
	var s swarm.Service
	static, staticErr := lab.Running(ctx, c.manager(), staticService, 1)
	peers, peersErr := lab.Running(ctx, c.manager(), lanService, 1)
	vip, vipErr := lab.VirtualIP(ctx, c.manager(), lanService, "fixed")
	err := errors.Join(staticErr, peersErr, vipErr,
		c.manager().Call(ctx, http.MethodGet, "/services/"+staticService, nil, &s))
	if err != nil {
		return err
	}
	addr, err := netip.ParseAddr(s.Spec.Labels[labels.Address])
	if err != nil {
		return err
	}
	own, peer := namespaceOf(static[0]), namespaceOf(peers[0])
	return errors.Join(connect(ctx, peer, own, addr, netip.Addr{}), connect(ctx, own, peer, vip, addr))
}

func (c *cluster) lanServiceResponds(ctx context.Context, _ *outcome) error {
	if c.runsRelease() {
		return nil
	}
	tasks, err := lab.Running(ctx, c.manager(), lanService, 1)
	names, namesErr := lab.Hostnames(ctx, c.manager())
	if err := errors.Join(err, namesErr); err != nil {
		return err
	}
	h, err := c.Lab.Host(names[tasks[0].NodeID])
	if err != nil {
		return err
	}
	task := namespaceOf(tasks[0])
	return errors.Join(c.partner.hasSeen(lanService),
		connect(ctx, h.NamespacePath(), task, c.lanAddr(), h.Address),
		connect(ctx, c.partner.namespace, task, c.lanAddr(), netip.Addr{}))
}

// gateway is the outbound gateway of a service. The service's tasks connect to server, which must see only source.
type gateway struct {
	service        string
	tasks          int
	server, source netip.Addr
}

func (c *cluster) gateways() []gateway {
	return []gateway{{staticService, 1, c.unusedAddr(10), c.floating},
		{namedService, 2, c.unusedAddr(11), c.Lab.Hosts()[Hosts-1].Address}}
}

func (c *cluster) gatewaysWork(ctx context.Context, _ *outcome) (err error) {
	if c.runsRelease() {
		return nil
	}
	for _, g := range c.gateways() {
		tasks, tasksErr := lab.Running(ctx, c.manager(), g.service, g.tasks)
		err = errors.Join(err, tasksErr, c.partner.hasSeen(g.service))
		for _, t := range tasks {
			err = errors.Join(err, connect(ctx, namespaceOf(t), c.partner.namespace, g.server, g.source))
		}
	}
	return err
}

func (c *cluster) lanAddressWasUnique(context.Context, *outcome) error {
	return errorOf(&c.partner.duplicate)
}

func (c *cluster) sourcesWereFixed(context.Context, *outcome) error { return errorOf(&c.partner.leak) }
