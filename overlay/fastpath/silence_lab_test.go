//go:build lab

package fastpath_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"shoal/overlay/netns"
	"shoal/test/framework/stall"
)

func TestLabReportsSilentNode(t *testing.T) {
	for name, u := range map[string]underlay{"IPv4": underlay4, "IPv6": underlay6} {
		t.Run(name, func(t *testing.T) {
			h := pairOn(t, u, false, true, true)
			for _, addr := range addrs(2, 1) {
				at := netip.AddrPortFrom(addr, echoPort)
				h[1].echo(h[1].task(1), at)
				h[0].meets(h[0].task(1), at)
			}
			// The closed port responds with a reset. Each attempt lasts longer than the limit for silence.
			connect := func(to netip.Addr) {
				ctx, cancel := context.WithTimeout(t.Context(), 25*time.Millisecond)
				defer cancel()
				if _, err := netns.Dial(ctx, h[0].task(1), "tcp", netip.AddrPortFrom(to, 9).String()); err == nil {
					t.Fatal("connected to a closed port")
				}
				<-ctx.Done()
			}
			for _, to := range addrs(2, 1) {
				for range 3 {
					connect(to)
					h[0].must(ask(h[0].task(1), netip.AddrPortFrom(to, echoPort), 1))
				}
				if len(h[0].fast.SilentNodes()) > 0 {
					t.Fatalf("%s is reported although it responds", <-h[0].fast.SilentNodes())
				}
			}
			h[1].run(h[1].space, "ip link set wire down")
			connect(addrs(2, 1)[0])
			for timeout := stall.After(10 * time.Second); len(h[0].fast.SilentNodes()) == 0; connect(addrs(2, 1)[1]) {
				if timeout.Expired() {
					t.Fatal("the silent node is not reported")
				}
			}
			if got := <-h[0].fast.SilentNodes(); got != u.vtep(2) {
				t.Errorf("%s is reported instead of %s", got, u.vtep(2))
			}
		})
	}
}
