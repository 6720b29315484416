//go:build lab

package netfilter

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestLabWrite writes each table over each other one. The kernel must then have exactly the new one, and still the
// user's rule. It refuses a transaction that deletes something to which a rule or an element refers.
func TestLabWrite(t *testing.T) {
	chain := func(name string, calls ...string) Chain {
		ch := Chain{Name: name}
		for _, to := range calls {
			ch.Rules = append(ch.Rules, Rule{Comment: to, Exprs: []expr.Any{
				&expr.Verdict{Kind: expr.VerdictJump, Chain: to}}})
		}
		return ch
	}
	base := func(name string, calls ...string) Chain {
		ch := chain(name, calls...)
		ch.Type, ch.Hook, ch.Priority = nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityFilter
		return ch
	}
	byAddr := Chain{Name: "by_addr", Rules: []Rule{{Comment: "map", Exprs: Join(IPv4.Is(), []expr.Any{
		IPv4.LoadSource(Reg1), &expr.Lookup{SourceRegister: Reg1, SetName: "addrs", IsDestRegSet: true}})}}}
	verdicts := nftables.Set{Name: "addrs", IsMap: true, KeyType: nftables.TypeIPAddr, DataType: nftables.TypeVerdict}
	leads := func(chain string) map[string][]nftables.SetElement {
		return map[string][]nftables.SetElement{"addrs": {{Key: []byte{10, 0, 0, 1},
			VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}}}}
	}
	hooked := base("by_addr")
	hooked.Rules = byAddr.Rules
	named := chain("by_addr")
	named.Rules = []Rule{{Comment: "set", Exprs: Join(IPv4.Is(), []expr.Any{
		IPv4.LoadSource(Reg1), &expr.Lookup{SourceRegister: Reg1, SetName: "addrs"}})}}
	zone := ZoneChain(Rule{Comment: "zone", Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIF, Register: Reg1}}})
	states := []Table{
		{},
		{Layout: Layout{Chains: []Chain{base("in", "a"), chain("a")}}},
		{Layout: Layout{Chains: []Chain{base("in", "b", "a"), chain("a"), chain("b", "a")}}},
		{Layout: Layout{Chains: []Chain{chain("in"), base("a")}}}, // other hooks
		{Layout: Layout{Chains: []Chain{base("in", "by_addr"), byAddr, chain("a")},
			Sets: []nftables.Set{verdicts}}, Elements: leads("a")},
		{Layout: Layout{Chains: []Chain{base("in", "by_addr"), byAddr, chain("b"), chain("a")},
			Sets: []nftables.Set{verdicts}}, Elements: leads("b")},
		{Layout: Layout{Chains: []Chain{hooked, chain("a")}, // the same elements behind another hook
			Sets: []nftables.Set{verdicts}}, Elements: leads("a")},
		{Layout: Layout{Chains: []Chain{base("in", "by_addr"), named}, // the same name for a set of another type
			Sets: []nftables.Set{{Name: "addrs", KeyType: nftables.TypeIPAddr}}}},
		{Layout: Layout{Chains: []Chain{zone, base("in", zone.Name), chain("user_in")}}},
	}
	err := netns.WithTemporary(func(path string) error {
		c, err := Open(path)
		if err != nil {
			return err
		}
		defer c.Close()
		for i := range states {
			states[i].Table, states[i].UserPrefix = "shoal_test", "user_"
		}
		for _, user := range []bool{false, true} {
			for from := range states {
				for to := range states {
					if err := overwrite(t, c, states[from], states[to], user); err != nil {
						t.Errorf("from %d to %d, user's rule %t: %v", from, to, user, err)
					}
				}
			}
		}
		return nil
	})
	need.Feature(t, "nft", err)
}

// overwrite writes both tables. If user is true, the user adds a chain with a rule between them.
func overwrite(t *testing.T, c *Conn, from, to Table, user bool) error {
	own := &nftables.Chain{Name: "user_own", Table: from.NFTable()}
	for i, table := range []Table{from, to} {
		d, err := c.Compare(t.Context(), table)
		if err != nil {
			return err
		}
		if err := c.Write(table, d); err != nil {
			return fmt.Errorf("write: %w", err)
		}
		if user && i == 0 {
			c.AddTable(own.Table)
			c.AddChain(own)
			c.AddRule(&nftables.Rule{Table: own.Table, Chain: own, Exprs: []expr.Any{&expr.Counter{}}})
			if err := c.Flush(); err != nil {
				return err
			}
		}
	}
	have, err := c.Read(t.Context(), to.Layout)
	if d := Compare(have, to); err != nil || d.Len() > 0 {
		return fmt.Errorf("the kernel differs: %v %v", d, err)
	}
	if kept := slices.ContainsFunc(have.Chains, func(ch Chain) bool { return ch.Name == own.Name }); kept != user {
		return fmt.Errorf("the user's chain is there: %t", kept)
	}
	if user {
		c.DelTable(own.Table)
		return c.Flush()
	}
	return nil
}
