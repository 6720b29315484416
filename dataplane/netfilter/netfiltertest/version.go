// Package netfiltertest modifies individual rules in Shoal's nftables tables, to simulate changes by a user or by
// another version of Shoal. It also checks that a ruleset can be saved as text.
package netfiltertest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"shoal/dataplane/netfilter"
)

// EachRule changes one expression of each rule in the namespace's tables of that name, of all families. After each
// change it calls apply, which must repair the tables and return how many objects it changed. The test fails if a
// changed rule stays, or if a second call changes anything. EachRule returns the number of rules.
func EachRule(t *testing.T, namespace, table string, apply func() (int, error)) (rules int) {
	t.Helper()
	for {
		text := changeRule(t, namespace, table, rules)
		if text == "" {
			return rules
		}
		rules++
		if n, err := apply(); n == 0 || err != nil {
			t.Errorf("%s stays as another version wrote it: %v", text, err)
		}
		if n, err := apply(); n != 0 || err != nil {
			t.Errorf("%s is right, and yet %d objects are changed: %v", text, n, err)
		}
	}
}

// changeRule changes the rule of that number and returns its description, "" if there are fewer rules.
func changeRule(t *testing.T, namespace, table string, number int) string {
	t.Helper()
	c, err := netfilter.Open(namespace)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	chains, err := c.ListChains()
	if err != nil {
		t.Fatal(err)
	}
	slices.SortFunc(chains, func(a, b *nftables.Chain) int {
		return int(a.Table.Family) - int(b.Table.Family)
	})
	for _, ch := range chains {
		if ch.Table.Name != table {
			continue
		}
		rules, err := c.GetRules(ch.Table, ch)
		if err != nil { // a zone chain, which the library cannot read
			continue
		}
		if number >= len(rules) {
			number -= len(rules)
			continue
		}
		r := rules[number]
		text := fmt.Sprintf("rule %q of chain %s, table %s", netfilter.Comment(r), ch.Name, table)
		r.Table, r.Chain, r.Exprs = ch.Table, ch, differently(r.Exprs)
		r.UserData = slices.Clone(r.UserData)
		r.UserData[len(r.UserData)-1]++   // no longer the fingerprint of this rule
		c.AddRule(r)                      // replaces the rule of the same handle
		if err := c.Flush(); err != nil { // the library cannot write all that it reads
			r.Exprs = []expr.Any{&expr.Counter{}}
			c.AddRule(r)
			if err := c.Flush(); err != nil {
				t.Fatalf("change %s: %v", text, err)
			}
		}
		return text
	}
	return ""
}

// differently returns the expressions with one comparison or verdict inverted, if there is one.
func differently(exprs []expr.Any) []expr.Any {
	for _, e := range exprs {
		switch e := e.(type) {
		case *expr.Cmp:
			if e.Op == expr.CmpOpEq {
				e.Op = expr.CmpOpNeq
			} else {
				e.Op = expr.CmpOpEq
			}
			return exprs
		case *expr.Verdict:
			if e.Kind == expr.VerdictDrop {
				e.Kind = expr.VerdictAccept
				return exprs
			}
		}
	}
	return exprs
}
