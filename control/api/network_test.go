package api

import (
	"errors"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestNetworkMTU(t *testing.T) {
	for _, tt := range []struct {
		text string
		ipv6 bool
		want int
	}{{"1450", false, 1450}, {"576", false, 576}, {"8950", true, 8950},
		{"575", false, 0}, {"1279", true, 0}, {"-1", false, 0}, {"", false, 0}, {"1e3", false, 0},
		{"70000", false, 0}} {
		got, err := NetworkMTU(map[string]string{MTUOption: tt.text}, tt.ipv6)
		if got != tt.want || err == nil != (tt.want != 0) {
			t.Errorf("%q: %d, %v; want %d", tt.text, got, err, tt.want)
		}
		if err != nil && KindOf(err) != Invalid {
			t.Errorf("%q: %v is no error of the caller's", tt.text, errors.Unwrap(err))
		}
	}
	if got, err := NetworkMTU(nil, false); got != 0 || err != nil {
		t.Errorf("without the option: %d, %v", got, err)
	}
}

func TestInterfaceNames(t *testing.T) {
	for _, row := range []struct{ a, b, refused string }{
		{"eth0", "", ""}, {"overlay0", "wan.10", ""}, {strings.Repeat("x", 15), "eth1", ""},
		{strings.Repeat("x", 16), "", "1 to 15"}, {"a b", "", "invalid interface name"}, {"eth%d", "",
			"invalid interface name"},
		{"..", "", "invalid interface name"}, {"", "all", "network b"}, {"lan", "lan", "networks a and b both"},
	} {
		names, err := InterfaceNames([]swarm.NetworkAttachmentConfig{
			{Target: "a", DriverOpts: map[string]string{InterfaceNameOption: row.a}},
			{Target: "b", DriverOpts: map[string]string{InterfaceNameOption: row.b}}, {Target: "c"}})
		if row.refused != "" {
			if err == nil || !strings.Contains(err.Error(), row.refused) {
				t.Errorf("%q and %q: %v, want %q", row.a, row.b, err, row.refused)
			}
			continue
		}
		if err != nil || names["a"] != row.a || names["b"] != row.b {
			t.Errorf("%q and %q: %v, %v", row.a, row.b, names, err)
		}
	}
}
