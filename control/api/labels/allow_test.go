package labels

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestParseAllowList(t *testing.T) {
	for _, tt := range []struct{ label, value, want string }{
		{AllowFrom, "api:5432, monitoring/*:9187", "api:5432, monitoring/*:9187"},
		{AllowFrom, "api db\nshop/web,,", "api, db, shop/web"},
		{AllowFrom, "api:80,\r\n db\r\n", "api:80, db"},
		{AllowFrom, `"api:80, db"`, "api:80, db"},
		{AllowFrom, `" api "`, "api"},
		{AllowFrom, `'api:80', "db"`, "api:80, db"},
		{AllowFrom, "\ufeffapi", "api"},
		{AllowFrom, `"None"` + "\r", "none"},
		{AllowFrom, "ANY:53/UDP, Stack, CONTAINERS, Api", "any:53/udp, stack, containers, Api"},
		{AllowFrom, "api:80, api:80/tcp, api:80-80", "api:80"},
		{AllowFrom, "api/tcp, api/sctp, api:1-65535/udp", "api/tcp, api/sctp, api:1-65535/udp"},
		{AllowFrom, "10.1.2.3/32, 10.0.0.0/8:22, 10.0.0.0/8/udp", "10.1.2.3, 10.0.0.0/8:22, 10.0.0.0/8/udp"},
		{AllowFrom, "2001:DB8:0::1, [2001:db8::2], 2001:db8::/32/udp", "2001:db8::1, 2001:db8::2, 2001:db8::/32/udp"},
		{AllowFrom, "[2001:db8::/32]:22, [2001:db8::]/32:22, 2001:db8::/32:22", "[2001:db8::/32]:22"},
		{AllowFrom, "[2001:db8::1]:22, 2001:db8::1:22", "[2001:db8::1]:22, 2001:db8::1:22"},
		{AllowTo, "API.Example.com.:443, *.example.com", "api.example.com:443, *.example.com"},
		{AllowTo, "_MongoDB._tcp.db.example.com., *._tcp.a.com", "_mongodb._tcp.db.example.com, *._tcp.a.com"},
		{AllowTo, "my_bucket.example.com:443, r3---sn.a.com", "my_bucket.example.com:443, r3---sn.a.com"},
		{AllowTo, "any:443, 0.0.0.0/0:53/udp, ::/0", "any:443, 0.0.0.0/0:53/udp, ::/0"},
	} {
		entries, err := ParseAllowList(tt.label, tt.value)
		if got := FormatAllowList(entries); err != nil || got != tt.want {
			t.Errorf("%q: got %q and %v, want %q", tt.value, got, err, tt.want)
		}
	}
}

func TestInvalidAllowValues(t *testing.T) {
	for _, tt := range []struct{ label, value, want string }{
		{AllowFrom, "", "use none"},
		{AllowFrom, `""`, "use none"},
		{AllowFrom, ",", "empty"},
		{AllowFrom, "none, api", "remove it"},
		{AllowFrom, "none:80", "remove it"},
		{AllowFrom, "*", "use any"},
		{AllowFrom, "api:80,443", "repeat the name"},
		{AllowFrom, "api :80", "without a space"},
		{AllowFrom, "api: 80", "use a port"},
		{AllowFrom, "api:0", "use a port"},
		{AllowFrom, "api:65536", "use a port"},
		{AllowFrom, "api:90-80", "use a port"},
		{AllowFrom, "api:http", "use a port"},
		{AllowFrom, "api:80/icmp", "use a port"},
		{AllowFrom, "api*", "other wildcards"},
		{AllowFrom, "*/api", "other wildcards"},
		{AllowFrom, "example.com", "DNS names"},
		{AllowFrom, "10.1.2.3/8", "use 10.0.0.0/8 for the subnet, or 10.1.2.3 for one host"},
		{AllowFrom, "10.0.0.0/33", "use an address or a prefix"},
		{AllowFrom, "10.0.0", "use an address or a prefix"},
		{AllowFrom, "::ffff:10.0.0.1", "without the ::ffff: prefix"},
		{AllowFrom, "fe80::1%eth0", "invalid entry"},
		{AllowFrom, strings.Repeat("a", maxAllowEntryBytes+1), "at most 300 characters"},
		{AllowTo, "https://example.com", "instead of a URL"},
		{AllowTo, "db:5432", AllowFrom},
		{AllowTo, "stack", AllowFrom},
		{AllowTo, "api.*.com", "first part"},
		{AllowTo, "example.com/path", "invalid entry"},
		{AllowTo, "_sip..example.com", "invalid entry"},
		{AllowTo, "_sip.10.0.0.1", "invalid entry"},
		{AllowTo, "_" + strings.Repeat("a", 63) + ".example.com", "invalid entry"},
		{AllowTo, strings.Repeat("_a.", 84) + "com", "invalid entry"},
		{AllowMode, "audit", "use enforce or watch"},
		{AllowMode, "", "use enforce or watch"},
	} {
		_, err := Parse(map[string]string{tt.label: tt.value})
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s=%.40q: got %v, want %q", tt.label, tt.value, err, tt.want)
		}
	}
}

func TestAllowListLimit(t *testing.T) {
	var list string
	for port := range MaxAllowEntries {
		list += fmt.Sprintf("api:%d,", port+1)
	}
	if entries, err := ParseAllowList(AllowFrom, list); err != nil || len(entries) != MaxAllowEntries {
		t.Errorf("a full list has %d entries: %v", len(entries), err)
	}
	if _, err := ParseAllowList(AllowFrom, list+"db"); err == nil {
		t.Error("a list above the limit is accepted")
	}
}

func randomEntry(r *rand.Rand, label string) AllowEntry {
	var raw [16]byte
	for i := range raw {
		raw[i] = byte(r.UintN(256))
	}
	name := fmt.Sprint([]string{"a", "Web_", "1-", "tcp", "any"}[r.IntN(5)], r.IntN(10))
	peers := []AllowEntry{
		{Kind: PeerAny},
		{Kind: PeerPrefix, Prefix: netip.PrefixFrom(netip.AddrFrom4([4]byte(raw[:])), r.IntN(33)).Masked()},
		{Kind: PeerPrefix, Prefix: netip.PrefixFrom(netip.AddrFrom16(raw), min(r.IntN(160), 128)).Masked()},
	}
	if label == AllowFrom {
		peers = append(peers, AllowEntry{Kind: PeerOwnStack}, AllowEntry{Kind: PeerContainers},
			AllowEntry{Kind: PeerStack, Stack: name}, AllowEntry{Kind: PeerService, Name: name},
			AllowEntry{Kind: PeerService, Stack: "shop", Name: name})
	} else {
		peers = append(peers, AllowEntry{Kind: PeerName, Name: "example.com"},
			AllowEntry{Kind: PeerName, Name: "*.a-1.example.org"})
	}
	e := peers[r.IntN(len(peers))]
	e.Protocol = []string{"", "tcp", "udp", "sctp"}[r.IntN(4)]
	if e.Protocol != "" && r.IntN(3) > 0 {
		first := 1 + r.IntN(65535)
		e.First, e.Last = uint16(first), uint16(first+r.IntN(2)*r.IntN(65536-first))
	}
	return e
}

func TestAllowListRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 2000 {
		label := []string{AllowFrom, AllowTo}[i%2]
		var want []AllowEntry
		for range r.IntN(5) {
			if e := randomEntry(r, label); !slices.Contains(want, e) {
				want = append(want, e)
			}
		}
		text := strings.ReplaceAll(FormatAllowList(want), ", ", []string{", ", ",", " ", ",\r\n"}[r.IntN(4)])
		text = fmt.Sprintf([]string{"%s", `"%s"`, "'%s'\r\n", " %s\n"}[r.IntN(4)], text)
		if got, err := ParseAllowList(label, text); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s=%q: got %+v and %v, want %+v", label, text, got, err, want)
		}
	}
}

func mustParseEntry(t *testing.T, text string) AllowEntry {
	t.Helper()
	e, err := parseAllowEntry(AllowFrom, text)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestCovers(t *testing.T) {
	for text, want := range map[string]bool{
		"api": true, "api/tcp": true, "api:80": true, "api:80-90": true, "api:70-80": true,
		"api/udp": false, "api:80/udp": false, "api:81-90": false, "api:70-79": false,
	} {
		if got := mustParseEntry(t, text).Covers("tcp", 80); got != want {
			t.Errorf("%s covers 80/tcp: got %t", text, got)
		}
	}
}

func TestInboundPolicy(t *testing.T) {
	type set = map[string]string
	api, stack := []AllowEntry{{Kind: PeerService, Name: "api"}}, []AllowEntry{{Kind: PeerOwnStack}}
	watched := set{AllowFrom: "stack", AllowMode: "watch"}
	for name, tt := range map[string]struct {
		service, network set
		want             *AllowPolicy
	}{
		"no labels":       {nil, nil, nil},
		"only enforce":    {set{AllowMode: "enforce"}, set{AllowMode: "enforce"}, nil},
		"only egress":     {set{AllowTo: "none"}, nil, nil},
		"own list":        {set{AllowFrom: "api"}, watched, &AllowPolicy{Entries: api}},
		"network default": {nil, set{AllowFrom: "stack"}, &AllowPolicy{Entries: stack, Inherited: true}},
		"network watches": {nil, watched, &AllowPolicy{Entries: stack, Inherited: true, Watch: true}},
		"service enforces the default": {set{AllowMode: "enforce"}, watched,
			&AllowPolicy{Entries: stack, Inherited: true}},
		"service watches the default": {set{AllowMode: "watch"}, set{AllowFrom: "stack"},
			&AllowPolicy{Entries: stack, Inherited: true, Watch: true}},
		"only watch": {set{AllowMode: "'Watch'\r"}, nil, &AllowPolicy{Watch: true, Implied: true}},
		"only the network watches": {nil, set{AllowMode: "watch"},
			&AllowPolicy{Watch: true, Implied: true, Inherited: true}},
		"service opts out of watching": {set{AllowMode: "enforce"}, set{AllowMode: "watch"}, nil},
		"invalid list":                 {set{AllowFrom: "api, *"}, set{AllowFrom: "any"}, &AllowPolicy{Invalid: true}},
		"invalid mode":                 {set{AllowFrom: "api", AllowMode: "wach"}, nil, &AllowPolicy{Entries: api}},
	} {
		if got := InboundPolicy(tt.service, tt.network); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestEgressPolicy(t *testing.T) {
	for _, tt := range []struct {
		label, value string
		want         *AllowPolicy
	}{
		{AllowFrom, "none", nil},
		{AllowTo, "none", &AllowPolicy{}},
		{AllowTo, "db", &AllowPolicy{Invalid: true}},
		{AllowMode, "watch", &AllowPolicy{Watch: true, Implied: true}},
	} {
		if got := EgressPolicy(map[string]string{tt.label: tt.value}); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s=%s: got %+v, want %+v", tt.label, tt.value, got, tt.want)
		}
	}
}

func TestRestrictsPublishedPorts(t *testing.T) {
	for value, want := range map[string]bool{"none": false, "api, any:80": false, "api, 10.0.0.1:80": true, "*": true} {
		if got := InboundPolicy(map[string]string{AllowFrom: value}, nil).RestrictsPublishedPorts(); got != want {
			t.Errorf("%s: got %t", value, got)
		}
	}
}

func TestSelects(t *testing.T) {
	// The name of shop_x_api is ambiguous, but its stack is not.
	services := []ServiceRef{
		{"shop_api", "shop"}, {"shop_x_api", "shop"}, {"bank_api", "bank"}, {"api", ""}, {"lb", ""},
	}
	inShop, alone := ServiceRef{"shop_db", "shop"}, ServiceRef{"db", ""}
	for _, tt := range []struct {
		owner       ServiceRef
		entry, want string
	}{
		{inShop, "any", "shop_api shop_x_api bank_api api lb"},
		{inShop, "stack", "shop_api shop_x_api"},
		{alone, "stack", ""},
		{inShop, "bank/*", "bank_api"},
		{inShop, "bank/api", "bank_api"},
		{inShop, "bank_api", "bank_api"},
		{inShop, "shop_x/api", ""},
		{inShop, "shop_x/*", ""},
		{inShop, "api", "shop_api"},
		{alone, "api", "api"},
		{inShop, "lb", "lb"},
		{inShop, "containers", ""},
		{inShop, "0.0.0.0/0", ""},
	} {
		var got []string
		exists := func(s ServiceRef) bool { return slices.Contains(services, s) }
		for _, client := range services {
			if mustParseEntry(t, tt.entry).Selects(tt.owner, client, exists) {
				got = append(got, client.Name)
			}
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s of %s selects %v, want %s", tt.entry, tt.owner.Name, got, tt.want)
		}
	}
}

func TestMisspelledAllowLabelsAreErrors(t *testing.T) {
	for label, want := range map[string]string{
		"SHOAL.ALLOW.FROM": "use " + AllowFrom, "Shoal.allow.to": "use " + AllowTo,
		"SHOAL_ALLOW_MODE": "use " + AllowMode, "shaol.allow.from": "use " + AllowFrom,
		"SHAOL.ALLOW.TO": "use " + AllowTo, "shoal-allow-from": "use " + AllowFrom,
		" shoal.allow.from": "use " + AllowFrom, `"shoal.allow.from"`: "use " + AllowFrom,
		"SHOAL.ALLOW": "use one of", "shoal.allow.form": "did you mean " + AllowFrom, "shoal.allow": "unknown label",
		"shop.allow.from": "", "allow.from": "", "com.example.allow.to": "",
	} {
		_, err := Parse(map[string]string{label: "none"})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", label, err, want)
		}
	}
}
