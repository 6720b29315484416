package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
	"shoal/bench/mesh/load"
	"shoal/bench/stats"
	"shoal/control/api/labels"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/policy"
)

// loadPort is served by this process in each server's namespace.
const loadPort = 7000

// path is one row of a comparison. The address of from is not used.
type path struct {
	name     string
	from, to site
}

func routedClient(l *lab.Lab) site {
	return site{l.RoutedClient().NamespacePath(), lab.ClientAddrs()[0]}
}

// compareStatic measures three servers on one node from a task on another node. The control shows the noise.
func (b *bench) compareStatic(ctx context.Context) error {
	const static = "10.60.9.53"
	tasks, err := deploy(ctx, b.lab, policy.Service("client", 1, nil, lab.On("h1")),
		policy.Service("ordinary", 1, nil, lab.On("h2")), policy.Service("control", 1, nil, lab.On("h2")),
		policy.Service("static", 1, map[string]string{labels.Address: static}, lab.On("h2")))
	if err != nil {
		return err
	}
	tasks[3].addr = netip.MustParseAddr(static)
	return compare(ctx, "Static address on an overlay network", b.rounds, b.slice,
		path{"ordinary address", tasks[0], tasks[1]}, path{"static address", tasks[0], tasks[3]},
		path{"control", tasks[0], tasks[2]})
}

const plainMacvlan = `ip link add plain link %[1]s netns %[2]s type macvlan mode bridge
	nsenter --net=%[2]s sh -ec 'ip addr add %[3]s/24 dev plain; ip link set plain up'`

// compareLAN measures from the router, which is a machine on the LAN.
func (b *bench) compareLAN(ctx context.Context) error {
	spec := lab.Service("lan", 1, lab.On("h1"), lab.Attached("lan"))
	spec.Labels = map[string]string{labels.Address: lab.ClientLinkAddrs(220)[0].String()}
	tasks, err := deploy(ctx, b.lab, spec)
	if err != nil {
		return err
	}
	return netns.WithTemporary(func(namespace string) error {
		plain, router := site{namespace, lab.ClientLinkAddrs(221)[0]}, site{namespace: b.lab.Router().NamespacePath()}
		if err := shell(ctx, b.lab.Hosts()[0], plainMacvlan, lab.ClientLink, namespace, plain.addr); err != nil {
			return err
		}
		return compare(ctx, "Service on the LAN (target: 0.95)", b.rounds, b.slice,
			path{"plain macvlan", router, plain}, path{"service", router, tasks[0]})
	})
}

// The scripts of the plain gateway. Its VXLAN port differs from Shoal's port, so that Shoal's rules do not apply.
const (
	plainTunnel = `ip link add plain-vx up type vxlan id 99 dstport 8472 local %s remote %s dev eth0
		ip addr add 10.99.2.%d/24 dev plain-vx`
	plainSender = `ip link add plain-br up type bridge; ip addr add 10.99.1.1/24 dev plain-br
		ip link add plain up mtu 1450 master plain-br type veth peer name eth0 mtu 1450 netns %[1]s
		ip route add default via 10.99.2.2 table 99; ip rule add pref 5000 from 10.99.1.2 lookup 99
		nsenter --net=%[1]s sh -ec 'ip addr add 10.99.1.2/24 dev eth0; ip link set eth0 up
			ip route add default via 10.99.1.1'`
	plainGateway = `ip route add 10.99.1.0/24 via 10.99.2.1
		nft 'table ip plain { chain p { type nat hook postrouting priority srcnat;
			ip saddr 10.99.1.0/24 oifname %s masquerade; }; }'`
)

// compareOutbound sends from h1 through h2 to the client behind the router.
func (b *bench) compareOutbound(ctx context.Context) error {
	sender, gateway := b.lab.Hosts()[0], b.lab.Hosts()[1]
	tasks, err := deploy(ctx, b.lab, outboundService("sender", sender.Name, gateway.Name))
	if err != nil {
		return err
	}
	return netns.WithTemporary(func(plain string) error {
		err := errors.Join(shell(ctx, sender, plainTunnel, sender.Address, gateway.Address, 1),
			shell(ctx, gateway, plainTunnel, gateway.Address, sender.Address, 2),
			shell(ctx, sender, plainSender, plain), shell(ctx, gateway, plainGateway, lab.ClientLink))
		if err != nil {
			return err
		}
		if err := awaitSource(ctx, b.lab, gateway, plain, tasks[0].namespace); err != nil {
			return err
		}
		return compare(ctx, "Outbound traffic through a gateway node (target: 0.9)", b.rounds, b.slice,
			path{"plain VXLAN with NAT", site{namespace: plain}, routedClient(b.lab)},
			path{"shoal.outbound", tasks[0], routedClient(b.lab)})
	})
}

func outboundService(name, host, gateway string) swarm.ServiceSpec {
	return policy.Service(name, 1, map[string]string{labels.Outbound: gateway}, lab.On(host))
}

// compareOthers measures h1 of two labs. In one lab, h1 is both a sender and a gateway, so it has all outbound rules.
// The other lab runs the same tasks without the label.
func (b *bench) compareOthers(ctx context.Context) error {
	return harness.WithLab(ctx, b.second, func(without *lab.Lab) error {
		if err := prepare(ctx, without); err != nil {
			return err
		}
		port := func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{
				Ports: []swarm.PortConfig{{Protocol: network.TCP, TargetPort: loadPort, PublishedPort: loadPort}}}
		}
		var published, outbound []path
		for _, l := range []*lab.Lab{without, b.lab} {
			name, h1, h2 := "with a gateway", l.Hosts()[0], l.Hosts()[1]
			specs := []swarm.ServiceSpec{policy.Service("app", 1, nil, lab.On("h1"), port),
				outboundService("via-h2", "h1", "h2"), outboundService("via-h1", "h2", "h1")}
			if l == without {
				name, h1, h2 = "without a gateway", h2, h1
				delete(specs[1].Labels, labels.Outbound)
				delete(specs[2].Labels, labels.Outbound)
			}
			tasks, err := deploy(ctx, l, specs...)
			if err != nil {
				return err
			}
			err = errors.Join(awaitSource(ctx, l, h2, tasks[1].namespace), awaitSource(ctx, l, h1, tasks[2].namespace))
			if err != nil {
				return err
			}
			tasks[0].addr = lab.ClientLinkAddrs(1)[0]
			published = append(published, path{name, routedClient(l), tasks[0]})
			outbound = append(outbound, path{name, tasks[0], routedClient(l)})
		}
		// The expected difference is small, so it needs more and shorter rounds.
		return errors.Join(
			compare(ctx, "Published port of another service (target: 0.99)", 5*b.rounds, b.slice/4, published...),
			compare(ctx, "Outbound traffic of another service (target: 0.99)", 5*b.rounds, b.slice/4, outbound...))
	})
}

// compare measures the paths in rotating turns, and divides each rate by the rate of the first path in the same round.
func compare(ctx context.Context, title string, rounds int, slice time.Duration, paths ...path) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	requests := load.Job{Kind: load.Ask, Conns: 1, Warm: slice / 10, Length: slice}
	bulk := requests
	bulk.Kind = load.Bulk
	for i, p := range paths {
		if i == 0 || p.to != paths[0].to { // the servers end with this process
			go func() { fail(netns.Do(p.to.namespace, func() error { return load.Serve(loadPort) })) }()
		}
		err := await(ctx, p.name, func(context.Context) error { _, err := p.rate(requests); return err })
		if err != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
	fmt.Println(title + ": median, and ratio with its 95% interval")
	for _, job := range []load.Job{requests, bulk} {
		rates, ratios, err := stats.Paired(rounds, len(paths), func(i int) (float64, error) {
			rate, err := paths[i].rate(job)
			return rate, errors.Join(err, context.Cause(ctx))
		})
		if err != nil {
			return err
		}
		for i, p := range paths {
			rate, _, _ := stats.Interval(rates[i])
			ratio := "reference"
			if middle, low, high := stats.Interval(ratios[i]); i > 0 {
				ratio = fmt.Sprintf("%.3f (%.3f–%.3f)", middle, low, high)
			}
			unit := map[load.Kind]string{load.Ask: "requests/s", load.Bulk: "Mbit/s"}[job.Kind]
			fmt.Printf("  %-21s %7.0f %-10s  %s\n", p.name, rate, unit, ratio)
		}
	}
	return nil
}

func (p path) rate(job load.Job) (rate float64, err error) {
	job.Target = netip.AddrPortFrom(p.to.addr, loadPort)
	err = netns.Do(p.from.namespace, func() error {
		rate, err = load.Rate(job)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("%s: %w", p.name, err)
	}
	return rate, nil
}
