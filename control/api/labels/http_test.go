package labels

import (
	"fmt"
	"net/netip"
	"path"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

// hostNameCases maps an input to its normal form, or to "!" and a part of the error.
var hostNameCases = map[string]string{
	"shop.example.com":                   "shop.example.com",
	"Shop.EXAMPLE.com.":                  "shop.example.com",
	"bücher.example":                     "xn--bcher-kva.example",
	"ｓｈｏｐ。example":                       "shop.example",
	"3d.example":                         "3d.example",
	"intranet":                           "intranet",
	"":                                   "!invalid host name",
	".":                                  "!invalid host name",
	"shop.example..":                     "!invalid host name",
	"shop..example":                      "!invalid host name",
	"-shop.example":                      "!invalid host name",
	"my_shop.example":                    "!invalid host name",
	"shop.example\x00":                   "!invalid host name",
	"shop\xff.example":                   "!invalid host name",
	"xn--.example":                       "!invalid host name",
	"10.1":                               "!invalid host name",
	"１０.０.０.１":                           "!invalid host name",
	strings.Repeat("a", 64) + ".example": "!invalid host name",
	strings.Repeat("a.", 127) + "a":      "!invalid host name",
	strings.Repeat("a", 2000):            "!too long",
	"10.0.0.1":                           "!IP address",
	"[fd00::1]":                          "!IP address",
	"*.example.com":                      "!wildcard",
	"shop.example:443":                   "!contains a port",
}

func TestParseHostName(t *testing.T) {
	for text, want := range hostNameCases {
		got, err := ParseHostName(text)
		if part, fails := strings.CutPrefix(want, "!"); fails {
			if err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("%.80q: got %q, %v, want an error with %q", text, got, err, part)
			}
		} else if got != want || err != nil {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestHostPatterns(t *testing.T) {
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"Shop.example", "shop.example", true},
		{"shop.example", "www.shop.example", false},
		{"*.Shop.example.", "a.b.shop.example", true},
		{"*.shop.example", "shop.example", false},
		{"*.shop.example", "myshop.example", false},
		{"*.shop.example", "a.shop.example.org", false},
	} {
		pattern, err := ParseHostPattern(c.pattern)
		if got := MatchHostPattern(pattern, c.name); got != c.want || err != nil {
			t.Errorf("%s and %s: got %t, %v", c.pattern, c.name, got, err)
		}
	}
	for _, text := range []string{"*", "*.", "*shop.example", "*.*.example"} {
		if pattern, err := ParseHostPattern(text); err == nil {
			t.Errorf("%q is accepted as %q", text, pattern)
		}
	}
}

func TestHTTPSettings(t *testing.T) {
	for _, c := range []struct {
		set  map[string]string
		want HTTP
	}{
		{map[string]string{HTTPTLS: "off"}, HTTP{}},
		{map[string]string{HTTPHost: "a.example/"},
			HTTP{Routes: []Route{{"a.example", "", 80}}, TLS: TLSACME, Drain: DefaultDrain}},
		{map[string]string{HTTPHost: "a.example", HTTPDrain: "0s", HTTPWeight: "0", HTTPTLS: "Off"},
			HTTP{Routes: []Route{{"a.example", "", 80}}, TLS: TLSOff, Weighted: true}},
		{map[string]string{
			HTTPHost + ".3000": " \"B.example\",\n a.example/API/v1/ ", HTTPHost + ".9000": "a.example/rpc",
			HTTPRedirect: "www.b.example", HTTPTLS: "secret: My-Cert", HTTPProtocol: "H2C", HTTPStrip: "on",
			HTTPClients: "10.1.2.3/16, fd00::1", HTTPDrain: "1m", HTTPWeight: "5%",
		}, HTTP{
			Routes:    []Route{{"b.example", "", 3000}, {"a.example", "/API/v1", 3000}, {"a.example", "/rpc", 9000}},
			Redirects: []string{"www.b.example"}, TLS: "secret:My-Cert", H2C: true, Strip: true, Drain: time.Minute,
			Clients: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("fd00::1/128")},
			Weight:  5, Weighted: true,
		}},
	} {
		if got, err := Parse(c.set); err != nil || !reflect.DeepEqual(got.HTTP, c.want) {
			t.Errorf("%v:\n got %+v, %v\nwant %+v", c.set, got.HTTP, err, c.want)
		}
	}
}

func TestInvalidHTTPLabels(t *testing.T) {
	var many []string
	for i := range MaxRoutes {
		many = append(many, fmt.Sprintf("n%d.example", i))
	}
	const other = HTTPHost + ".81"
	for _, c := range [][3]string{
		{HTTPHost + ".", "b.example", "invalid port"},
		{HTTPHost + ".0", "b.example", "invalid port"},
		{HTTPHost + ".65536", "b.example", "invalid port"},
		{"shoal.HTTP.host", "b.example", "must be lowercase"},
		{other, " , ", "the value is empty"},
		{other, "A.example.", "listed twice"},
		{"shoal.http.port", "3000", "as in shoal.http.host.3000"},
		{other, "https://b.example", "remove the scheme"},
		{other, "b.example/a/../b", "invalid path"},
		{other, "b.example/a//b", "invalid path"},
		{other, "b.example/api/*", "invalid path"},
		{other, "b.example/a%2fb", "invalid path"},
		{other, "b.example/" + strings.Repeat("a", maxPathBytes+1), "invalid path"},
		{other, strings.Join(many, ","), "at most 100"},
		{HTTPRedirect, "a.example", "also listed"},
		{HTTPRedirect, "b.example,b.example", "listed twice"},
		{HTTPRedirect, "b.example/old", "has a path"},
		{HTTPTLS, "secret:", "invalid value"},
		{HTTPTLS, "acme:staging", "invalid value"},
		{HTTPProtocol, "grpc", "h2c for gRPC"},
		{HTTPStrip, "/api", "on or off"},
		{HTTPClients, "10.0.0.0/33", "invalid entry"},
		{HTTPClients, "::ffff:10.0.0.1", "invalid entry"},
		{HTTPClients, "", "the value is empty"},
		{HTTPDrain, "2h", HTTPDrain},
		{HTTPWeight, "101", "percentage"},
		{HTTPWeight, "-1", "percentage"},
	} {
		_, err := Parse(map[string]string{HTTPHost: "a.example", c[0]: c[1]})
		if err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s=%.80s: got %v, want %q", c[0], c[1], err, c[2])
		}
	}
}

var dnsName = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// Ownership compares names as strings, so every accepted name must have exactly one form.
func FuzzParseHostName(f *testing.F) {
	for text := range hostNameCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		name, err := ParseHostName(text)
		if err != nil {
			return
		}
		if _, err := netip.ParseAddr(name); err == nil || !dnsName.MatchString(name) || len(name) > 253 {
			t.Errorf("%q is accepted as %q", text, name)
		}
		if again, err := ParseHostName(strings.ToUpper(name) + "."); again != name {
			t.Errorf("%q becomes %q, and then %q, %v", text, name, again, err)
		}
	})
}

func FuzzRoutes(f *testing.F) {
	for _, value := range []string{"a.example", "'A.example/x/', b.example/x/y", "a.example//", "a.example/./x", "/x"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		settings, err := Parse(map[string]string{HTTPHost: value})
		if err != nil {
			return
		}
		var entries []string
		for _, r := range settings.HTTP.Routes {
			if r.Path != "" && (path.Clean(r.Path) != r.Path || r.Path == "/" || strings.ContainsAny(r.Path, `%?#\;`)) {
				t.Errorf("%q has the path %q", value, r.Path)
			}
			entries = append(entries, r.String())
		}
		again := HTTPOf(map[string]string{HTTPHost: strings.Join(entries, ",")})
		if len(entries) == 0 || !reflect.DeepEqual(again, settings.HTTP) {
			t.Errorf("%q becomes %v, and then %v", value, entries, again.Routes)
		}
	})
}
