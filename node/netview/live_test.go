package netview

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/dataplane/trace"
	"shoal/node/diag"
)

// plan has two paths from web.1 on h1, to one backend each.
func plannedWays() []trace.Path {
	way := func(at, dst string) trace.Path {
		return trace.Path{
			Verdict: trace.Delivered,
			At:      at,
			Src:     netip.MustParseAddr("10.0.1.3"),
			Dst:     netip.MustParseAddrPort(dst),
			Hops:    []trace.Hop{{Where: "h1/web.1"}, {Where: "h1/web.1"}, {Where: at}},
		}
	}
	return []trace.Path{way("h2/web.2", "10.0.1.4:80"), way("h3/web.3", "10.0.1.5:80")}
}

var vtep = netip.MustParseAddr("192.0.2.2")

func seen(where, src, dst string) diag.Sighting {
	node, _, _ := strings.Cut(where, "/")
	return diag.Sighting{Node: node, Where: where, Src: netip.MustParseAddrPort(src), Dst: netip.MustParseAddrPort(dst)}
}

func TestCompare(t *testing.T) {
	const client, two, three = "10.0.1.3:4000", "10.0.1.4:80", "10.0.1.5:80"
	inner := seen("h2/web.2", client, two)
	inner.VTEP = vtep // with VNI 0, as for an outbound gateway
	const outside = "198.51.100.9:80"
	viaGateway := []trace.Path{{Verdict: trace.LeftCluster, At: "h2", Src: netip.MustParseAddr("192.0.2.80"),
		Dst: netip.MustParseAddrPort(outside), Hops: []trace.Hop{{Where: "h2", Table: trace.OutboundTable}}}}
	rejected := func(dst string) []trace.Path {
		return []trace.Path{{Verdict: trace.Refused, At: "h2", Dst: netip.MustParseAddrPort(dst),
			Hops: viaGateway[0].Hops}}
	}
	const ping = "198.51.100.9:0"
	leavesFrom := func(src string) []diag.Sighting {
		out := seen("h2", src, outside)
		out.Out = true
		return []diag.Sighting{seen("h2", "248.0.1.7:4000", outside), out}
	}
	refusal := []trace.Path{
		{
			Verdict: trace.Refused,
			At:      "h1/web.1",
			Dst:     netip.MustParseAddrPort("10.0.1.9:80"),
			Hops:    []trace.Hop{{Where: "h1/web.1"}},
		},
	}
	for _, row := range []struct {
		name    string
		paths   []trace.Path
		outcome string
		seen    []diag.Sighting
		blind   []string
		way     int
		differs string
	}{
		{"as planned", plannedWays(), "connected",
			[]diag.Sighting{seen("h1/web.1", client, three), seen("h3/web.3", client, three)}, nil, 2, ""},
		{"a refusal that was not expected", plannedWays(), "refused",
			[]diag.Sighting{seen("h1/web.1", client, two), seen("h2/web.2", client, two)}, nil, 1,
			`expected "delivered", but the result at the sender was "refused"`},
		{"lost on the way", plannedWays(), "no answer", []diag.Sighting{seen("h1/web.1", client, two)}, nil, 0,
			"the packet was last seen at h1/web.1"},
		{"still in the tunnel", plannedWays(), "no answer", []diag.Sighting{seen("h1/web.1", client, two), inner},
			nil, 0, "no expected path ends there"},
		{"by another door", plannedWays(), "connected", []diag.Sighting{seen("h2/web.2", client, two)}, nil, 1,
			"the packet was not seen at h1/web.1, which is on the expected path"},
		{"another client", plannedWays(), "connected",
			[]diag.Sighting{seen("h1/web.1", client, two), seen("h2/web.2", "169.254.64.1:4000", two)}, nil, 1,
			"h2/web.2 sees the client address 169.254.64.1 instead of 10.0.1.3"},
		{"no reply", plannedWays(), "no answer",
			[]diag.Sighting{seen("h1/web.1", client, two), seen("h2/web.2", client, two)}, nil, 1,
			"the packet arrived at h2/web.2, but the sender received no reply"},
		{"the gateway's address", viaGateway, "connected", leavesFrom("192.0.2.80:4000"), nil, 1, ""},
		{"another outbound address", viaGateway, "connected", leavesFrom("192.0.2.2:4000"), nil, 1,
			"the packet left h2 from 192.0.2.2 instead of 192.0.2.80"},
		{"a ping without a gateway", rejected(ping), "no answer",
			[]diag.Sighting{seen("h2", client, ping)}, nil, 1, ""},
		{"a datagram without a gateway", rejected(outside), "no route", leavesFrom(client)[:1], nil, 1, ""},
		{"a missing rejection", rejected(outside), "no answer", leavesFrom(client)[:1], nil, 1, `expected "refused"`},
		{"a disabled LAN interface", []trace.Path{{Verdict: trace.LeftCluster, At: "h1", OnLAN: true}}, "no answer",
			nil, nil, 1, ""},
		{"a node that does not watch", plannedWays(), "connected", []diag.Sighting{seen("h1/web.1", client, two)},
			[]string{"h2"}, 1, "the packet could not be captured on h2"},
		{"a refusal by the sender's kernel", refusal, "refused", nil, nil, 1, ""},
		{"none where one was planned", refusal, "connected", nil, nil, 0, "not seen on any interface"},
		{"no way, as planned", []trace.Path{{Verdict: trace.NoRoute, At: "h1/web.1"}}, "no route", nil, nil, 1, ""},
		{"a way where none was expected", []trace.Path{{Verdict: trace.NoRoute, At: "h1/web.1"}}, "connected",
			[]diag.Sighting{seen("h1/web.1", client, two)}, nil, 0, "no expected path"},
	} {
		l := diag.Live{Outcome: row.outcome, Sightings: row.seen}
		compareLive(&l, row.paths, row.blind)
		if l.PathNumber != row.way || !strings.Contains(l.Differs, row.differs) ||
			(row.differs == "") != (l.Differs == "") {
			t.Errorf("%s: way %d, %q; want %d, %q", row.name, l.PathNumber, l.Differs, row.way, row.differs)
		}
	}
}

// TestSightingsOfOneTime: a program at the network card hands a ping to the task's link, and all links report the time
// at which the card received it. The sightings are still in the order of the way.
func TestSightingsOfOneTime(t *testing.T) {
	way := []diag.Sighting{
		{Node: "h1", Where: "h1/web.1", Link: "eth1", Out: true},
		{Node: "h1", Where: "h1/network app", Link: "sv1"},
		{Node: "h1", Where: "h1", Link: "sf1", VTEP: vtep},
		{Node: "h1", Where: "h1", Link: "eth0", VTEP: vtep, Out: true},
		{Node: "h3", Where: "h3", Link: "eth0", VTEP: vtep},
		{Node: "h3", Where: "h3/network app", Link: "fp0"},
		{Node: "h3", Where: "h3/web.3", Link: "eth1"},
	}
	f := &watchers{order: []string{"h1", "h3"}, seen: map[string][]diag.Sighting{}, paths: []trace.Path{
		{Hops: []trace.Hop{{Where: "h1/web.1"}, {Where: "h3/web.3"}}, At: "h3/web.3"},
	}}
	for _, i := range []int{6, 4, 5, 2, 1, 0} {
		f.note(way[i])
	}
	later := way[3]
	later.At = later.At.Add(time.Microsecond)
	f.note(later)
	way[3] = later
	if got := f.inOrder(); !slices.Equal(got, way) {
		t.Errorf("seen %+v, want %+v", got, way)
	}
}
