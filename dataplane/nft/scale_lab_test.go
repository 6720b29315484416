//go:build lab

package nft_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// BenchmarkOneBackend changes one backend of one service among many.
func BenchmarkOneBackend(b *testing.B) {
	benchmark(b, func(b *testing.B, d *nft.Driver, desired lb.Desired) {
		for i := range b.N {
			changed := *desired.Services[0]
			changed.Backends = slices.Clone(changed.Backends)
			changed.Backends[0].Draining = i%2 == 0
			desired.Services = slices.Clone(desired.Services)
			desired.Services[0] = &changed
			if n, err := d.Apply(context.Background(), desired); n != 1 || err != nil {
				b.Fatal(n, err)
			}
		}
	})
}

// BenchmarkRestart compares the kernel's table with the desired state, as a new process does.
func BenchmarkRestart(b *testing.B) {
	benchmark(b, func(b *testing.B, _ *nft.Driver, desired lb.Desired) {
		for range b.N {
			if n, err := nft.New().Apply(context.Background(), desired); n != 0 || err != nil {
				b.Fatal(n, err)
			}
		}
	})
}

// BenchmarkPublish publishes ports in both IP families, 1,000 at a time. The CPU time per port includes the kernel's
// work, and must not grow with the number of ports.
func BenchmarkPublish(b *testing.B) {
	need.Feature(b, "nft", nft.Probe(context.Background()))
	for _, ports := range []int{1000, 4000, 10_000} {
		b.Run(fmt.Sprintf("%d ports", ports), func(b *testing.B) {
			before := cpuTime(b)
			for b.Loop() {
				if err := netns.WithTemporary(func(ns string) error { return publish(ns, ports) }); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/float64(b.N*ports), "cpu-µs/port")
		})
	}
}

func publish(namespace string, ports int) error {
	const step = 1000
	d := nft.New()
	var families [2][]*lb.Service
	for port := 1; port <= ports; port++ {
		for i, addr := range []netip.Addr{netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("fd00::1")} {
			families[i] = append(families[i], &lb.Service{Name: "web",
				Frontend: lb.Frontend{Addr: addr, Protocol: lb.TCP, Port: uint16(port)},
				Backends: []lb.Backend{{Addr: addr.Next(), Port: 80}, {Addr: addr.Next().Next(), Port: 80}}})
		}
		if port%step == 0 {
			desired := lb.Desired{Namespace: namespace, Services: slices.Concat(families[0], families[1])}
			if _, err := d.Apply(context.Background(), desired); err != nil {
				return err
			}
		}
	}
	return nil
}

func cpuTime(b *testing.B) time.Duration {
	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// benchmark runs a benchmark with few and many services, which the driver has applied.
func benchmark(b *testing.B, run func(*testing.B, *nft.Driver, lb.Desired)) {
	need.Feature(b, "nft", nft.Probe(context.Background()))
	for _, services := range []int{10, 200} {
		b.Run(fmt.Sprintf("%d services", services), func(b *testing.B) {
			ns := filepath.Join("/run/netns", fmt.Sprintf("dataplane-scale-%d-%d", os.Getpid(), services))
			if err := netns.Create(ns); err != nil {
				b.Fatal(err)
			}
			defer netns.Delete(ns)
			d, desired := nft.New(), lb.Desired{Namespace: ns}
			for i := range services {
				s := &lb.Service{
					Frontend: lb.Frontend{Addr: netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})},
					Name:     fmt.Sprintf("s%d", i),
				}
				for j := range 10 {
					s.Backends = append(s.Backends,
						lb.Backend{Addr: netip.AddrFrom4([4]byte{10, 2, byte(i), byte(j)}),
							Task: fmt.Sprintf("s%d.%d", i, j)})
				}
				desired.Services = append(desired.Services, s)
			}
			if _, err := d.Apply(context.Background(), desired); err != nil {
				b.Fatal(err)
			}
			b.ResetTimer()
			run(b, d, desired)
		})
	}
}
