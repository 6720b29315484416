package netsync

import (
	"context"
	"net/netip"
	"testing"

	"shoal/control/api"
	"shoal/overlay/vxlan"

	"github.com/moby/moby/api/types/swarm"
)

func withNetAdmin(t *api.Task) *api.Task {
	t.Spec.ContainerSpec = &swarm.ContainerSpec{CapabilityAdd: []string{"CAP_NET_ADMIN"}}
	return t
}

// TestOnlyNetAdminMakesASandboxSelfManaged deletes a task's address, and checks whether that counts as drift.
func TestOnlyNetAdminMakesASandboxSelfManaged(t *testing.T) {
	for name, c := range map[string]struct{ owner, sidecar, drift bool }{
		"ordinary task": {drift: true}, "NET_ADMIN": {owner: true}, "sidecar with NET_ADMIN": {sidecar: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			ctx, cancel := context.WithCancel(t.Context())
			stopped := make(chan struct{})
			go func() {
				defer close(stopped)
				b.Run(ctx)
			}()
			defer func() { cancel(); <-stopped }()
			owner := aTask("t1", "10.0.1.3/24")
			if c.owner {
				withNetAdmin(owner)
			}
			path, err := b.Connect(ctx, owner)
			if err != nil {
				t.Fatal(err)
			}
			sidecar := &api.Task{OnNode: &api.OnNode{Namespace: path}}
			if c.sidecar {
				withNetAdmin(sidecar)
			}
			if _, err := b.Connect(ctx, sidecar); err != nil {
				t.Fatal(err)
			}
			cancel()
			<-stopped
			del := vxlan.Del{LinkID: vxlan.LinkID{Namespace: path, Name: "eth0"},
				Entry: vxlan.Address{Prefix: netip.MustParsePrefix("10.0.1.3/24")}}
			if err := b.kernel.links.Apply(t.Context(), []vxlan.Op{del}); err != nil {
				t.Fatal(err)
			}
			if got, err := b.Drift(t.Context()); err != nil || (len(got) > 0) != c.drift {
				t.Errorf("drift is %q, %v", got, err)
			}
		})
	}
}
