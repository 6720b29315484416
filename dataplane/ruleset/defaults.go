package ruleset

import "slices"

// A drop is a default if it has no condition: the policy of a base chain, or a last rule that drops what the others
// have left. Everything else that drops was meant for the packets that it names. Many people write a drop as a jump to
// a chain that logs and drops, so a jump to a chain that drops everything counts as a drop.

// defaults returns the places at which defaults begin that may drop the packet on its way from a base chain. links are
// Shoal's.
func defaults(chains []Chain, base Chain, p Packet, links []string) (found []Position) {
	s := &search{index: newIndex(chains), links: links, properties: map[chainID]*properties{}}
	for _, at := range s.steps(base, p) {
		if s.isDefault(at) && (base.Hook != Input || !at.followsUnknownReturn()) {
			if begin := s.begin(*at.chain, at.index); !slices.Contains(found, begin) {
				found = append(found, begin)
			}
		}
	}
	return found
}

// followsUnknownReturn reports whether packets may have left a called chain before the step, for a reason that this
// model does not have. The chain ufw-not-local returns all packets for the host that way, and drops the rest.
func (s *step) followsUnknownReturn() bool {
	return s.caller != nil && !s.policyDrops &&
		slices.ContainsFunc(s.chain.Rules[:s.index], func(r Rule) bool { return r.Action == Return && r.hasUnknown() })
}

// search looks for defaults on a packet's way.
type search struct {
	index
	links      []string
	properties map[chainID]*properties
}

// isDefault reports whether a default drops the packet at the step. In a chain that drops everything none does, because
// the jump to that chain is the default.
func (s *search) isDefault(at *step) bool {
	if at.unread || at.rule.selects() || !at.policyDrops && !s.drops(at.chain.Table, *at.rule) {
		return false
	}
	for call := at.caller; call != nil; call = call.caller {
		if s.drops(call.chain.Table, *call.rule) || at.policyDrops && s.calls(*call.chain, call.rule.Target) > 1 ||
			s.namesLink(*call.rule) { // what happens to Shoal's links alone is no default
			return false
		}
	}
	return true
}

// namesLink reports whether the rule is only for links of which Shoal has one.
func (s *search) namesLink(r Rule) bool {
	return slices.ContainsFunc(r.If, func(c Condition) bool {
		return (c.Field == InLink || c.Field == OutLink) && !c.Not &&
			slices.ContainsFunc(s.links, func(name string) bool { return c.holds(Packet{c.Field: Link(name)}) == yes })
	})
}

// calls counts the rules that lead to a chain of the same table. The end of a chain that is also called from elsewhere
// is no place to accept packets: other rules may follow there.
func (s *search) calls(from Chain, target string) (n int) {
	for id, c := range s.index {
		for _, r := range c.Rules {
			if id.table == from.Table && r.Target == target {
				n++
			}
		}
	}
	return n
}

// begin returns where the default at the index begins: before the rules that only log what it drops.
func (s *search) begin(c Chain, index int) Position {
	at := Position{Chain: c.Name}
	if index < len(c.Rules) {
		at.Before = c.Rules[index].ID
	}
	for i := index - 1; i >= 0; i-- {
		does := s.does(c.Table, c.Rules[i])
		if does.decides {
			break
		}
		if does.logs {
			at.Before = c.Rules[i].ID
		}
	}
	return at
}

// drops reports whether the rule drops every packet that matches it.
func (s *search) drops(t Table, r Rule) bool {
	return r.Action == Drop || r.Action == Reject ||
		(r.Action == Jump || r.Action == Goto) && s.of(s.find(t, r.Target)).dropsAll
}

// properties are what a rule or a chain may do with some packet, with the chains that it calls.
type properties struct {
	decides bool // it accepts or drops some packets
	logs    bool // it logs some packets
	// singlesOut is set if it accepts something, or drops packets that it names by more than their protocol.
	singlesOut bool
	// dropsAll is set if every packet that enters the chain is dropped, and nothing is singled out: such a chain is a
	// way to write "drop". It may log, and reject TCP in another way than the rest.
	dropsAll bool
}

// of returns the properties of a chain. A chain that calls itself, which kernels refuse, has none.
func (s *search) of(c Chain) *properties {
	id := chainID{c.Table, c.Name}
	if known := s.properties[id]; known != nil {
		return known
	}
	out := &properties{}
	s.properties[id] = out
	var sum properties
	for _, r := range c.Rules {
		does, drops := s.does(c.Table, r), s.drops(c.Table, r)
		sum.decides, sum.logs = sum.decides || does.decides, sum.logs || does.logs
		empty := r.Action == Jump && !does.decides && !does.logs // rules may come there
		sum.singlesOut = sum.singlesOut || does.singlesOut || empty || r.Action == Return || r.Action == Goto && !drops
		if r.selects() || !drops && (r.Action == Continue || r.Action == Jump) {
			continue // packets may go on to the next rule
		}
		sum.dropsAll = drops && !sum.singlesOut
		break
	}
	*out = sum
	return out
}

// does returns the properties of one rule.
func (s *search) does(t Table, r Rule) properties {
	switch r.Action {
	case Accept:
		return properties{decides: true, singlesOut: true}
	case Return:
		return properties{decides: true}
	case Drop, Reject:
		named := slices.ContainsFunc(r.If, func(c Condition) bool { return c.Field != Family && c.Field != Protocol })
		return properties{decides: true, singlesOut: named}
	case Jump, Goto:
		out := *s.of(s.find(t, r.Target))
		out.logs = out.logs || r.Logs
		out.decides = out.decides || r.Action == Goto
		return out
	}
	return properties{logs: r.Logs}
}
