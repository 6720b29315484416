// Command addresses measures service addresses on a lab of three hosts with a router: a static address beside an
// ordinary address, a service on the LAN beside plain macvlan, an outbound gateway beside plain VXLAN with NAT, the
// failover of a floating gateway, and the cost of an outbound gateway for other services.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
	"shoal/test/framework/policy"
	"shoal/test/framework/web"
)

// waitTimeout limits every wait for the cluster.
const waitTimeout = time.Minute

// bench is one run of the benchmark.
type bench struct {
	lab *lab.Lab
	// second describes the lab without an outbound gateway.
	second       lab.Config
	rounds, cuts int
	slice        time.Duration
}

func main() { harness.Main("addresses", run) }

func run(ctx context.Context) error {
	var b bench
	config := lab.Config{
		Hosts: 3, Router: true, Prefix: "adr", Dir: "/run/shoal-addressbench", Subnet: "10.97.213.0/24",
		Images: []string{"bin/whoami.tar"}, Timeout: waitTimeout,
	}
	subnet := flag.String("second-subnet", "10.97.214.0/24", "an unused /24 for the lab without an outbound gateway")
	flag.IntVar(&b.rounds, "rounds", 81, "rounds of speed. The measurement others runs five times as many")
	flag.IntVar(&b.cuts, "cuts", 10, "power cuts of the floating gateway")
	flag.DurationVar(&b.slice, "slice", 40*time.Millisecond, "duration of one measurement of speed")
	measurements, err := harness.ParseFlags(&config, []harness.Measurement{
		{Name: "static", Run: b.compareStatic},
		{Name: "lan", Run: b.compareLAN},
		{Name: "outbound", Run: b.compareOutbound},
		{Name: "failover", Run: b.powerCuts},
		{Name: "others", Run: b.compareOthers},
	})
	if err != nil {
		return err
	}
	if b.rounds < 6 || b.cuts < 1 || b.slice < 10*time.Millisecond {
		return errors.New("-rounds must be at least 6, -cuts at least 1, and -slice at least 10ms")
	}
	b.second = config
	b.second.Prefix, b.second.Dir, b.second.Subnet = "noadr", config.Dir+"-2", *subnet
	return harness.RunEach(ctx, config, measurements, func(ctx context.Context, l *lab.Lab) error {
		b.lab = l
		return prepare(ctx, l)
	})
}

// prepare creates the overlay network of package policy, and a macvlan network on the router's link.
func prepare(ctx context.Context, l *lab.Lab) error {
	router := lab.ClientLinkAddrs(lab.RouterNumber)[0]
	lan := network.CreateRequest{Name: "lan", Driver: "macvlan", Scope: "swarm", IPAM: &network.IPAM{
		Config: []network.IPAMConfig{{Subnet: netip.PrefixFrom(router, 24).Masked(), Gateway: router}}}}
	return errors.Join(policy.Prepare(ctx, l), await(ctx, "the macvlan network", func(ctx context.Context) error {
		return l.Call(ctx, http.MethodPost, "/networks/create", lan, nil)
	}))
}

func await(ctx context.Context, what string, check func(context.Context) error) error {
	return lab.WaitFor(ctx, waitTimeout, what, check)
}

// site is a network namespace with its address.
type site struct {
	namespace string
	addr      netip.Addr
}

// deploy creates services with one replica. It returns their tasks, with their addresses on their last network.
func deploy(ctx context.Context, l *lab.Lab, specs ...swarm.ServiceSpec) (sites []site, err error) {
	if err := web.Deploy(ctx, l, specs...); err != nil {
		return nil, err
	}
	for _, spec := range specs {
		tasks, err := lab.Running(ctx, l, spec.Name, 1)
		if err != nil {
			return nil, fmt.Errorf("find the task of %s: %w", spec.Name, err)
		}
		attached := tasks[0].NetworksAttachments
		sites = append(sites, site{policy.Namespace(tasks[0]), attached[len(attached)-1].Addresses[0].Addr()})
	}
	return sites, nil
}

// shell formats a script, and runs it on a host.
func shell(ctx context.Context, h lab.Host, script string, values ...any) error {
	script = fmt.Sprintf(script, values...)
	if out, err := h.Command(ctx, "sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s on %s: %w: %s", script, h.Name, err, out)
	}
	return nil
}
