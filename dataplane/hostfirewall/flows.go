//go:build linux

package hostfirewall

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/google/nftables"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// routeLoopback lets the links that forwarded ports lead to carry flows to loopback addresses. The overlay's plan sets
// all other settings, but it runs before the table is there that keeps other hosts from these addresses.
func routeLoopback(ctx context.Context, f Firewall) (changed int, err error) {
	var errs []error
	for _, to := range f.loopbackTargets() {
		change, err := netfilter.RouteLocal(f.Namespace, to)
		if change != "" {
			changed++
			lb.ReportDrift(ctx, change)
		}
		errs = append(errs, err)
	}
	return changed, errors.Join(errs...)
}

// loopbackDifferences describes what routeLoopback would change.
func loopbackDifferences(f Firewall) (out []string) {
	for _, to := range f.loopbackTargets() {
		change, err := netfilter.RouteLocalChange(f.Namespace, to)
		if err != nil { // a missing link or route is drift, and must not hide the other differences
			change = err.Error()
		}
		if change != "" && !slices.Contains(out, change) {
			out = append(out, change)
		}
	}
	return out
}

// loopbackTargets returns the addresses that connections to a loopback address can be forwarded to.
func (f Firewall) loopbackTargets() (targets []netip.Addr) {
	for _, fw := range f.PortMappings {
		if !fw.LeavesPort() {
			targets = append(targets, fw.To.Addr())
		}
	}
	for _, r := range f.Redirects {
		targets = append(targets, r.To.Addr())
	}
	slices.SortFunc(targets, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(targets), netip.Addr.IsLoopback)
}

// forgetForwards cuts the flows to ports whose target changed, and those that began before the port was forwarded.
// differs is what Write changed in the translation table. Redirects are not ports: their flows end by themselves.
func forgetForwards(f Firewall, table netfilter.Table, differs netfilter.Difference) error {
	// old has the former target of each port that leads elsewhere now, fresh the target of each that was not forwarded.
	old, fresh := targets(differs.Remove), targets(differs.Add)
	if len(differs.Fixed) > 0 { // maybe no port was
		fresh = targets(table.Elements)
	}
	for _, r := range f.Redirects {
		key := redirectMap + netfilter.FamilyOf(r.From.Addr()).Suffix + string(addrPortKey(r.From, r.Protocol))
		delete(old, key)
		delete(fresh, key)
	}
	for key, target := range fresh {
		if bytes.Equal(old[key], target) { // only the name changed
			delete(old, key)
			delete(fresh, key)
		}
	}
	if len(old)+len(fresh) == 0 {
		return nil
	}
	_, err := netfilter.DeleteFlows(f.Namespace, func(flow netfilter.Flow) bool {
		protocol, suffix := lb.ProtocolOf(flow.Protocol), netfilter.FamilyOf(flow.Dest.Addr()).Suffix
		for _, key := range []string{
			forwardMap + suffix + string(portKey(flow.Dest.Port(), protocol)),
			redirectMap + suffix + string(addrPortKey(flow.Dest, protocol)),
		} {
			target, changed := old[key]
			_, forwarded := fresh[key]
			if changed && bytes.Equal(target, addrPortValue(flow.Server)) || forwarded && flow.Server == flow.Dest {
				return true
			}
		}
		return false
	})
	return err
}

// targets returns the values of the maps that translate, by map and key.
func targets(elements map[string][]nftables.SetElement) map[string][]byte {
	out := map[string][]byte{}
	for _, family := range netfilter.Families {
		for _, set := range []string{forwardMap + family.Suffix, redirectMap + family.Suffix} {
			for _, e := range elements[set] {
				out[set+string(e.Key)] = e.Val
			}
		}
	}
	return out
}
