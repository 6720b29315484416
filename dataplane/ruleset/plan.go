package ruleset

import (
	"cmp"
	"slices"
)

// OwnChain is the name of the chain that Shoal adds to tables of other programs that drop forwarded packets by default.
// It accepts what is forwarded to or from Shoal's links. Its caller stands where the default begins, behind everything
// that the table denies or allows by itself.
const OwnChain = "SHOAL-FORWARD"

// InputChain is the counterpart of OwnChain for packets to the host. It exists only while Allowed.Tunnel is set.
const InputChain = "SHOAL-INPUT"

// IsOwnChain reports whether a chain in another program's table belongs to Shoal.
func IsOwnChain(name string) bool { return name == OwnChain || name == InputChain }

// Position is a place in a chain: before the rule with the ID, or at the end if that is 0.
type Position struct {
	Chain  string
	Before uint64
}

// RuleRef identifies a rule of a table.
type RuleRef struct {
	Chain string
	ID    uint64
}

// Change is what one table needs.
type Change struct {
	Table Table
	// Chain is OwnChain or InputChain.
	Chain string
	// Write is set if Chain must be created, or emptied, and then get the rules Own.
	Write bool
	Own   []Rule
	// Call lists the places that need a jump to Chain, and Delete the jumps that stand elsewhere.
	Call   []Position
	Delete []RuleRef
	// Remove is set if Chain must go, after its callers.
	Remove bool
}

// String describes the change.
func (c Change) String() string {
	switch {
	case c.Remove:
		return "remove chain " + c.Chain + " from table " + c.Table.String()
	case len(c.Call) > 0:
		return "add a jump to chain " + c.Chain + " in chain " + c.Call[0].Chain + " of table " + c.Table.String()
	case len(c.Delete) > 0:
		return "remove a jump to " + c.Chain + " from chain " + c.Delete[0].Chain + " of table " + c.Table.String()
	}
	return "write chain " + c.Chain + " in table " + c.Table.String()
}

// Plan returns the changes after which no default drops the allowed packets. A table needs none of Shoal's rules if it
// has no such default, or if its own rules accept the packets. Tables that only their owner can change stay as they
// are. A table can have one change for each chain, and both refer to its current rule IDs.
func Plan(chains []Chain, allowed Allowed) []Change {
	forward, input := allowed.chains()
	return append(planChain(chains, forward), planChain(chains, input)...)
}

func planChain(chains []Chain, own ownChain) (changes []Change) {
	others, called := separate(chains, own.name)
	wanted := map[Table][]Position{}
	for _, base := range bases(others, own.hook) {
		if base.Table.Own || base.Table.Locked {
			continue
		}
		for _, p := range own.packets {
			for _, at := range defaults(others, base, p, own.links) {
				if !slices.Contains(wanted[base.Table], at) {
					wanted[base.Table] = append(wanted[base.Table], at)
				}
			}
		}
	}
	for _, t := range tables(chains) {
		if c, needed := planTable(chains, t, wanted[t], called[t], own); needed {
			changes = append(changes, c)
		}
	}
	return changes
}

// planTable compares the places of the jumps in one table, and the rules of Shoal's chain.
func planTable(chains []Chain, t Table, wanted []Position, called []caller, own ownChain) (Change, bool) {
	c := Change{Table: t, Chain: own.name}
	at := slices.IndexFunc(chains, func(c Chain) bool { return c.Table == t && c.Name == own.name })
	for _, have := range called {
		if !slices.Contains(wanted, have.at) || slices.ContainsFunc(called, func(o caller) bool {
			return o.at == have.at && o.rule.ID < have.rule.ID
		}) {
			c.Delete = append(c.Delete, have.rule)
		}
	}
	for _, p := range wanted {
		if !slices.ContainsFunc(called, func(have caller) bool { return have.at == p }) {
			c.Call = append(c.Call, p)
		}
	}
	switch {
	case len(wanted) == 0:
		c.Remove = at >= 0
	case at < 0 || !sameText(chains[at].Rules, own.rules):
		c.Write, c.Own = true, own.rules
	}
	return c, c.Write || c.Remove || len(c.Call)+len(c.Delete) > 0
}

// sameText compares rules by what they say. Their IDs differ.
func sameText(a, b []Rule) bool {
	return slices.EqualFunc(a, b, func(x, y Rule) bool { return x.String() == y.String() })
}

// caller is a jump to one of Shoal's chains.
type caller struct {
	rule RuleRef
	at   Position
}

// separate returns the chains without Shoal's rules, and the jumps to the named chain by table.
func separate(chains []Chain, name string) (others []Chain, called map[Table][]caller) {
	called = map[Table][]caller{}
	for _, c := range chains {
		if IsOwnChain(c.Name) {
			continue
		}
		var pending []RuleRef
		rest := make([]Rule, 0, len(c.Rules))
		for _, r := range c.Rules {
			if r.Target == name {
				pending = append(pending, RuleRef{Chain: c.Name, ID: r.ID})
			}
			if IsOwnChain(r.Target) {
				continue
			}
			for _, p := range pending {
				called[c.Table] = append(called[c.Table], caller{p, Position{Chain: c.Name, Before: r.ID}})
			}
			pending = nil
			rest = append(rest, r)
		}
		for _, p := range pending {
			called[c.Table] = append(called[c.Table], caller{p, Position{Chain: c.Name}})
		}
		c.Rules = rest
		others = append(others, c)
	}
	return others, called
}

// forwarded returns a packet of each kind that is forwarded over the links. Nothing is known of it that differs from
// connection to connection.
func forwarded(links []string) (out []Packet) {
	for _, family := range []byte{IPv4, IPv6} {
		for _, link := range links {
			out = append(out,
				Packet{Family: {family}, OutLink: Link(link), Status: Bits(StatusDNAT)},
				Packet{Family: {family}, InLink: Link(link)})
		}
	}
	return out
}

// ownRules returns the rules of OwnChain.
func ownRules(links []string) (out []Rule) {
	for _, link := range links {
		for _, f := range []Field{OutLink, InLink} {
			out = append(out, Rule{If: []Condition{{Field: f, In: []Range{Is(Link(link))}}}, Action: Accept})
		}
	}
	return out
}

// tables returns the tables in a fixed order.
func tables(chains []Chain) (out []Table) {
	for _, c := range chains {
		if !slices.Contains(out, c.Table) {
			out = append(out, c.Table)
		}
	}
	slices.SortFunc(out, func(a, b Table) int { return cmp.Compare(a.String(), b.String()) })
	return out
}
