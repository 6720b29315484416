package ipvs

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"

	"github.com/moby/ipvs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/overlay/netns"
)

// ErrMissing is wrapped by the errors of Probe.
var ErrMissing = errors.New("ipvs is missing from this kernel")

// Probe returns nil, or why this kernel cannot do what the driver needs. It first tries to load the module.
func Probe(ctx context.Context) error {
	// This fails if IPVS is built in or if loading is not allowed. The check below decides.
	_ = exec.CommandContext(ctx, "modprobe", "-q", "ip_vs").Run()
	if _, err := netlink.GenlFamilyGet("IPVS"); err != nil {
		return fmt.Errorf("%w (module ip_vs): %w", ErrMissing, err)
	}
	if err := tryScheduler(string(lb.RoundRobin)); err != nil {
		return fmt.Errorf("%w: scheduler rr: %w", ErrMissing, err)
	}
	c, err := netfilter.Open("")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrMissing, err)
	}
	defer c.Close()
	l := layout(true, []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")})
	l.Table = "shoal_probe_ipvs"
	if err := c.Try(netfilter.Table{Layout: l}); err != nil {
		return fmt.Errorf("%w: add the nftables rules for ipvs: %w", ErrMissing, err)
	}
	return nil
}

// Supports returns nil if the kernel has the algorithm's scheduler. It asks the kernel once for each algorithm.
func (d *Driver) Supports(a lb.Algorithm) error {
	switch a {
	case "":
		a = lb.RoundRobin
	case lb.RoundRobin, lb.WeightedRoundRobin, lb.LeastConn, lb.WeightedLeastConn, lb.SourceHash, lb.Maglev:
	default:
		return fmt.Errorf("ipvs does not support the unknown algorithm %q", a)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	known, ok := d.algorithms[a]
	if !ok {
		known = tryScheduler(string(a))
		if known != nil {
			known = fmt.Errorf("ipvs does not support the algorithm %q: %w", a, known)
		}
		d.algorithms[a] = known
	}
	return known
}

// tryScheduler creates a service with the scheduler in a temporary namespace.
func tryScheduler(name string) error {
	return netns.WithTemporary(func(path string) error {
		vs, err := ipvs.New(path)
		if err != nil {
			return err
		}
		defer vs.Close()
		err = vs.NewService(&ipvs.Service{FWMark: 1, AddressFamily: unix.AF_INET, SchedName: name, Netmask: ^uint32(0)})
		if errors.Is(err, unix.ENOENT) {
			err = fmt.Errorf("the kernel has no scheduler ip_vs_%s", name)
		}
		return err
	})
}
