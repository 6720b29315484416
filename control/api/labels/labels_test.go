package labels

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	p, err := Parse(map[string]string{
		"tier": "front", "shoals.foo": "1", Algorithm: "mh", Weight: "h1=3, h2=1", Sticky: "1500ms",
		Prefer: "local",
		Source: "nat", Ready: "started", ReadyTimeout: "30s",
		Publish: "10.0.0.5, eth1", Publish + ".8080": "localhost", Publish + ".53/udp": "[fd00::5]",
	})
	if err != nil {
		t.Fatal(err)
	}
	at := func(text string) []PublishAddr { return []PublishAddr{{Addr: netip.MustParseAddr(text)}} }
	if p.Algorithm != "mh" || p.Weights["h1"] != 3 || p.Sticky != 2*time.Second || !p.PreferLocal || !p.SNAT ||
		!p.ReadyWhenStarted || p.ReadyTimeout != 30*time.Second {
		t.Errorf("read %+v", p)
	}
	for _, row := range []struct {
		port  uint32
		proto string
		want  []PublishAddr
	}{
		{443, "tcp", []PublishAddr{{Addr: netip.MustParseAddr("10.0.0.5")}, {Link: "eth1"}}},
		{8080, "tcp", at("127.0.0.1")}, {8080, "udp", at("127.0.0.1")}, {53, "udp", at("fd00::5")},
		{53, "tcp", []PublishAddr{{Addr: netip.MustParseAddr("10.0.0.5")}, {Link: "eth1"}}},
	} {
		if got := p.PublishedAt(row.port, row.proto); !reflect.DeepEqual(got, row.want) {
			t.Errorf("%d/%s answers at %v, want %v", row.port, row.proto, got, row.want)
		}
	}
	if got := p.UnmatchedPublishLabels(func(n uint32, _ string) bool { return n == 8080 }); !reflect.DeepEqual(got,
		[]string{Publish + ".53/udp"}) {
		t.Errorf("unmatched labels are %v", got)
	}
	p, err = Parse(nil)
	if err != nil || p.Algorithm != "rr" || p.Sticky != 0 || p.ReadyTimeout != DefaultReadyTimeout ||
		p.PublishedAt(80, "tcp") != nil {
		t.Errorf("without labels %+v, %v", p, err)
	}
}

func TestParseRejectsInvalidLabels(t *testing.T) {
	for label, values := range map[string]map[string]string{
		Algorithm: {"best": "use one of rr, wrr, lc, wlc, sh, mh", "": "use one of"},
		Weight: {"3": "NODE=WEIGHT", "h1=0": "from 1 to 65535", "h1=x": "from 1",
			"h1=1,h1=2": "listed twice", "": "NODE=WEIGHT"},
		Sticky: {
			"0": "from 1s to 168h", "10ms": "from 1s", "1y": "invalid duration", "200h": "to 168h"},
		Prefer:       {"remote": "use local"},
		Source:       {"task": "use client or nat"},
		Return:       {"dsr": "use entry or direct"},
		Ready:        {"healthy": "use accepts or started"},
		ReadyTimeout: {"2h": "to 1h", "forever": "invalid duration"},
		Publish: {
			"10.0.0": "not an IP address", "0.0.0.0": "remove the label", "224.0.0.1": "not a valid node address",
			"a b":       "not an IP address",
			"eth0,eth0": "twice", "": "not an IP address", "::1": "127.0.0.1",
			"averylonglinkname": "not an IP address"},
		Publish + ".0":       {"eth0": "invalid port"},
		Publish + ".80/icmp": {"eth0": "invalid port"},
		Publish + "ess":      {"eth0": "unknown label"},
		"shoal.lb.algoritm":  {"rr": "unknown label"},
		"shoal.readyness":    {"x": ", shoal.ready, shoal.ready.timeout, shoal.publish.addr[.PORT[/PROTOCOL]], "},
		"shoal.foo":          {"1": "unknown label: the service labels are shoal.lb.algorithm, shoal.lb.weight, "},
	} {
		for value, want := range values {
			p, err := Parse(map[string]string{label: value})
			if err == nil || !strings.Contains(err.Error(), want) ||
				!strings.Contains(err.Error(), label) {
				t.Errorf("%s=%q: %v, want %q", label, value, err, want)
			}
			if p.Algorithm != "rr" || p.Sticky != 0 || p.PreferLocal || p.ReadyTimeout != DefaultReadyTimeout {
				t.Errorf("%s=%q leaves %+v", label, value, p)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(Publish+".80/tcp", "10.0.0.1,eth0")
	f.Add(Weight, "h1=3")
	f.Fuzz(func(t *testing.T, label, value string) {
		p, err := Parse(map[string]string{label: value})
		if p.Sticky < 0 || p.ReadyTimeout <= 0 {
			t.Errorf("%q=%q: %+v %v", label, value, p, err)
		}
	})
}

func TestDirectReturnNeedsTheClient(t *testing.T) {
	p, err := Parse(map[string]string{Return: "direct", Source: "nat"})
	if err == nil || !strings.Contains(err.Error(), "remove one of the two labels") || p.Return != "" || !p.SNAT {
		t.Errorf("%+v, %v", p, err)
	}
}

func TestPreferNamesOneNodeLabel(t *testing.T) {
	for value, want := range map[string]string{
		"node.labels.site": "site", " Node.Labels.com.example/Zone ": "com.example/Zone", "site": "",
		"node.labels.": "", "node.labels.site==home": "", "node.labels.a,node.labels.b": "", "engine.labels.a": "",
	} {
		p, err := Parse(map[string]string{Prefer: value})
		if p.PreferLabel != want || p.PreferLocal || (err != nil) != (want == "") {
			t.Errorf("%q: got %q and %v, want %q", value, p.PreferLabel, err, want)
		}
	}
}
