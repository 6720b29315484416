package api

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// ServiceAddrs describes how a task uses addresses that belong to its service. The service stores these addresses as
// virtual IPs. A replacement task lists them too while it is prepared, but the allocator grants them to only one task
// at a time.
type ServiceAddrs struct {
	// Networks contains the IDs of the networks on which the task has its service's addresses.
	Networks []string `json:",omitempty"`
	// Granted is set while the task may configure the addresses.
	Granted bool `json:",omitempty"`
	// Takeover is set if an earlier task may still run on a node that is down.
	Takeover bool `json:",omitempty"`
}

// Withholds reports whether the task must not use its addresses on a network yet, or any more.
func (t *Task) Withholds(networkID string) bool {
	return !t.ServiceAddrs.Granted && slices.Contains(t.ServiceAddrs.Networks, networkID)
}

// UsesServiceAddrs reports whether the task has its service's addresses, so that it cannot run beside its replacement.
func (t *Task) UsesServiceAddrs() bool { return len(t.ServiceAddrs.Networks) > 0 }

// HasOneTask reports whether the service never asks for more than one running task.
func (s *Service) HasOneTask() bool {
	if job := s.Spec.Mode.ReplicatedJob; job != nil {
		return s.Replicas() <= 1 || job.MaxConcurrent == nil || *job.MaxConcurrent <= 1
	}
	return !s.PerNode() && s.Spec.Labels[labels.Scale] == "" && s.Replicas() <= 1
}

// LendsAddrs reports whether the service's task uses the service's addresses on a network. No load balancer serves
// these addresses.
func (s *Service) LendsAddrs(n *swarm.Network) bool {
	return (IsLAN(n) || len(s.StaticAddrs(n)) > 0) && s.HasOneTask()
}

// StaticAddrs returns the addresses of the service's label that are in the subnets of a network.
func (s *Service) StaticAddrs(n *swarm.Network) []netip.Addr {
	return slices.DeleteFunc(labels.AddressesOf(s.Spec.Labels), func(addr netip.Addr) bool {
		return n.Spec.Ingress || !slices.ContainsFunc(Subnets(n), func(p netip.Prefix) bool { return p.Contains(addr) })
	})
}

// VirtualIPs returns the service's addresses on a network.
func (s *Service) VirtualIPs(networkID string) (addrs []netip.Prefix) {
	for _, v := range s.Endpoint.VirtualIPs {
		if v.NetworkID == networkID && v.Addr.IsValid() {
			addrs = append(addrs, v.Addr)
		}
	}
	return addrs
}

// Subnets returns the subnets that a network has, or those that it asks for if it has none yet.
func Subnets(n *swarm.Network) (subnets []netip.Prefix) {
	for _, c := range cmp.Or(n.IPAMOptions, n.Spec.IPAMOptions, &swarm.IPAMOptions{}).Configs {
		if c.Subnet.IsValid() && !slices.Contains(subnets, c.Subnet.Masked()) {
			subnets = append(subnets, c.Subnet.Masked())
		}
	}
	return subnets
}

// StaticAuxPrefix starts the name of an auxiliary address that is reserved for a static address. A deployment adds such
// addresses to the networks that it creates, so that its other services cannot receive them first.
const StaticAuxPrefix = "shoal.address="

// IsStaticAux reports whether the name of an auxiliary address starts with StaticAuxPrefix.
func IsStaticAux(name string) bool { return strings.HasPrefix(name, StaticAuxPrefix) }

// GatewayNode returns the node that the label labels.Outbound names, or nil. If a server was replaced, several nodes
// have its host name, and the newest node counts.
func GatewayNode(name string, nodes []*Node) (found *Node) {
	for _, n := range nodes {
		if n.ID == name {
			return n
		}
		if strings.EqualFold(n.Description.Hostname, name) && (found == nil || n.CreatedAt.After(found.CreatedAt)) {
			found = n
		}
	}
	return found
}
