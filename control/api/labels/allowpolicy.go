package labels

import "slices"

// AllowPolicy is the policy that applies to a service in one direction.
type AllowPolicy struct {
	Entries []AllowEntry
	// Watch is set if connections without an entry are recorded but accepted.
	Watch bool
	// Inherited is set if the entries are the default of a network.
	Inherited bool
	// Implied is set if no label has a list, and watch mode treats the missing list as "none".
	Implied bool
	// Invalid is set if the list cannot be parsed. Such a list allows nothing.
	Invalid bool
}

// HasAllow reports whether the labels of a service or network can result in a policy.
func HasAllow(set map[string]string) bool {
	_, from := set[AllowFrom]
	_, to := set[AllowTo]
	return from || to || Watches(set)
}

// PolicyLabels returns the names of the labels for which HasAllow is true.
func PolicyLabels(set map[string]string) (names []string) {
	for _, label := range AllowNames {
		if _, isSet := set[label]; isSet && (label != AllowMode || Watches(set)) {
			names = append(names, label)
		}
	}
	return names
}

// LostPolicies returns the lists that the labels of a service or network enforce in old, but not in next.
func LostPolicies(old, next map[string]string) (lost []string) {
	enforced := func(set map[string]string, label string) bool {
		_, isSet := set[label]
		return isSet && !Watches(set)
	}
	for _, label := range []string{AllowFrom, AllowTo} {
		if enforced(old, label) && !enforced(next, label) {
			lost = append(lost, label)
		}
	}
	return lost
}

// Watches reports whether the labels select watch mode. It is false for an invalid mode, so that a mistake results in
// enforcement.
func Watches(set map[string]string) bool { return Value(set, AllowMode) == ModeWatch }

// InboundPolicy returns the policy for connections to a service on a network, or nil if all clients are allowed. For
// published ports, network is nil.
func InboundPolicy(service, network map[string]string) *AllowPolicy {
	if _, own := service[AllowFrom]; own {
		return policyOf(AllowFrom, service)
	}
	p := policyOf(AllowFrom, network)
	if _, ownMode := service[AllowMode]; p == nil || p.Implied && ownMode {
		return policyOf(AllowFrom, service)
	} else if ownMode {
		p.Watch = Watches(service)
	}
	p.Inherited = true
	return p
}

// EgressPolicy returns the policy for a service's connections to external destinations, or nil if all are allowed.
func EgressPolicy(service map[string]string) *AllowPolicy { return policyOf(AllowTo, service) }

func policyOf(label string, set map[string]string) *AllowPolicy {
	value, isSet := set[label]
	if !isSet && !Watches(set) {
		return nil
	}
	p := &AllowPolicy{Watch: Watches(set), Implied: !isSet}
	if isSet {
		entries, err := ParseAllowList(label, value)
		p.Entries, p.Invalid = entries, err != nil
	}
	return p
}

// RestrictsPublishedPorts reports whether the clients of published ports need an entry.
func (p *AllowPolicy) RestrictsPublishedPorts() bool {
	return p.Invalid || slices.ContainsFunc(p.Entries, func(e AllowEntry) bool { return e.Kind == PeerPrefix })
}

// ServiceRef identifies a service for the entries of AllowFrom.
type ServiceRef struct {
	// Name includes the prefix of the stack. Stack is "" for a service outside stacks.
	Name, Stack string
}

// Selects reports whether an entry in the policy of the service owner includes the service client. exists reports
// whether a service is attached to one of the owner's networks. A short name means the service in the owner's stack if
// that service exists.
func (e AllowEntry) Selects(owner, client ServiceRef, exists func(ServiceRef) bool) bool {
	switch {
	case e.Kind == PeerOwnStack:
		return owner.Stack != "" && client.Stack == owner.Stack
	case e.Kind == PeerStack:
		return client.Stack == e.Stack
	case e.Kind != PeerService:
		return e.Kind == PeerAny
	case e.Stack != "":
		return client == ServiceRef{e.Stack + "_" + e.Name, e.Stack}
	}
	if sibling := (ServiceRef{owner.Stack + "_" + e.Name, owner.Stack}); owner.Stack != "" && exists(sibling) {
		return client == sibling
	}
	return client.Name == e.Name
}
