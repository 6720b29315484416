package netsync

import (
	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dns/zone"
	"shoal/node/plan"
	"shoal/overlay/fastpath"
	"shoal/overlay/vxlan"
	"shoal/overlay/wireguard"
)

// appliedState is the part of the desired state that the kernel has accepted. A step applies only what differs from it.
// A namespace whose change failed is left out, so the next step tries that namespace again, and no other.
type appliedState struct {
	overlay   *vxlan.Desired // without the WireGuard namespace; nil if the last change failed
	zone      *zone.Model    // nil if the last change failed
	firewalls map[string]hostfirewall.Firewall
	balancers map[string]lb.Desired
	policies  appliedPolicies
	// sandboxes are those of the last overlay that was applied. They outlast a change that fails.
	sandboxes []vxlan.Sandbox
	// verified contains the task namespaces that needed no change when they were last read, by path.
	verified map[string]verifiedSandbox
	// deleted contains the paths of the task namespaces that were deleted after overlay was applied.
	deleted map[string]bool
	// wireGuard is what was applied to the WireGuard namespace last. wireGuardKnown is set if that succeeded.
	wireGuard      wireguard.Desired
	wireGuardKnown bool
	// carried is what the fast path follows, and carriedLinks the overlay of that time, nil if the last change failed.
	carried      fastpath.Desired
	carriedLinks *vxlan.Desired
	// frontends and hostMode are what the programs were told of the published ports last.
	frontends frontends
	hostMode  []*fastpath.Frontend
	// inspectLinks makes the next change of the fast path look at all links: some have been made again, which gave them
	// other indexes, or putting programs there has failed.
	inspectLinks bool
	// floating contains the floating addresses for which the host's firewall last had rules, if floatingKnown is set.
	floating      []*api.Address
	floatingKnown bool
}

func newAppliedState() appliedState {
	return appliedState{firewalls: map[string]hostfirewall.Firewall{}, balancers: map[string]lb.Desired{},
		deleted:  map[string]bool{},
		policies: appliedPolicies{revokeInbound: map[string]bool{}, revokeEgress: map[string]bool{}}}
}

// verifiedSandbox is the desired state of a task's namespace, with the kernel state that satisfied it.
type verifiedSandbox struct {
	desired vxlan.Sandbox
	actual  vxlan.Namespace
}

// forget drops a namespace that was deleted.
func (s *Syncer) forget(namespace string) {
	delete(s.applied.firewalls, namespace)
	delete(s.applied.balancers, namespace)
	delete(s.applied.verified, namespace)
	delete(s.applied.policies.inbound, namespace)
	if s.cfg.Monitor != nil {
		s.cfg.Monitor.Forget(namespace)
	}
	for _, driver := range []any{s.cfg.Balancer, s.cfg.Firewall} {
		if f, ok := driver.(lb.Forgetter); ok {
			f.Forget(namespace)
		}
	}
}

// dropRemoved drops all namespaces that are no longer desired.
func (k *appliedState) dropRemoved(out plan.Output) {
	translated, balanced := map[string]bool{}, map[string]bool{}
	for _, t := range out.Firewalls {
		translated[t.Namespace] = true
	}
	for _, d := range out.Balancers {
		balanced[d.Namespace] = true
	}
	for ns := range k.firewalls {
		if !translated[ns] {
			delete(k.firewalls, ns)
		}
	}
	for ns := range k.balancers {
		if !balanced[ns] {
			delete(k.balancers, ns)
		}
	}
}
