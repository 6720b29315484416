package ruleset

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// chain builds a chain from rules in a short form: conditions, then the action with its target.
func chain(name string, hook Hook, drops bool, rules ...Rule) Chain {
	for i := range rules {
		rules[i].ID = uint64(i + 1)
	}
	return Chain{Table: Table{Name: "ip filter"}, Name: name, Hook: hook, PolicyDrops: drops, Rules: rules}
}

func rule(a Action, target string, when ...Condition) Rule {
	return Rule{If: when, Action: a, Target: target}
}

func from(link string) Condition { return Condition{Field: InLink, In: []Range{Is(Link(link))}} }

func toPort(port uint16) Condition { return Condition{Field: DestPort, In: []Range{Is(Port(port))}} }

func inState(bits uint32) Condition {
	return Condition{Field: State, Mask: Bits(bits), In: []Range{Is(Bits(0))}, Not: true}
}

// ufw has the chains of ufw with its default for forwarded packets, and one rule of the user.
func ufw(user ...Rule) []Chain {
	return []Chain{
		chain("FORWARD", Forward, true, rule(Jump, "before"), rule(Jump, "after"), rule(Jump, "after-logging"),
			rule(Jump, "reject"), rule(Jump, "track")),
		chain("before", "", false, rule(Accept, "", inState(StateEstablished|StateRelated)), rule(Jump, "user")),
		chain("user", "", false, user...),
		chain("after", "", false),
		chain("after-logging", "", false, Rule{If: []Condition{{Text: "limit"}}, Logs: true}),
		chain("reject", "", false), chain("track", "", false),
	}
}

var links = []string{"gw", "mesh"}

func TestPlan(t *testing.T) {
	for _, row := range []struct {
		name   string
		chains []Chain
		want   string // where the jump stands, "" for none
	}{
		{"no rules", nil, ""},
		{"accepts all", []Chain{chain("FORWARD", Forward, false)}, ""},
		{"policy alone", []Chain{chain("FORWARD", Forward, true)}, "[{FORWARD 0}]"},
		{"for the host only", []Chain{chain("INPUT", Input, true)}, ""},
		{"ufw", ufw(), "[{FORWARD 3}]"},
		{"a last rule that rejects", []Chain{chain("FORWARD", Forward, false, rule(Accept, "", from("docker0")),
			rule(Reject, ""))}, "[{FORWARD 2}]"},
		{"the user accepts all of it", []Chain{chain("FORWARD", Forward, true, rule(Accept, ""))}, ""},
		{"the user denies our links", []Chain{chain("FORWARD", Forward, true, rule(Drop, "", from("gw")))},
			"[{FORWARD 0}]"}, // for the other directions
		{"a default in a chain that is called for everything", []Chain{
			chain("FORWARD", Forward, false, rule(Jump, "zones"), rule(Reject, "")),
			chain("zones", "", false, rule(Goto, "lan", from("eth1")), rule(Goto, "public")),
			chain("lan", "", false, rule(Accept, "")),
			chain("public", "", false, rule(Jump, "deny"), rule(Reject, "")),
			chain("deny", "", false, rule(Drop, "", toPort(25))),
		}, "[{public 2}]"},
		{"a chain that logs and drops, also for what the user denies", []Chain{
			chain("FORWARD", Forward, false, rule(Jump, "logdrop", toPort(23)), rule(Jump, "logdrop")),
			chain("logdrop", "", false, Rule{Logs: true}, rule(Drop, "")),
		}, "[{FORWARD 2}]"},
		{"a chain to be filled", []Chain{chain("FORWARD", Forward, false, rule(Goto, "zone")),
			chain("zone", "", false, rule(Jump, "deny"), rule(Reject, "")), chain("deny", "", false)}, "[{zone 2}]"},
		{"a chain for our link alone", []Chain{chain("FORWARD", Forward, false, rule(Goto, "zone", from("gw"))),
			chain("zone", "", false, rule(Jump, "deny"), rule(Reject, "")), chain("deny", "", false)}, ""},
		{"a chain for our links that decides little", []Chain{
			chain("FORWARD", Forward, true, rule(Jump, "own", from("gw")), rule(Jump, "own", from("mesh"))),
			chain("own", "", false, rule(Drop, "", toPort(25)))}, "[{FORWARD 0}]"},
		{"a policy behind a goto", []Chain{chain("FORWARD", Forward, true, rule(Goto, "rest")),
			chain("rest", "", false, rule(Drop, "", toPort(25)))}, "[{rest 0}]"},
		{"a default for one way in", []Chain{
			chain("FORWARD", Forward, false, rule(Jump, "wan", from("eth0"))),
			chain("wan", "", false, rule(Accept, "", toPort(22)), rule(Drop, "")),
		}, "[{wan 2}]"},
	} {
		changes := Plan(row.chains, Allowed{Links: links})
		got := ""
		if len(changes) == 1 {
			got = fmt.Sprint(changes[0].Call)
		}
		if got != row.want || len(changes) > 1 {
			t.Errorf("%s: %v at %s, want %s", row.name, changes, got, row.want)
		}
	}
}

func TestLockedAndOwnTablesStay(t *testing.T) {
	locked, own := chain("FORWARD", Forward, true), chain("FORWARD", Forward, true)
	locked.Table.Locked, own.Table.Own = true, true
	if changes := Plan([]Chain{locked}, Allowed{Links: links}); len(changes) > 0 {
		t.Errorf("a locked table: %v", changes)
	}
	if changes := Plan([]Chain{own}, Allowed{Links: links}); len(changes) > 0 {
		t.Errorf("an own table: %v", changes)
	}
}

// apply does what a driver does with a change.
func apply(chains []Chain, c Change) []Chain {
	at := func(name string) int {
		return slices.IndexFunc(chains, func(have Chain) bool { return have.Table == c.Table && have.Name == name })
	}
	chains = slices.Clone(chains)
	id := uint64(1000)
	for _, have := range chains {
		for _, r := range have.Rules {
			id = max(id, r.ID)
		}
	}
	if c.Write {
		if i := at(c.Chain); i >= 0 {
			chains = slices.Delete(chains, i, i+1)
		}
		chains = append(chains, Chain{Table: c.Table, Name: c.Chain, Rules: c.Own})
	}
	for _, p := range c.Call {
		id++
		have := &chains[at(p.Chain)]
		before := slices.IndexFunc(have.Rules, func(r Rule) bool { return r.ID == p.Before })
		if before < 0 {
			before = len(have.Rules)
		}
		have.Rules = slices.Insert(slices.Clone(have.Rules), before, Rule{ID: id, Action: Jump, Target: c.Chain})
	}
	for _, d := range c.Delete {
		have := &chains[at(d.Chain)]
		have.Rules = slices.DeleteFunc(slices.Clone(have.Rules), func(r Rule) bool { return r.ID == d.ID })
	}
	if i := at(c.Chain); c.Remove {
		chains = slices.Delete(chains, i, i+1)
	}
	return chains
}

// TestPlanConverges: planning against the plan's own result changes nothing, no default drops a forwarded packet any
// more, what the user denies stays denied, and without links everything is as it was.
func TestPlanConverges(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		before := drawChains(rt)
		now := before
		for _, c := range Plan(now, Allowed{Links: links}) {
			now = apply(now, c)
		}
		if again := Plan(now, Allowed{Links: links}); len(again) > 0 {
			rt.Fatalf("again: %v\n%s", again, text(now))
		}
		for _, p := range forwarded(links) {
			all := search{index: newIndex(before), properties: map[chainID]*properties{}}
			refuses := func(s Stop) bool { return all.of(all.find(s.Chain.Table, s.Chain.Name)).dropsAll }
			named := func(s Stop) bool { return s.Rule != nil && s.Rule.selects() && !refuses(s) }
			stop, dropped := Drops(now, Forward, p)
			if dropped && !named(stop) && !refuses(stop) {
				rt.Fatalf("%v still drops\n%s", stop, text(now))
			}
			if was, denied := Drops(before, Forward, p); denied && named(was) && !dropped {
				rt.Fatalf("%v does not win\n%s", was, text(now))
			}
		}
		for _, c := range Plan(now, Allowed{}) {
			now = apply(now, c)
		}
		if text(now) != text(before) {
			rt.Fatalf("not taken away:\n%s\nbefore:\n%s", text(now), text(before))
		}
	})
}

func text(chains []Chain) string {
	var out strings.Builder
	for _, c := range chains {
		fmt.Fprintln(&out, c, c.PolicyDrops)
		for _, r := range c.Rules {
			fmt.Fprintln(&out, "  ", r.ID, r)
		}
	}
	return out.String()
}

// drawChains draws a base chain and two others, which later ones can only call.
func drawChains(rt *rapid.T) []Chain {
	names := []string{"FORWARD", "a", "b"}
	var out []Chain
	for i, name := range names {
		var rules []Rule
		for range rapid.IntRange(0, 4).Draw(rt, "rules") {
			r := Rule{Action: rapid.SampledFrom([]Action{Continue, Accept, Drop, Reject, Return, Jump, Goto}).Draw(rt,
				"action"), Logs: rapid.Bool().Draw(rt, "logs")}
			if r.Action == Jump || r.Action == Goto {
				if i+1 == len(names) {
					continue
				}
				if i == 0 {
					r.Action = Jump // the policy decides behind a goto, see TestPlan
				}
				r.Target = rapid.SampledFrom(names[i+1:]).Draw(rt, "target")
			}
			switch rapid.IntRange(0, 3).Draw(rt, "condition") {
			case 0:
				names := []string{"eth0", "gw"}
				if r.Target != "" {
					names = names[:1] // what happens to gw behind it is no default, see TestPlan
				}
				r.If = []Condition{from(rapid.SampledFrom(names).Draw(rt, "link"))}
			case 1:
				r.If = []Condition{toPort(80)}
			}
			if r.Action == Return {
				r.If = nil // with a condition it sends packets to the policy on purpose
			}
			rules = append(rules, r)
		}
		hook := Hook("")
		if i == 0 {
			hook = Forward
		}
		out = append(out, chain(name, hook, i == 0 && rapid.Bool().Draw(rt, "drops"), rules...))
	}
	return out
}

func TestDropsNamesTheRule(t *testing.T) {
	chains := ufw(rule(Drop, "", toPort(8080), from("eth0")))
	p := Packet{Family: {IPv4}, InLink: Link("eth0"), OutLink: Link("mesh"), State: Bits(StateNew),
		DestPort: Port(8080)}
	stop, dropped := Drops(chains, Forward, p)
	if want := `rule "dport 8080 iifname eth0 drop" in chain user of table ip filter`; !dropped ||
		stop.String() != want {
		t.Errorf("%v %v, want %s", dropped, stop, want)
	}
	p[DestPort] = Port(80)
	if stop, dropped := Drops(chains, Forward, p); !dropped || stop.Rule != nil ||
		stop.String() != "policy drop in chain FORWARD of table ip filter" {
		t.Errorf("another port: %v %v", dropped, stop)
	}
	p[State] = Bits(StateEstablished)
	if stop, dropped := Drops(chains, Forward, p); dropped {
		t.Errorf("a reply: %v", stop)
	}
	p[Family], p[State] = []byte{IPv6}, Bits(StateNew)
	if stop, dropped := Drops(chains, Forward, p); dropped {
		t.Errorf("IPv6 in a table of IPv4: %v", stop)
	}
}

// TestReturn: a packet that may return from a chain may reach the rules behind the jump, and may miss those behind the
// return.
func TestReturn(t *testing.T) {
	p := Packet{Family: {IPv4}, DestPort: Port(80)}
	with := func(last, behind Action) []Chain {
		return []Chain{chain("base", Forward, false, rule(Jump, "called"), rule(behind, "")),
			chain("called", "", false, rule(Return, "", Condition{Text: "-m addrtype …"}), rule(last, ""))}
	}
	for _, row := range []struct {
		last, behind Action
		droppedIn    string
	}{{Drop, Accept, ""}, {Accept, Drop, ""}, {Drop, Reject, "base"}} {
		chains := with(row.last, row.behind)
		if stop, _ := Drops(chains, Forward, p); stop.Chain.Name != row.droppedIn {
			t.Errorf("%+v: dropped by %s", row, stop)
		}
		if _, found := touches(chains, Forward, p); !found {
			t.Errorf("%+v: no rule wants to see the packet", row)
		}
	}
}

func TestConditions(t *testing.T) {
	net10 := Condition{Field: Source, In: []Range{Is([]byte{10})}}
	masked := Condition{Field: Source, Mask: []byte{255, 255, 0, 0}, In: []Range{Is([]byte{10, 1, 0, 0})}}
	eth := Condition{Field: OutLink, In: []Range{Is([]byte("eth"))}}
	ports := Condition{Field: DestPort, In: []Range{{Low: Port(80), High: Port(90)}, {Low: Port(8000)}}, Not: true}
	p := Packet{Source: {10, 1, 2, 3}, OutLink: Link("eth1"), DestPort: Port(85)}
	for _, row := range []struct {
		c    Condition
		want match
		text string
	}{
		{net10, yes, "saddr 10.0.0.0/8"}, {masked, yes, "saddr 10.1.0.0/16"}, {eth, yes, "oifname eth*"},
		{ports, no, "dport != { 80-90, >= 8000 }"}, {inState(StateNew), maybe, "ct state new"},
		{Condition{Text: "-m limit …"}, maybe, "-m limit …"},
	} {
		if got := row.c.holds(p); got != row.want || row.c.String() != row.text {
			t.Errorf("%s: %v, want %v and %s", row.c, got, row.want, row.text)
		}
	}
}

// TestRecursiveChainsTerminate: chains that call each other, which no kernel accepts, end the walk all the same.
func TestRecursiveChainsTerminate(*testing.T) {
	chains := []Chain{chain("FORWARD", Forward, true, rule(Jump, "a"), rule(Jump, "a")),
		chain("a", "", false, rule(Jump, "a"), rule(Jump, "a"))}
	Drops(chains, Forward, Packet{})
	Plan(chains, Allowed{Links: links})
}

func TestTouches(t *testing.T) {
	open := Packet{Family: {IPv4}, OutLink: Link("mesh"), DestPort: Port(80), State: Bits(StateEstablished)}
	limited := Condition{Text: "-m limit"}
	for _, row := range []struct {
		name   string
		chains []Chain
		want   string
	}{
		{"a default", []Chain{chain("FORWARD", Forward, true)}, ""},
		{"another port", []Chain{chain("FORWARD", Forward, false, rule(Drop, "", toPort(81)))}, ""},
		{"new connections", []Chain{chain("FORWARD", Forward, false, rule(Drop, "", inState(StateNew)))}, ""},
		{"some packets", []Chain{chain("FORWARD", Forward, false, rule(Reject, "", limited))}, "-m limit reject"},
		{"some clients", []Chain{chain("FORWARD", Forward, false, rule(Drop, "", from("eth1")))}, "iifname eth1 drop"},
		{"a program decides", []Chain{chain("FORWARD", Forward, false, Rule{Action: Accept, Opaque: true})},
			"queue or vmap"},
		{"a log", []Chain{chain("FORWARD", Forward, false, Rule{Logs: true})}, "log"},
		{"behind what accepts some", []Chain{chain("FORWARD", Forward, false, rule(Accept, "", limited),
			rule(Drop, ""))}, "drop"},
		{"ufw accepts what is open", ufw(rule(Drop, "", toPort(80))), ""},
	} {
		stop, found := touches(row.chains, Forward, open)
		if found != (row.want != "") || found && stop.Rule.String() != row.want {
			t.Errorf("%s: %v, want %q", row.name, stop, row.want)
		}
	}
}

// TestInterestsFindWhatDrops: if a rule or a policy drops one packet, Interests finds something for all of that kind,
// and not only for other addresses.
func TestInterestsFindWhatDrops(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		addr := rapid.Custom(func(t *rapid.T) []byte {
			return []byte{rapid.ByteRange(9, 10).Draw(t, "a"), 0, rapid.ByteRange(0, 3).Draw(t, "b"), 1}
		})
		rules := func(actions ...Action) (out []Rule) {
			for range 3 {
				when := Condition{Field: Source, Not: rapid.Bool().Draw(t, "not"),
					Mask: rapid.SampledFrom([][]byte{nil, {255, 255, 254, 0}, {255, 0, 255, 255}}).Draw(t, "mask")}
				size := rapid.IntRange(1, 4).Draw(t, "size")
				when.In = []Range{{Low: addr.Draw(t, "low")[:size], High: addr.Draw(t, "high")[:size]}}
				out = append(out, Rule{If: []Condition{when}[:rapid.IntRange(0, 1).Draw(t, "conditions")],
					Action: rapid.SampledFrom(actions).Draw(t, "action"), Target: "called"})
			}
			return out
		}
		table := Table{Name: "ip filter"}
		chains := []Chain{{Table: table, Name: "base", Hook: Forward, PolicyDrops: rapid.Bool().Draw(t, "policy"),
			Rules: rules(Accept, Drop, Jump, Goto, Return)},
			{Table: table, Name: "called", Rules: rules(Accept, Drop, Return)}}
		source, _ := netip.AddrFromSlice(addr.Draw(t, "source"))
		stop, dropped := Drops(chains, Forward, Packet{Family: {IPv4}, Source: source.AsSlice()})
		found := slices.ContainsFunc(Interests(chains, Forward, Packet{Family: {IPv4}}, Source), func(i Interest) bool {
			has := func(p netip.Prefix) bool { return p.Contains(source) }
			return i.Within == nil || slices.ContainsFunc(i.Within, has)
		})
		if dropped && !found {
			t.Fatalf("%s drops %s", stop, source)
		}
	})
}

// TestTouchesFindsWhatDrops: whatever a rule does to one packet, it is found for all of that kind.
func TestTouchesFindsWhatDrops(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		chains := drawChains(rt)
		one := Packet{Family: {IPv4}, InLink: Link(rapid.SampledFrom([]string{"eth0", "gw"}).Draw(rt, "from")),
			DestPort: Port(rapid.SampledFrom([]uint16{80, 81}).Draw(rt, "port"))}
		stop, dropped := Drops(chains, Forward, one)
		if _, found := touches(chains, Forward, Packet{Family: {IPv4}}); dropped && stop.Rule != nil && !found {
			rt.Fatalf("%v drops one of them\n%s", stop, text(chains))
		}
	})
}

// touches returns a rule that wants to see all packets of a kind.
func touches(chains []Chain, at Hook, p Packet) (Stop, bool) {
	for _, i := range Interests(chains, at, p, Source) {
		if !i.Handshake {
			return i.Stop, true
		}
	}
	return Stop{}, false
}
