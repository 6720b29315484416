package netfilter

import (
	"fmt"
	"maps"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// Write changes the kernel's table to t in one transaction, so that no packet passes without the table. d is what
// Compare returned. Chains and sets that do not differ stay, with the elements that packets have added: a packet that
// arrives while a set is replaced finds neither the old elements nor the new ones.
func (c *Conn) Write(t Table, d Difference) error {
	if d.Len() == 0 {
		return nil
	}
	if err := checkChecksumFlags(d.filled); err != nil {
		return fmt.Errorf("write table %s: %w", t, err)
	}
	if d.zones {
		if err := c.addZoneChains(t.Layout); err != nil {
			return err
		}
	}
	if err := c.queue(t, d); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write table %s: %w", t, err)
	}
	return nil
}

// checkChecksumFlags rejects a rule whose checksum flags the nftables library would silently omit.
func checkChecksumFlags(chains []Chain) error {
	omitted := func(e expr.Any) bool {
		p, ok := e.(*expr.Payload)
		return ok && p.CsumFlags != 0 && p.CsumType == expr.CsumTypeNone
	}
	for _, ch := range chains {
		for _, r := range ch.Rules {
			if slices.ContainsFunc(r.Exprs, omitted) {
				return fmt.Errorf("rule %q has checksum flags but no checksum type", r.Comment)
			}
		}
	}
	return nil
}

// Try returns an error if the kernel does not accept the table. It creates it and deletes it in one transaction. There
// must be no table of that name.
func (c *Conn) Try(t Table) error {
	if err := c.queue(t, Compare(Table{}, t)); err != nil {
		return err
	}
	c.DelTable(t.NFTable())
	return c.Flush()
}

// queue queues the changes. Rules go before the sets and chains to which they refer, and come after them.
func (c *Conn) queue(t Table, d Difference) error {
	table := c.AddTable(t.NFTable())
	if d.drop {
		c.DelTable(table)
		return nil
	}
	for name, elements := range d.Remove {
		if err := c.changeElements(c.SetDeleteElements, table, name, elements); err != nil {
			return err
		}
	}
	for _, ch := range d.emptied {
		c.FlushChain(ch.in(t.Layout))
	}
	for _, s := range d.oldSets {
		s.Table = table
		if !s.Dynamic {
			c.FlushSet(&s) // its elements may refer to chains
		}
		c.DelSet(&s)
	}
	for _, ch := range d.oldChains {
		c.DelChain(ch.in(t.Layout))
	}
	add := maps.Clone(d.Add)
	for _, s := range d.newSets {
		s.Table, add[s.Name] = table, t.Elements[s.Name]
		if err := c.AddSet(&s, nil); err != nil {
			return fmt.Errorf("queue set %s: %w", s.Name, err)
		}
	}
	for _, ch := range d.newChains {
		c.AddChain(ch.in(t.Layout))
	}
	for _, ch := range d.filled {
		for _, r := range ch.Rules {
			c.AddRule(&nftables.Rule{Table: table, Chain: ch.in(t.Layout), Exprs: r.Exprs,
				UserData: r.userData(table.Family)})
		}
	}
	for name, elements := range add {
		if err := c.changeElements(c.SetAddElements, table, name, elements); err != nil {
			return err
		}
	}
	return nil
}

func (ch Chain) in(l Layout) *nftables.Chain {
	return &nftables.Chain{Name: ch.Name, Table: l.NFTable(), Type: ch.Type, Hooknum: ch.Hook, Priority: ch.Priority,
		Device: l.Device}
}

// elementsPerMessage keeps an attribute list far below netlink's limit of 64 KiB.
const elementsPerMessage = 128

// changeElements queues elements of a set for add or delete, in as many messages as needed.
func (c *Conn) changeElements(change func(*nftables.Set, []nftables.SetElement) error, t *nftables.Table, set string,
	elements []nftables.SetElement) error {
	for part := range slices.Chunk(elements, elementsPerMessage) {
		if err := change(&nftables.Set{Table: t, Name: set}, part); err != nil {
			return fmt.Errorf("queue elements of %s: %w", set, err)
		}
	}
	return nil
}
