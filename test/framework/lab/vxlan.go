package lab

import (
	"context"
	"fmt"
	"path/filepath"

	"shoal/control/api"
)

// vxlanCounters returns the packet counters of a network's VXLAN device on the host. They do not change while the eBPF
// fast path forwards all frames of the network.
func (h Host) vxlanCounters(ctx context.Context, networkID string) (string, error) {
	namespace := filepath.Join(h.Dir, "exec", "netns", api.NamespaceName(networkID))
	out, err := h.Command(ctx, "nsenter", "--net="+namespace, "awk", "/vx/ {print $3, $11}", "/proc/net/dev").Output()
	if err != nil || len(out) == 0 {
		return "", fmt.Errorf("read the VXLAN device of %s on %s: %q, %w", networkID, h.Name, out, err)
	}
	return string(out), nil
}

// BypassesVXLAN returns an error if the traffic of a function passes the network's VXLAN device on the host.
func (h Host) BypassesVXLAN(ctx context.Context, networkID string, traffic func() error) error {
	before, err := h.vxlanCounters(ctx, networkID)
	if err == nil {
		err = traffic()
	}
	if err != nil {
		return err
	}
	after, err := h.vxlanCounters(ctx, networkID)
	if err == nil && after != before {
		err = fmt.Errorf("the VXLAN device on %s counted %q packets, and then %q", h.Name, before, after)
	}
	return err
}
