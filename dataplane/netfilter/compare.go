package netfilter

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Table is one of Shoal's tables with everything that it has or should have. A table without chains should not exist,
// except for what the user has in it.
type Table struct {
	Layout
	Elements map[string][]nftables.SetElement // by set, without those that packets add

	Exists    bool // set by Read if there is a table of that name
	userRules bool // set by Read if the user has rules in it
}

// Difference is what leads from one state of a table to another.
type Difference struct {
	// Fixed describes the changes of sets, chains and rules.
	Fixed []string
	// Add and Remove have the elements that only one of the two has, by set.
	Add, Remove map[string][]nftables.SetElement

	drop                 bool // the whole table goes
	zones                bool // a zone chain differs
	oldSets, newSets     []nftables.Set
	oldChains, newChains []Chain
	emptied, filled      []Chain // chains that lose their rules, and that get rules
}

// Len returns the number of objects that differ.
func (d Difference) Len() int {
	n := len(d.Fixed)
	for _, elements := range []map[string][]nftables.SetElement{d.Add, d.Remove} {
		for _, e := range elements {
			n += len(e)
		}
	}
	return n
}

// Refills reports whether the chain is new or receives other rules.
func (d Difference) Refills(chain string) bool {
	return slices.ContainsFunc(d.filled, func(c Chain) bool { return c.Name == chain })
}

// Compare returns how the kernel's table differs from t.
func (c *Conn) Compare(ctx context.Context, t Table) (Difference, error) {
	have, err := c.Read(ctx, t.Layout)
	if err != nil {
		return Difference{}, err
	}
	return Compare(have, t), nil
}

// Compare returns what leads from one state of a table to another. Both may lack what is the same in both.
func Compare(have, want Table) Difference {
	d := Difference{Add: map[string][]nftables.SetElement{}, Remove: map[string][]nftables.SetElement{}}
	replace := !compatible(have, want)
	d.compareSets(have, want, replace)
	d.compareChains(have, want, replace)
	exists := have.Exists || len(have.Chains) > 0
	switch {
	case len(want.Chains) > 0 && !exists:
		d.Fixed = []string{"add table " + want.String()}
	case len(want.Chains) == 0 && exists && (!have.userRules || len(d.Fixed) > 0):
		d.Fixed, d.drop = []string{"remove table " + want.String()}, !have.userRules
	}
	return d
}

// compatible reports whether all sets and chains that both tables have can stay. Otherwise all are replaced, because
// others refer to them.
func compatible(have, want Table) bool {
	sets, chains := want.byName()
	return !slices.ContainsFunc(have.Sets, func(h nftables.Set) bool {
		w, both := sets[h.Name]
		return both && !sameSet(&w, &h)
	}) && !slices.ContainsFunc(have.Chains, func(h Chain) bool {
		w, both := chains[h.Name]
		return both && !want.isUserOwned(h.Name) && !sameHook(w, h)
	})
}

func (d *Difference) compareSets(have, want Table, replace bool) {
	had, _ := have.byName()
	wanted, _ := want.byName()
	for _, w := range want.Sets {
		h, there := had[w.Name]
		old := have.Elements[w.Name]
		if !there || !sameSet(&w, &h) {
			d.Fixed, old = append(d.Fixed, want.change("add set %s", w.Name)), nil
		}
		if !there || replace {
			d.newSets = append(d.newSets, w)
		}
		d.Add[w.Name], d.Remove[w.Name] = without(want.Elements[w.Name], old), without(old, want.Elements[w.Name])
	}
	for _, h := range have.Sets {
		_, stays := wanted[h.Name]
		if !stays {
			d.Fixed = append(d.Fixed, want.change("remove set %s", h.Name))
		}
		if !stays || replace {
			d.oldSets = append(d.oldSets, h)
		}
	}
}

func (d *Difference) compareChains(have, want Table, replace bool) {
	_, had := have.byName()
	_, wanted := want.byName()
	for _, w := range want.Chains {
		h, there := had[w.Name]
		var changes []string
		switch {
		case !there || !want.isUserOwned(w.Name) && !sameHook(w, h):
			changes = []string{want.change("add chain %s", w.Name)}
		case !want.isUserOwned(w.Name):
			changes = want.compareRules(w, h)
		}
		d.Fixed = append(d.Fixed, changes...)
		switch {
		case w.SetsZone:
			d.zones = d.zones || len(changes) > 0
		case len(changes) > 0 || replace && !want.isUserOwned(w.Name):
			d.filled = append(d.filled, w)
			if there {
				d.emptied = append(d.emptied, h)
			}
			if !there || replace {
				d.newChains = append(d.newChains, w)
			}
		}
	}
	for _, h := range have.Chains {
		w, stays := wanted[h.Name]
		switch {
		case want.isUserOwned(h.Name) || w.SetsZone:
		case !stays:
			d.Fixed = append(d.Fixed, want.change("remove chain %s", h.Name))
			d.emptied, d.oldChains = append(d.emptied, h), append(d.oldChains, h)
		case replace:
			d.oldChains = append(d.oldChains, h)
		}
	}
}

// byName returns the table's sets and chains by their names.
func (l Layout) byName() (sets map[string]nftables.Set, chains map[string]Chain) {
	sets, chains = make(map[string]nftables.Set, len(l.Sets)), make(map[string]Chain, len(l.Chains))
	for _, s := range l.Sets {
		sets[s.Name] = s
	}
	for _, ch := range l.Chains {
		chains[ch.Name] = ch
	}
	return sets, chains
}

// change returns the text of a change in the layout's table.
func (l Layout) change(format string, args ...any) string {
	return fmt.Sprintf(format, args...) + " in table " + l.String()
}

func sameHook(a, b Chain) bool {
	if a.Hook == nil || b.Hook == nil {
		return a.Hook == nil && b.Hook == nil
	}
	return *a.Hook == *b.Hook && *a.Priority == *b.Priority && a.Type == b.Type && a.drops == b.drops
}

// compareRules returns the changes that the rules of a chain need.
func (l Layout) compareRules(want, have Chain) (changes []string) {
	if reflect.DeepEqual(want.Rules, have.Rules) { // much cheaper than encoding the rules of two desired states
		return nil
	}
	wanted, had := l.withUserData(want.Rules), l.withUserData(have.Rules)
	same := func(w, h comparedRule) bool {
		return bytes.Equal(w.data, h.data) &&
			(h.stored == nil || want.SetsZone || h.opaque || sameExprs(w.Exprs, h.Exprs))
	}
	if slices.EqualFunc(wanted, had, same) {
		return nil
	}
	for _, w := range wanted {
		if !slices.ContainsFunc(had, func(h comparedRule) bool { return same(w, h) }) {
			changes = append(changes, l.change("add rule %q to chain %s", w.Comment, want.Name))
		}
	}
	for _, h := range had {
		if !slices.ContainsFunc(wanted, func(w comparedRule) bool { return same(w, h) }) {
			name := "a rule without a comment"
			if h.Comment != "" {
				name = fmt.Sprintf("rule %q", h.Comment)
			}
			changes = append(changes, l.change("remove %s from chain %s", name, want.Name))
		}
	}
	if len(changes) == 0 {
		changes = []string{l.change("reorder the rules of chain %s", want.Name)}
	}
	return changes
}

// without returns the elements that others does not have with the same value and comment.
func without(elements, others []nftables.SetElement) (out []nftables.SetElement) {
	type element struct{ key, value, comment string }
	of := func(e nftables.SetElement) element { return element{string(e.Key), string(valueOf(e)), e.Comment} }
	known := make(map[element]bool, len(others))
	for _, e := range others {
		known[of(e)] = true
	}
	for _, e := range elements {
		if !known[of(e)] {
			out = append(out, e)
		}
	}
	return out
}

// valueOf returns an element's value as the kernel returns it.
func valueOf(e nftables.SetElement) []byte {
	if e.VerdictData == nil {
		return e.Val
	}
	value, err := netlink.MarshalAttributes([]netlink.Attribute{
		{Type: unix.NFTA_VERDICT_CODE, Data: binary.BigEndian.AppendUint32(nil, uint32(e.VerdictData.Kind))},
		{Type: unix.NFTA_VERDICT_CHAIN, Data: append([]byte(e.VerdictData.Chain), 0)},
	})
	if err != nil {
		return nil // Write returns the error
	}
	return value
}
