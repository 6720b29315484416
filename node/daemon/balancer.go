package daemon

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/ipvs"
	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/dataplane/socklb"
)

// balancer is a driver that a node may use.
type balancer struct {
	driver lb.Driver
	// fallback balances the namespaces that the driver cannot, nil if there are none.
	fallback lb.Driver
	probe    func(context.Context) error // returns why the kernel cannot do what the driver needs
	// use is what auto uses the driver for although an earlier one is there, for display. If it is "", auto does not.
	use string
}

// balancers lists the drivers in order of preference. eBPF costs nothing per packet and leaves to nftables what it
// cannot balance, nftables costs less per flow than IPVS, and IPVS supports more algorithms. The driver ebpf keeps its
// programs at socketDir.
func balancers(socketDir string) []balancer {
	return []balancer{
		{driver: socklb.New(socketDir), fallback: nft.New(), probe: socklb.Probe},
		{driver: nft.New(), probe: nft.Probe},
		{driver: ipvs.New(), probe: ipvs.Probe, use: "the algorithms lc and wlc"},
	}
}

// socketDir returns where the node keeps the programs of the driver ebpf.
func (cfg Config) socketDir() string { return filepath.Join(cfg.ExecDir, "bpf") }

// openBalancer returns the balancer that is requested for this machine, and the reason for the choice.
func openBalancer(ctx context.Context, cfg Config) (_ lb.Driver, why string, err error) {
	if err := hostfirewall.Probe(ctx); err != nil {
		return nil, "", fmt.Errorf("nftables is required for published ports and DNS: %w", err)
	}
	selector, why, err := chooseBalancer(ctx, cfg.Balancer, balancers(cfg.socketDir()))
	if err != nil {
		return nil, "", err
	}
	if selector.Name() == socklb.Name {
		return selector, why, nil
	}
	former, err := socklb.Leftover(cfg.socketDir())
	if former != nil {
		selector.Replace(former)
	}
	return selector, why, err
}

// chooseBalancer returns the requested one of the balancers and the reason for the choice. For auto that is the first
// that the kernel supports, with those that are useful beside it: each namespace gets the first that suits it.
func chooseBalancer(ctx context.Context, desired string, all []balancer) (_ *lb.Selector, why string, err error) {
	auto := desired == "" || desired == "auto"
	var drivers []lb.Driver
	var reasons, names []string
	var missing []error
	for _, b := range all {
		name := b.driver.Name()
		names = append(names, name)
		if !auto && desired != name || len(drivers) > 0 && b.use == "" {
			continue
		}
		if err := b.probe(ctx); err != nil {
			missing = append(missing, err)
			if len(drivers) > 0 {
				err = fmt.Errorf("%s are unavailable: %w", b.use, err)
			}
			reasons = append(reasons, err.Error())
			continue
		}
		if len(drivers) > 0 {
			reasons = append(reasons, "and "+name+" for "+b.use)
		} else if len(missing) == 0 {
			reasons = append(reasons, "the best option that this kernel supports")
		}
		if drivers = append(drivers, b.driver); b.fallback != nil {
			drivers = append(drivers, b.fallback)
		}
	}
	switch {
	case len(drivers)+len(missing) == 0:
		return nil, "", fmt.Errorf("unknown balancer %q: choose auto or one of %s", desired, strings.Join(names, ", "))
	case len(drivers) == 0 && auto:
		return nil, "", errors.Join(missing...)
	case len(drivers) == 0:
		return nil, "", fmt.Errorf("--balancer %s: %w: remove the flag to select a supported balancer automatically",
			desired, missing[0])
	case desired == drivers[0].Name():
		reasons = []string{"chosen by --balancer"}
	}
	return lb.NewSelector(drivers...), strings.Join(reasons, "; "), nil
}
