package netfilter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// Read returns the layout's table as the kernel has it. It omits the user's sets, the rules in the user's chains, and
// the elements of sets that packets change. If the layout has chains, it returns the rules of only these.
func (c *Conn) Read(ctx context.Context, l Layout) (have Table, err error) {
	have.Layout, have.Elements = Layout{Table: l.Table, Family: l.Family}, map[string][]nftables.SetElement{}
	if have.Exists, err = c.HasTable(l); err != nil || !have.Exists {
		return have, err
	}
	sets, err := c.GetSets(l.NFTable())
	if err != nil {
		return have, fmt.Errorf("list sets of table %s: %w", l, err)
	}
	for _, s := range sets {
		if s.Anonymous || l.isUserOwned(s.Name) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return have, err
		}
		have.Sets = append(have.Sets, *s)
		if s.Dynamic {
			continue
		}
		if have.Elements[s.Name], err = c.GetSetElements(s); err != nil {
			return have, fmt.Errorf("list elements of %s in table %s: %w", s.Name, l, err)
		}
	}
	return have, c.readChains(ctx, l, &have)
}

func (c *Conn) readChains(ctx context.Context, l Layout, have *Table) error {
	chains, err := c.ListChainsOfTableFamily(l.NFTable().Family)
	if err != nil {
		return fmt.Errorf("list chains of table %s: %w", l, err)
	}
	_, wanted := l.byName()
	for _, ch := range chains {
		if ch.Table.Name != l.Table {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		read := Chain{Name: ch.Name, Type: ch.Type, Hook: ch.Hooknum, Priority: ch.Priority,
			SetsZone: strings.HasPrefix(ch.Name, zonePrefix),
			drops:    ch.Policy != nil && *ch.Policy == nftables.ChainPolicyDrop}
		_, asked := wanted[ch.Name]
		switch {
		case l.isUserOwned(ch.Name):
			// Rules that the library cannot parse count, too.
			rules, err := c.rules(l, ch.Name)
			have.userRules = have.userRules || err != nil || len(rules) > 0
		case read.SetsZone:
			read.Rules, err = c.readZoneRules(l.Table, ch.Name)
		case asked || len(wanted) == 0:
			read.Rules, err = c.rules(l, ch.Name)
		}
		if err != nil {
			return err
		}
		have.Chains = append(have.Chains, read)
	}
	return nil
}

// rules returns the rules of one chain, in order.
func (c *Conn) rules(l Layout, chain string) (out []Rule, err error) {
	t := l.NFTable()
	rules, err := c.GetRules(t, &nftables.Chain{Name: chain, Table: t})
	if err != nil && t.Family == nftables.TableFamilyINet {
		// The library cannot parse "ct original daddr". The fingerprints still identify the rules.
		out, err = c.readZoneRules(l.Table, chain)
		for i := range out {
			out[i].opaque = true
		}
		return out, err
	}
	if err != nil {
		return nil, fmt.Errorf("list rules of chain %s in table %s: %w", chain, l, err)
	}
	for _, r := range rules {
		out = append(out, Rule{Comment: Comment(r), Exprs: r.Exprs, stored: append([]byte{}, r.UserData...)})
	}
	return out, nil
}

// HasTable reports whether the namespace has the layout's table.
func (c *Conn) HasTable(l Layout) (bool, error) {
	family := l.NFTable().Family
	_, err := c.ListTableOfFamily(l.Table, family)
	if errors.Is(err, unix.ENOENT) {
		return false, nil
	}
	if err != nil {
		// If the kernel returns nothing, the library has its own error for a missing table.
		tables, listErr := c.ListTablesOfFamily(family)
		if listErr != nil {
			return false, fmt.Errorf("list nftables tables: %w", listErr)
		}
		return slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == l.Table }), nil
	}
	return true, nil
}
