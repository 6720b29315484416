package labels

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseEndpoint(t *testing.T) {
	for value, want := range map[string]string{
		"203.0.113.7": "203.0.113.7 0", " VPS.example.com:4000\r": "vps.example.com 4000",
		"2001:db8::1": "2001:db8::1 0", "[2001:db8::1]": "2001:db8::1 0", "[2001:db8::1]:53": "2001:db8::1 53",
	} {
		if host, port, err := ParseEndpoint(value); err != nil || fmt.Sprint(host, " ", port) != want {
			t.Errorf("%q: got %s, %d, %v, want %s", value, host, port, err, want)
		}
	}
	for _, value := range []string{
		"", "0.0.0.0", "127.0.0.1", "203.0.113", "203.0.113.256", "vps:0", "vps:65536", "udp://vps", "root@vps", "a b",
		"fe80::1%eth0", strings.Repeat("a.", 127) + "a",
	} {
		if _, _, err := ParseEndpoint(value); err == nil {
			t.Errorf("accepted %q", value)
		}
	}
}
