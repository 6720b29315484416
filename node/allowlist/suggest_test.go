package allowlist

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/node/denials"
)

type labelSet = map[string]string

func ref(stack, name string) labels.ServiceRef {
	if stack == "" {
		return labels.ServiceRef{Name: name}
	}
	return labels.ServiceRef{Name: stack + "_" + name, Stack: stack}
}

// neighbors share a network with the service under test. Several names collide with keywords or with each other.
var neighbors = []labels.ServiceRef{
	ref("shop", "api"), ref("shop", "any"), ref("shop", "123"), ref("shop", "udp"), ref("blog", "api"), ref("", "api"),
	ref("", "backup"), ref("", "stack"), ref("", "none"), {Name: "odd", Stack: "a b"},
}

// database returns the service shop_db in watch mode. It publishes port 80.
func database(own, defaults labelSet) Service {
	s := Service{
		Ref: ref("shop", "db"), Labels: labelSet{labels.AllowMode: labels.ModeWatch, api.LabelStack: "shop"},
		Networks:      map[string]labelSet{"net": defaults},
		Ports:         []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080}},
		SharesNetwork: func(r labels.ServiceRef) bool { return slices.Contains(neighbors, r) },
	}
	maps.Copy(s.Labels, own)
	return s
}

func connection(kind denials.PeerKind, peer, protocol string, port uint16) Connection {
	return Connection{Entry: denials.Entry{Count: 1,
		Key: denials.Key{Watch: true, PeerKind: kind, Peer: peer, Protocol: protocol, Port: port}}}
}

func client(r labels.ServiceRef, protocol string, ports ...uint16) (out []Connection) {
	for _, port := range ports {
		c := connection(denials.PeerService, r.Name, protocol, port)
		c.Network, c.Client = "net", r
		out = append(out, c)
	}
	return out
}

func with(edit func(*Connection), list ...Connection) []Connection {
	for i := range list {
		edit(&list[i])
	}
	return list
}

func egress(c *Connection)    { c.Egress = true }
func onOverlay(c *Connection) { c.Network = "net" }
func rejected(c *Connection)  { c.Watch = false }

func TestSuggest(t *testing.T) {
	const from, to = labels.AllowFrom, labels.AllowTo
	shopAPI, external := ref("shop", "api"), connection(denials.PeerAddress, "203.0.113.9", "tcp", 80)
	for name, c := range map[string]struct {
		label         string
		own, defaults labelSet
		connections   []Connection
		want, comment string
	}{
		"no connections": {label: from, want: "none"},
		"service names": {label: from, want: "api:1, backup:4, blog/api:2, shop/any:3",
			connections: slices.Concat(client(shopAPI, "tcp", 1), client(ref("blog", "api"), "tcp", 2),
				client(ref("shop", "any"), "tcp", 3), client(ref("", "backup"), "tcp", 4))},
		"a hidden name": {label: from, connections: client(ref("", "api"), "tcp", 1), want: "none",
			comment: "api (1/tcp): no entry can contain this name"},
		"existing entries": {label: from, own: labelSet{from: "blog/*, api:1"}, defaults: labelSet{from: "any"},
			connections: client(shopAPI, "tcp", 1, 2), want: "blog/*, api:1, api:2"},
		"a network's default": {label: from, defaults: labelSet{from: "blog/*, 10.0.0.0/8"},
			connections: client(shopAPI, "udp", 53), want: "blog/*, api:53/udp", comment: "default of network net"},
		"consecutive ports": {label: from, connections: client(shopAPI, "tcp", 3, 1, 2, 65535),
			want: "api:1-3, api:65535"},
		"many ports": {label: from, connections: client(shopAPI, "tcp", 1, 3, 5, 7, 9, 11, 13, 15, 17),
			want: "api:1-17", comment: "check for a port scan"},
		"rejected": {label: from, connections: with(rejected, client(shopAPI, "tcp", 22)...), want: "none",
			comment: "shop_api (22/tcp): rejected"},
		"ping with an entry": {label: from, want: "api:1",
			connections: slices.Concat(client(shopAPI, ping, 0), client(shopAPI, "tcp", 1))},
		"only a ping": {label: from, connections: client(shopAPI, ping, 0), want: "api:9/udp", comment: "or pinged"},
		"a protocol without ports": {label: from, want: "api", comment: "allows all protocols",
			connections: slices.Concat(client(shopAPI, "47", 0), client(shopAPI, "tcp", 1))},
		"a container": {label: from, connections: with(onOverlay, connection(denials.PeerContainer, "x", "tcp", 1)),
			want: "containers:1", comment: "all standalone containers"},
		"open published ports": {label: from, connections: []Connection{external}, want: "none"},
		"restricted published ports": {label: from, own: labelSet{from: "10.0.0.0/8"},
			connections: []Connection{external}, want: "10.0.0.0/8, 203.0.113.9:80"},
		"a masqueraded client": {label: from, own: labelSet{from: "10.0.0.0/8"}, want: "10.0.0.0/8", comment: "SNAT",
			connections: with(func(c *Connection) { c.Masqueraded = true }, external)},
		"destinations": {label: to, want: "[2001:db8::1]:53/udp, a.example:443, b.example:9/udp",
			comment: "b.example was only looked up",
			connections: with(egress, connection(denials.PeerName, "a.example", "tcp", 443),
				connection(denials.PeerQuery, "a.example", "", 0), connection(denials.PeerQuery, "b.example", "", 0),
				connection(denials.PeerAddress, "2001:db8::1", "udp", 53))},
		"a name that is a wildcard": {label: to, want: "none", comment: "*.example.com (443/tcp): no entry",
			connections: with(egress, connection(denials.PeerName, "*.example.com", "tcp", 443))},
		"enforced": {label: from, own: labelSet{labels.AllowMode: labels.ModeEnforce, from: "blog/*"},
			connections: with(rejected, client(shopAPI, "tcp", 22)...), comment: "rejected"},
	} {
		got := database(c.own, c.defaults).Suggest(c.label, true, c.connections)
		comments := strings.Join(got.Comments, "\n")
		if got.Value != c.want || !strings.Contains(comments, c.comment) || c.comment == "" && comments != "" {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestSuggestWithoutObservation(t *testing.T) {
	if got := database(nil, nil).Suggest(labels.AllowFrom, false, nil); got.Value != "" {
		t.Errorf("no task has run in watch mode: got %q", got)
	}
	s := database(nil, labelSet{labels.AllowMode: labels.ModeWatch})
	s.Networks["other"] = nil
	delete(s.Labels, labels.AllowMode)
	if got := s.Suggest(labels.AllowTo, true, nil); got.Value != "" {
		t.Errorf("a network's watch mode records no destinations: got %q", got)
	}
	got := s.Suggest(labels.AllowFrom, true, nil)
	if got.Value != "none" || len(got.Comments) != 1 || !strings.Contains(got.Comments[0], "network other") {
		t.Errorf("one of two networks is watched: got %q", got)
	}
}

func pick[T any](r *rand.Rand, items ...T) T { return items[r.IntN(len(items))] }

var hostileNames = []string{"any", "a.example, any", "*.example.com", "x\n  y: z", "\x1b[2J.example", "a.example:22",
	"1.2.3.4", `a\.b.example`, "\u2028", "", "::ffff:1.2.3.4", "fe80::1%eth0", "$HOME.example",
	strings.Repeat("a", 999)}

// randomConnection also reports whether a suggestion with enough room must allow the connection.
func randomConnection(r *rand.Rand, hosts int) (c Connection, expressible bool) {
	protocol, port := pick(r, "tcp", "tcp", "udp", "sctp"), uint16(pick(r, 80, 65535, 1+r.IntN(40)))
	switch r.IntN(7) {
	case 0, 1:
		peer := pick(r, neighbors...)
		c, expressible = client(peer, protocol, port)[0], peer.Stack != "" || peer.Name == "backup"
	case 2:
		c, expressible = connection(denials.PeerName, fmt.Sprintf("h%d.example", r.IntN(hosts)), protocol, port), true
		c.Egress = true
	case 3:
		c = connection(denials.PeerAddress, pick(r, "203.0.113.9", "2001:db8::1"), protocol, port)
		c.Egress = r.IntN(2) == 0
		expressible = c.Egress || protocol == "tcp" && port == 80
	case 4:
		c = connection(pick(r, denials.PeerName, denials.PeerQuery), pick(r, hostileNames...), protocol, port)
		c.Egress = true
	case 5:
		c = connection(pick(r, denials.PeerContainer, denials.PeerAddress), pick(r, hostileNames...), protocol, port)
		c.Network, expressible = "net", c.PeerKind == denials.PeerContainer
	default:
		peer := pick(r, neighbors...)
		c, expressible = client(peer, pick(r, ping, "47"), 0)[0], peer.Stack != "" || peer.Name == "backup"
	}
	c.Watch, c.Count = r.IntN(5) > 0, 1+r.Uint64N(9)
	return c, expressible && c.Watch
}

// matches is a model of the compiled rules that does not use the code under test.
func matches(s Service, e labels.AllowEntry, c Connection) bool {
	addr, err := netip.ParseAddr(c.Peer)
	return (c.Protocol == ping || e.Covers(c.Protocol, c.Port)) && map[denials.PeerKind]bool{
		denials.PeerService:   e.Selects(s.Ref, c.Client, s.SharesNetwork),
		denials.PeerContainer: e.Kind == labels.PeerContainers,
		denials.PeerName:      e.Kind == labels.PeerName && e.Name == c.Peer,
		denials.PeerAddress:   err == nil && c.Network == "" && e.Prefix.Contains(addr),
	}[c.PeerKind]
}

func TestSuggestProperties(t *testing.T) {
	full := 0
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		own := pick(r, nil, labelSet{labels.AllowFrom: "api:80, 10.0.0.0/8"}, labelSet{labels.AllowTo: "h1.example"})
		s := database(own, pick(r, nil, labelSet{labels.AllowFrom: "blog/*:7, 10.0.0.0/8:9"}))
		var all, expressible []Connection
		for range pick(r, 3, 30, 30, 300, 1200) {
			c, must := randomConnection(r, 300)
			all = append(all, c)
			if must {
				expressible = append(expressible, c)
			}
		}
		for _, label := range []string{labels.AllowFrom, labels.AllowTo} {
			got := s.Suggest(label, true, all)
			entries, err := labels.ParseAllowList(label, got.Value)
			if len(entries) == labels.MaxAllowEntries {
				full++
			}
			if err == nil {
				err = checkSuggestion(s, label, got, entries, all, expressible)
			}
			if err != nil {
				t.Fatalf("seed %d, %s: %v\n%q", seed, label, err, got)
			}
		}
	}
	if full == 0 {
		t.Error("no list reached the limit")
	}
}

func checkSuggestion(
	s Service, label string, got Suggestion, entries []labels.AllowEntry, all, expressible []Connection,
) error {
	spec := &swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{Ports: s.Ports}}
	spec.Labels = labelSet{api.LabelStack: s.Ref.Stack, label: got.Value}
	if err := validate.Change(func(r *validate.Violations, spec *swarm.ServiceSpec) {
		validate.AllowRules(r, spec, validate.ServiceLabelRules(r, spec.Labels))
	}, spec); err != nil {
		return err
	}
	comments := strings.Join(got.Comments, " ")
	if strings.ContainsFunc(got.Value+comments, func(r rune) bool { return r < ' ' || r > '~' }) {
		return fmt.Errorf("unprintable text in %q", comments)
	}
	before := labels.EgressPolicy(s.Labels)
	restricts := label == labels.AllowFrom && labels.InboundPolicy(spec.Labels, nil).RestrictsPublishedPorts()
	if label == labels.AllowFrom {
		before = labels.InboundPolicy(s.Labels, s.Networks["net"])
		if restricts != labels.InboundPolicy(s.Labels, nil).RestrictsPublishedPorts() {
			return fmt.Errorf("restricts published ports: %t", restricts)
		}
	}
	for _, e := range before.Entries {
		if !slices.Contains(entries, e) && !(before.Inherited && e.Kind == labels.PeerPrefix) {
			return fmt.Errorf("the entry %s is lost", e)
		}
	}
	for _, e := range entries {
		observed := func(c Connection) bool { return c.Watch && matches(s, e, c) }
		if !slices.Contains(before.Entries, e) && !slices.ContainsFunc(all, observed) {
			return fmt.Errorf("the entry %s allows no watched connection", e)
		}
	}
	isFull := len(entries) == labels.MaxAllowEntries && strings.Contains(comments, "not included")
	for _, c := range expressible {
		allowed := slices.ContainsFunc(entries, func(e labels.AllowEntry) bool { return matches(s, e, c) })
		open := !c.Egress && c.Network == "" && !restricts
		if c.Egress == (label == labels.AllowTo) && !allowed && !open && !isFull {
			return fmt.Errorf("%+v is not allowed", c.Key)
		}
	}
	return nil
}

func TestEntryFor(t *testing.T) {
	check := func(c Connection, want string) {
		t.Helper()
		if got := database(nil, nil).EntryFor(c); got != want {
			t.Errorf("the entry for %+v is %q, want %q", c.Key, got, want)
		}
	}
	service := connection(denials.PeerService, "blog_api", "udp", 53)
	check(service, "") // the service no longer exists
	service.Client, service.Network = ref("blog", "api"), "net"
	check(service, "blog/api:53/udp")
	check(connection(denials.PeerContainer, "debug", "icmp", 0), "containers")
	check(connection(denials.PeerAddress, "2001:db8::9", "tcp", 80), "[2001:db8::9]:80")
	check(connection(denials.PeerAddress, "2001:db8::9", "tcp", 81), "")
	masqueraded := connection(denials.PeerAddress, "169.254.64.1", "tcp", 80)
	masqueraded.Masqueraded = true
	check(masqueraded, "")
	for name, want := range map[string]string{
		"example.com": "example.com", "any": "", "203.0.113.9": "", "*.example.com": "", "a.com,any,b.com": "",
	} {
		query := connection(denials.PeerQuery, name, "", 0)
		query.Egress = true
		check(query, want)
	}
}
