//go:build lab

package rtnl

import (
	"errors"
	"testing"

	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabRoutesOfMPLS checks that routes of MPLS are left out wherever IP routes are read.
func TestLabRoutesOfMPLS(t *testing.T) {
	h := hosts(t, 1, 1500)[0]
	h.setDesired(1, 1, 1, 1450)
	t.Cleanup(func() {
		h.desired.Networks, h.desired.Sandboxes, h.desired.Gateway = nil, nil, nil
		h.converge()
	})
	h.converge()
	for at, link := range map[string]string{h.host: "under", h.sandbox(1): "eth0"} {
		out, err := try("modprobe mpls_router; " + in(at, "sh -c '"+
			"echo 1000 >/proc/sys/net/mpls/platform_labels && "+
			"ip -f mpls route add 100 dev "+link+" proto 83 && ip -f mpls route add 101 dev "+link+"'"))
		if err != nil {
			err = errors.New(out)
		}
		need.Feature(t, "mpls", err)
	}
	if ops := h.plan(); len(ops) > 0 {
		t.Errorf("they are to be changed:\n%s", text(ops))
	}
	links, err := h.kernel.HostLinks()
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range links {
		if l.DefaultRoute {
			t.Errorf("they make %s an uplink", l.Name)
		}
	}
	err = netns.Do(h.host, func() error {
		routes, err := MainRoutes()
		for _, r := range routes {
			if !r.Dest.IsValid() {
				t.Errorf("there is a route %+v", r)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
