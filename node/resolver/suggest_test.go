package resolver

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/node/allowlist"
	"shoal/node/denials"
)

var clusterPrefix = netip.MustParsePrefix("192.0.2.0/24")

// visit is one action of an application: an optional lookup, followed by an optional connection.
type visit struct {
	name     string
	kind     uint16
	addr     netip.Addr
	protocol string
	port     uint16
}

func oneOf[T any](r *rand.Rand, items ...T) T { return items[r.IntN(len(items))] }

func randomVisit(r *rand.Rand) visit {
	n := r.IntN(4)
	v := visit{kind: dns.TypeA, protocol: oneOf(r, "tcp", "tcp", "tcp", "udp", "icmp", "47", ""),
		name: fmt.Sprintf(oneOf(r, "h%d.example.com", "bucket_%d.example.com", "r%d---sn.example.net"), n),
		addr: netip.MustParseAddr(fmt.Sprintf(oneOf(r, "203.0.113.%d", "2001:db8::%d", "192.0.2.%d"), n+1))}
	if v.protocol == "tcp" || v.protocol == "udp" {
		v.port = oneOf[uint16](r, 443, 444, 27017)
	}
	switch r.IntN(5) {
	case 0:
		v.name = ""
	case 1:
		v = visit{name: oneOf(r, "_mongodb._tcp.db.example.com", "db.example.com", "_dmarc.example.com"),
			kind: oneOf(r, dns.TypeSRV, dns.TypeTXT, dns.TypeMX, dns.TypePTR)}
	}
	return v
}

// application is a new task under a value of shoal.allow.to.
type application struct {
	t       *testing.T
	entries []labels.AllowEntry
	sets    expiringSets
	filter  *nameFilter
}

func newApplication(t *testing.T, value string, watch bool) *application {
	entries, err := labels.ParseAllowList(labels.AllowTo, value)
	if err != nil {
		t.Fatal(err)
	}
	a := &application{t: t, entries: entries, sets: expiringSets{}}
	policy := Policy{Watch: watch, Excluded: []netip.Prefix{clusterPrefix}}
	for _, e := range entries {
		if e.Kind == labels.PeerName {
			policy.Patterns = append(policy.Patterns, e.Name)
		}
	}
	_, a.filter = serving(t, policy, a.sets)
	return a
}

func (a *application) resolves(v visit) bool {
	if v.name == "" {
		return true
	}
	if !a.filter.Allow(v.name, v.kind) {
		return false
	}
	if v.addr.IsValid() {
		learn(a.t, a.filter, v.name, v.addr.String())
	}
	a.filter.Forwarded(v.name, v.kind)
	return true
}

func (a *application) connects(v visit) bool {
	var f netpolicy.Filter
	for _, e := range a.entries {
		r := netpolicy.Rule{Kind: netpolicy.InPrefix, Prefix: e.Prefix,
			Ports: netpolicy.Ports{Protocol: lb.Protocol(e.Protocol), First: e.First, Last: e.Last}}
		if e.Kind == labels.PeerName {
			r.Kind = netpolicy.Resolved
			r.Addrs, _ = a.sets.Addrs("t1", e.Name) // the fake never fails
		}
		f.Rules = append(f.Rules, r)
	}
	return v.protocol == "" || f.Match(v.addr, lb.Protocol(strings.TrimPrefix(v.protocol, "icmp")), v.port) != nil
}

// observe runs the visits in watch mode, and returns the log as package netsync writes it.
func (a *application) observe(visits []visit) (log []allowlist.Connection) {
	add := func(kind denials.PeerKind, peer string, v visit) {
		log = append(log, allowlist.Connection{Entry: denials.Entry{Count: 1, Key: denials.Key{
			Egress: true, Watch: true, PeerKind: kind, Peer: peer, Protocol: v.protocol, Port: v.port}}})
	}
	for _, v := range visits {
		denied := a.resolves(v) && !a.connects(v)
		lookups := a.filter.lookups([]netip.Addr{v.addr})
		for _, d := range lookups.Denied {
			add(denials.PeerQuery, d.Name, visit{})
		}
		if !denied {
			continue
		}
		for _, name := range lookups.Names[v.addr] {
			add(denials.PeerName, name, v)
		}
		if len(lookups.Names[v.addr]) == 0 {
			add(denials.PeerAddress, v.addr.String(), v)
		}
	}
	return log
}

// TestSuggestedLabelAllowsObservedTraffic repeats an application's traffic in a new task with the suggested label.
func TestSuggestedLabelAllowsObservedTraffic(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		visits := make([]visit, 1+r.IntN(25))
		for i := range visits {
			visits[i] = randomVisit(r)
		}
		existing := oneOf(r, "none", "203.0.113.0/24:443", "*.example.com:443", "h1.example.com/udp")
		s := allowlist.Service{Labels: map[string]string{labels.AllowMode: labels.ModeWatch, labels.AllowTo: existing}}
		got := s.Suggest(labels.AllowTo, true, newApplication(t, existing, true).observe(visits))
		a := newApplication(t, got.Value, false)
		for _, v := range visits {
			if !a.resolves(v) || !a.connects(v) {
				t.Fatalf("seed %d: %+v fails with the suggestion %q", seed, v, got)
			}
		}
		for _, v := range visits {
			usedGRE := slices.ContainsFunc(visits, func(v visit) bool { return v.protocol == "47" })
			if v.protocol, v.port = "tcp", 22; !usedGRE && a.connects(v) {
				t.Fatalf("seed %d: the suggestion %q also allows %+v", seed, got, v)
			}
		}
	}
}
