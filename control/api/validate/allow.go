package validate

import (
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// AllowRules rejects a network policy that is valid by itself but cannot be enforced for the service. The spec is
// normalized, and settings contains its parsed labels.
func AllowRules(r *Violations, spec *swarm.ServiceSpec, settings labels.Settings) {
	entries, published := clientEntries(spec.Labels), publishedPorts(spec)
	reject := func(label, text string, args ...any) {
		err := api.Errorf(api.Invalid, "label %s: %s", label, fmt.Sprintf(text, args...))
		r.Add(err.Error(), []any{spec.Labels[label], published}, err)
	}
	for _, label := range labels.PolicyLabels(spec.Labels) {
		if api.OnHostNetwork(&spec.TaskTemplate) {
			reject(label, "network policy cannot be enforced on the host network, where tasks share the node's "+
				"network namespace: use an overlay network, or remove the label")
		}
		if label != labels.AllowFrom && settings.Return == labels.ReturnDirect {
			reject(label, "outbound traffic cannot be filtered with %s=direct, because direct return bypasses the "+
				"node's rules: remove one of the two labels", labels.Return)
		}
	}
	for _, e := range entries {
		if e.Kind == labels.PeerOwnStack && spec.Labels[api.LabelStack] == "" {
			reject(labels.AllowFrom, "the entry %s matches no client, because the service is not part of a stack: "+
				"list the services by name, or use STACK/*", e)
		}
		if p, confused := confusedPort(e, entries, published); confused {
			reject(labels.AllowFrom, "the entry %s matches no published port, because entries refer to the port in "+
				"the container: use the target port %d instead of %d", e, p.TargetPort, p.PublishedPort)
		} else if e.Kind == labels.PeerPrefix && !slices.ContainsFunc(published, coveredBy(e)) {
			reject(labels.AllowFrom, "the entry %s matches no published port: addresses apply only to the clients of "+
				"published ports, and use the target port. List other services by name, and restrict the clients of "+
				"a host name with the label %s", e, labels.HTTPClients)
		}
	}
	if settings.SNAT && NeedsClientAddrs(spec) {
		reject(labels.AllowFrom, "client addresses cannot be checked with %s=nat, which replaces them with a node's "+
			"address: remove that label, or remove the addresses", labels.Source)
	}
	for _, port := range restrictedProxyPorts(entries, published, settings.HTTP.Ports()) {
		reject(labels.AllowFrom, "target port %d cannot be restricted by address while the HTTP proxy also uses it, "+
			"because some clients of the published port have the same address as the proxy: stop publishing the "+
			"port and use the label %s, or add the entry any:%[1]d", port, labels.HTTPClients)
	}
}

// confusedPort returns the port whose published number an entry uses in place of the target port. An any entry can also
// be meant for overlay clients, so it counts only if the list restricts that published port.
func confusedPort(e labels.AllowEntry, entries []labels.AllowEntry, published []swarm.PortConfig) (
	swarm.PortConfig, bool,
) {
	if e.First == 0 || slices.ContainsFunc(published, coveredBy(e)) {
		return swarm.PortConfig{}, false
	}
	for _, p := range published {
		if p.PublishedPort != uint32(e.First) || string(p.Protocol) != e.Protocol {
			continue
		}
		open := !slices.ContainsFunc(entries, isPrefix) || slices.ContainsFunc(entries,
			func(other labels.AllowEntry) bool { return other.Kind == labels.PeerAny && coveredBy(other)(p) })
		if isPrefix(e) || e.Kind == labels.PeerAny && !open {
			return p, true
		}
	}
	return swarm.PortConfig{}, false
}

// NeedsClientAddrs reports whether the service's policy depends on the addresses of routing mesh clients.
func NeedsClientAddrs(spec *swarm.ServiceSpec) bool {
	mesh := slices.DeleteFunc(publishedPorts(spec), api.InHostMode)
	return slices.ContainsFunc(clientEntries(spec.Labels), func(e labels.AllowEntry) bool {
		return e.Kind == labels.PeerPrefix && e.Prefix.Bits() > 0 && slices.ContainsFunc(mesh, coveredBy(e))
	})
}

// restrictedProxyPorts returns the upstream ports of the HTTP proxy that the routing mesh also publishes for only some
// clients.
func restrictedProxyPorts(entries []labels.AllowEntry, published []swarm.PortConfig, upstream []uint16) []uint16 {
	if !slices.ContainsFunc(entries, isPrefix) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(upstream), func(port uint16) bool {
		inMesh := slices.ContainsFunc(published, func(p swarm.PortConfig) bool {
			return !api.InHostMode(p) && p.Protocol == network.TCP && p.TargetPort == uint32(port)
		})
		return !inMesh || slices.ContainsFunc(entries, func(e labels.AllowEntry) bool {
			return e.Kind == labels.PeerAny && e.Covers(string(network.TCP), port)
		})
	})
}

// clientEntries returns the entries of labels.AllowFrom, or nil for an invalid list, which another rule rejects.
func clientEntries(set map[string]string) []labels.AllowEntry {
	if p := labels.InboundPolicy(set, nil); p != nil {
		return p.Entries
	}
	return nil
}

func isPrefix(e labels.AllowEntry) bool { return e.Kind == labels.PeerPrefix }

func coveredBy(e labels.AllowEntry) func(swarm.PortConfig) bool {
	return func(p swarm.PortConfig) bool { return e.Covers(string(p.Protocol), uint16(p.TargetPort)) }
}

func publishedPorts(spec *swarm.ServiceSpec) []swarm.PortConfig {
	if spec.EndpointSpec == nil || len(spec.EndpointSpec.Ports) == 0 {
		return nil
	}
	return slices.Clone(spec.EndpointSpec.Ports)
}

// NetworkLabelRules checks the labels of a network. Only the policy labels of an overlay network have an effect.
func NetworkLabelRules(r *Violations, spec *swarm.NetworkSpec) {
	others := maps.Clone(spec.Labels)
	for _, label := range labels.AllowNames {
		value, isSet := spec.Labels[label]
		if !isSet {
			continue
		}
		delete(others, label)
		if err := checkNetworkAllow(spec, label); err != nil {
			r.Add("network label "+label, value, api.Errorf(api.Invalid, "label %s: %w", label, err))
		}
	}
	for _, label := range slices.Sorted(maps.Keys(others)) {
		if err := labels.CheckNetworkSpelling(label); err != nil {
			r.Add("network label "+label, others[label], api.Errorf(api.Invalid, "label %s: %w", label, err))
			delete(others, label)
		}
	}
	ForeignLabelRules("network")(r, others)
}

func checkNetworkAllow(spec *swarm.NetworkSpec, label string) error {
	switch driver := spec.DriverConfiguration; {
	case driver != nil && api.IsLocalDriver(driver.Name):
		return fmt.Errorf("network policy applies only to services on overlay networks, not to a %s network: use "+
			"--driver overlay, or remove the label", driver.Name)
	case spec.Ingress:
		return fmt.Errorf("the ingress network cannot have a policy: to restrict published ports, list client "+
			"addresses in the label %s of each service", labels.AllowFrom)
	case label == labels.AllowTo:
		return fmt.Errorf("a network cannot restrict external destinations, because outbound traffic does not pass "+
			"through it: set the label on each service (%s of a network restricts connections within it)",
			labels.AllowFrom)
	case label == labels.AllowFrom && slices.ContainsFunc(clientEntries(spec.Labels), isPrefix):
		return fmt.Errorf("the policy of a network cannot contain addresses, which apply only to published ports: "+
			"list services or stacks, and put addresses in the label %s of the service", labels.AllowFrom)
	}
	return labels.Check(labels.Network, label, spec.Labels[label])
}
