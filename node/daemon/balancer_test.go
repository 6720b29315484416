package daemon

import (
	"context"
	"errors"
	"strings"
	"testing"

	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbfake"
)

// named is a driver with a name of its own.
type named struct {
	*lbfake.Driver
	name string
}

func (n named) Name() string { return n.name }

// TestChooseBalancer checks which balancer a node takes, and that it says why there is no better one.
func TestChooseBalancer(t *testing.T) {
	for _, tt := range []struct {
		desired, missing string // drivers that the kernel cannot run
		want, why        string
		lc               bool // least connections are supported
	}{
		{desired: "auto", want: "ebpf", why: "the best option that this kernel supports; and ipvs for lc", lc: true},
		{desired: "", missing: "ipvs", want: "ebpf",
			why: "the best option that this kernel supports; lc are unavailable: no ipvs"},
		{desired: "auto", missing: "ebpf", want: "nft", why: "no ebpf; and ipvs for lc", lc: true},
		{desired: "auto", missing: "ebpf ipvs", want: "nft", why: "no ebpf; lc are unavailable: no ipvs"},
		{desired: "auto", missing: "ebpf nft ipvs", why: "no ebpf\nno nft\nno ipvs"},
		{desired: "nft", want: "nft", why: "chosen by --balancer"},
		{desired: "ipvs", want: "ipvs", why: "chosen by --balancer", lc: true},
		{desired: "ebpf", missing: "ebpf",
			why: "--balancer ebpf: no ebpf: remove the flag to select a supported balancer automatically"},
		{desired: "haproxy", why: `unknown balancer "haproxy": choose auto or one of ebpf, nft, ipvs`},
	} {
		var all []balancer
		for _, name := range []string{"ebpf", "nft", "ipvs"} {
			b := balancer{driver: named{lbfake.New(), name}, probe: func(context.Context) error {
				if strings.Contains(tt.missing, name) {
					return errors.New("no " + name)
				}
				return nil
			}}
			if name == "ipvs" {
				b.use = "lc"
			} else {
				b.driver.(named).Unsupported = []lb.Algorithm{lb.LeastConn}
			}
			all = append(all, b)
		}
		driver, why, err := chooseBalancer(t.Context(), tt.desired, all)
		if tt.want == "" {
			if err == nil || err.Error() != tt.why {
				t.Errorf("%q without %q: %v, want %s", tt.desired, tt.missing, err, tt.why)
			}
			continue
		}
		if err != nil || driver.Name() != tt.want || why != tt.why || (driver.Supports(lb.LeastConn) == nil) != tt.lc {
			t.Errorf("%q without %q: %v (%s), %v; want %s (%s)", tt.desired, tt.missing, driver, why, err, tt.want,
				tt.why)
		}
	}
}
