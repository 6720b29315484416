package plan

import (
	"fmt"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
)

// listKey identifies a list of a service. The network is nil for egress and for the gateway bridge.
type listKey struct {
	label   string
	service *api.Service
	network *api.Network
}

// allowList is a parsed label. Parsing it in every step would delay changes of endpoints.
type allowList struct {
	*labels.AllowPolicy
	description string
	// rules has one rule for each entry, without the addresses of tasks.
	rules []netpolicy.Rule
}

// allowLists keeps the lists that the current output or the previous output has used. A nil list is a missing policy.
type allowLists struct{ current, previous map[listKey]*allowList }

func (l *allowLists) get(key listKey) *allowList {
	list, known := l.current[key]
	if known {
		return list
	}
	if list, known = l.previous[key]; !known {
		list = parseList(key)
	}
	l.current[key] = list
	return list
}

func parseList(key listKey) *allowList {
	var p *labels.AllowPolicy
	switch own, n := key.service.Spec.Labels, key.network; {
	case key.label == labels.AllowTo:
		p = labels.EgressPolicy(own)
	case n == nil || n.Spec.Ingress:
		p = labels.InboundPolicy(own, nil)
	default:
		p = labels.InboundPolicy(own, n.Spec.Labels)
	}
	if p == nil {
		return nil
	}
	list := &allowList{AllowPolicy: p, description: describeLabel(key.label, p, key.service, key.network)}
	for _, e := range p.Entries {
		list.rules = append(list.rules, ruleFor(e))
	}
	return list
}

// describeLabel returns the label that a policy comes from, for users.
func describeLabel(label string, p *labels.AllowPolicy, s *api.Service, n *api.Network) string {
	owner := "service " + s.Spec.Name
	if p.Inherited {
		owner = "network " + n.Spec.Name
	}
	switch {
	case p.Invalid:
		return fmt.Sprintf("the invalid label %s of %s", label, owner)
	case p.Implied:
		return fmt.Sprintf("%s=%s of %s", labels.AllowMode, labels.ModeWatch, owner)
	}
	return fmt.Sprintf("%s=%q of %s", label, labels.FormatAllowList(p.Entries), owner)
}

// ruleFor returns the rule of an entry. The caller adds the addresses of a Listed rule.
func ruleFor(e labels.AllowEntry) netpolicy.Rule {
	r := netpolicy.Rule{Entry: e.String(), Kind: netpolicy.Listed, Peer: e.Peer(),
		Ports: netpolicy.Ports{Protocol: lb.Protocol(e.Protocol), First: e.First, Last: e.Last}}
	switch e.Kind {
	case labels.PeerAny:
		r.Kind = netpolicy.Any
	case labels.PeerPrefix:
		r.Kind, r.Prefix = netpolicy.InPrefix, e.Prefix
	case labels.PeerName:
		r.Kind = netpolicy.Resolved
	case labels.PeerContainers, labels.PeerOwnStack, labels.PeerStack, labels.PeerService:
	}
	return r
}
