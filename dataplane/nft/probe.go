package nft

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// ErrMissing is wrapped by the errors of Probe.
var ErrMissing = fmt.Errorf("nftables support is missing from this kernel")

// probeTable is deleted in the transaction that creates it.
const probeTable = "shoal_probe"

// Probe returns nil, or why this kernel cannot do what the driver needs. It sends one rule of each kind to the kernel
// and deletes them in the same transaction.
func Probe(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	c, err := netfilter.Open("")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrMissing, err)
	}
	defer c.Close()
	from := []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	sample := lb.Desired{MasqueradeFrom: from}
	for i, s := range []lb.Service{{}, {Algorithm: lb.SourceHash}, {Sticky: time.Hour}} {
		s.Addr = netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})
		if i > 0 { // the first one refuses its clients
			s.Backends = []lb.Backend{{Addr: s.Addr, Weight: 1}}
		}
		sample.Services = append(sample.Services, &s)
	}
	t := wholeTable(sample)
	t.Table = probeTable
	if err := c.Try(t); err != nil {
		return fmt.Errorf("%w: %w", ErrMissing, err)
	}
	return nil
}
