package socklb

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal/dataplane/lb"
)

func drawDesired(t *rapid.T) lb.Desired {
	d := lb.Desired{}
	if rapid.Bool().Draw(t, "masquerade") {
		d.MasqueradeFrom = []netip.Prefix{netip.MustParsePrefix("10.9.0.0/24"), netip.MustParsePrefix("fd09::/64")}
	}
	for _, f := range []lb.Frontend{
		{Addr: netip.MustParseAddr("10.0.0.2")}, {Addr: netip.MustParseAddr("fd00::2")},
		{Addr: netip.MustParseAddr("10.0.0.2"), Port: 80, Protocol: lb.TCP},
		{Addr: netip.MustParseAddr("fd00::2"), Port: 53, Protocol: lb.UDP}} {
		if !rapid.Bool().Draw(t, f.String()) {
			continue
		}
		s := &lb.Service{Frontend: f, Algorithm: rapid.SampledFrom(slices.Sorted(maps.Keys(algorithms))).Draw(t, "by"),
			Sticky:     time.Duration(rapid.IntRange(0, 3).Draw(t, "sticky")) * time.Second,
			Masquerade: f.Port != 0 && rapid.Bool().Draw(t, "hides")}
		for _, last := range rapid.SliceOfDistinct(rapid.Byte(), rapid.ID[byte]).Draw(t, "backends") {
			b := lb.Backend{Addr: f.Addr, Weight: rapid.Uint32Range(0, lb.WeightMax).Draw(t, "weight"),
				Draining: rapid.Bool().Draw(t, "draining")}
			raw := f.Addr.AsSlice()
			raw[len(raw)-2], raw[len(raw)-1] = 1, last
			if b.Addr, _ = netip.AddrFromSlice(raw); f.Port != 0 {
				b.Port = 8080
			}
			s.Backends = append(s.Backends, b)
		}
		d.Services = append(d.Services, s)
	}
	d, err := d.Normalize()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestDecodeInvertsEncodeAndDetectsDamage(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawDesired(t)
		table := encode(want)
		have, intact := table.decode("")
		if ops := lb.Plan(want, have); !intact || len(ops) > 0 {
			t.Fatalf("intact %t, %v", intact, ops)
		}
		if len(table) == 0 {
			return
		}
		keys := slices.Collect(maps.Keys(table))
		k := keys[rapid.IntRange(0, len(keys)-1).Draw(t, "damaged")]
		damaged := maps.Clone(table)
		v := damaged[k]
		if v.Number++; rapid.Bool().Draw(t, "missing") {
			delete(damaged, k)
		} else {
			damaged[k] = v
		}
		have, intact = damaged.decode("")
		if intact && len(lb.Plan(want, have)) == 0 {
			t.Fatalf("nobody notices what happened to %+v", k)
		}
	})
}

func TestCgroup2Mount(t *testing.T) {
	for line, want := range map[string]string{
		"35 24 0:30 / /sys/fs/cgroup/unified rw,nosuid shared:10 - cgroup2 cgroup2 rw": "/sys/fs/cgroup/unified",
		"35 24 0:30 /a /mnt rw - cgroup2 cgroup2 rw":                                   "",
		"36 24 0:31 / /sys/fs/cgroup/cpu rw shared:11 - cgroup cgroup rw,cpu":          "",
		"broken": "",
	} {
		at, ok := cgroup2Mount(line)
		if ok != (want != "") || ok && at != want {
			t.Errorf("%q: %q, %t; want %q", line, at, ok, want)
		}
	}
}
